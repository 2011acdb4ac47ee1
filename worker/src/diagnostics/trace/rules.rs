//! The hops that name the rule which allows a connection, or the list which lacks one.

use std::net::IpAddr;

use weft_model::{
    assignments::EndpointItem,
    spec::{
        Protocol,
        rules::{Destination, Rule, RulePeer, RulePorts, UsedPort, is_guarded},
    },
};
use weft_proto::v1::TraceHop;

use super::{Trace, failed, passed};
use crate::network::traffic::node_addresses;

const KIND: &str = "policy";

impl Trace<'_> {
    fn used_port(&self) -> UsedPort {
        (self.port > 0).then_some((Protocol::Tcp, self.port))
    }

    fn denial(&self, list: &str, service: &str, peer: RulePeer) -> TraceHop {
        let ports = self
            .used_port()
            .map_or(RulePorts::All, |(protocol, port)| RulePorts::Range(protocol, port, port));
        let rule = Rule { peer, ports };
        failed(
            KIND,
            format!("no {list} rule of {service} allows {rule}"),
            format!("weft service update --{list}-add {rule} {service}"),
        )
    }

    pub(super) fn accept_rule(
        &self,
        own: &EndpointItem,
        peer: &EndpointItem,
        name: &str,
    ) -> Option<TraceHop> {
        let policies = &self.assigned.networks.get(&peer.network)?.policies;
        let policies = Vec::from_iter(policies.iter().filter(|it| Some(it.to) == peer.service));
        let has_policy = policies.iter().any(|it| {
            let has_port = it.ports.is_empty() || it.ports.contains(&(Protocol::Tcp, self.port));
            has_port && it.from.is_some() && it.from == own.service
        });
        let Some(rules) =
            peer.rules.as_ref().and_then(|it| it.accept.as_ref()).filter(|_| !has_policy)
        else {
            let denial = || {
                failed(
                    KIND,
                    format!("no policy allows this connection to {name}"),
                    "weft policy ls",
                )
            };
            return (!policies.is_empty() && !has_policy).then(denial);
        };
        let [(client, _), (server, _)] =
            [own, peer].map(|it| self.assigned.party(it).unwrap_or_default());
        Some(match rules.iter().find(|it| it.accepts(client, self.used_port())) {
            Some(rule) => passed(KIND, format!("{server} has the accept rule {rule}")),
            None => self.denial("accept", server, RulePeer::Name(client.to_owned())),
        })
    }

    /// Returns the container's service and its egress rules, if they are enforced.
    fn egress(&self) -> Option<(&str, &[Rule])> {
        let task = self.assigned.tasks.get(&self.task?)?;
        let rules = self.assigned.endpoints.get(task.attachments.first()?)?.rules.as_ref()?;
        Some((&task.service_name, rules.egress.as_ref()?))
    }

    pub(super) fn denied_name(&self, name: &str) -> Option<TraceHop> {
        let ((service, rules), name) = (self.egress()?, name.to_ascii_lowercase());
        // A single label is more likely a mistyped service.
        (name.contains('.') && !rules.iter().any(|it| it.resolves(&name)))
            .then(|| self.denial("egress", service, RulePeer::Name(name)))
    }

    pub(super) fn egress_rule(
        &self,
        typed: &str,
        address: IpAddr,
    ) -> Result<Option<TraceHop>, TraceHop> {
        let Some((service, rules)) = self.egress() else { return Ok(None) };
        let name = typed
            .parse::<IpAddr>()
            .is_err()
            .then(|| typed.trim_end_matches('.').to_ascii_lowercase());
        let to = Destination {
            address,
            name: name.as_deref(),
            is_node: node_addresses(&self.assigned).contains(&address),
        };
        if let Some(rule) = rules.iter().find(|it| it.opens(to, self.used_port())) {
            return Ok(Some(passed(KIND, format!("{service} has the egress rule {rule}"))));
        }
        // An allowed name may have opened the address.
        if self
            .probe(address)
            .err()
            .is_none_or(|it| it.kind() == std::io::ErrorKind::ConnectionRefused)
        {
            return Ok(None);
        }
        let peer = match to.name {
            _ if to.is_node => RulePeer::Nodes,
            Some(name) if !is_guarded(address) => RulePeer::Name(name.to_owned()),
            _ => RulePeer::Prefix(address.into()),
        };
        Err(self.denial("egress", service, peer))
    }
}
