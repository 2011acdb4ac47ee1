//! The networks of a stack, and those of each service.

use std::collections::BTreeSet;

use weft_compose::{Node, Result};
use weft_docker_types::{lenient, values};
use weft_model::spec::Field;
use weft_proto::{convert, v1};

use super::{Converter, Purpose, invalid, pairs};

const DEFAULT: &str = "default";
const HOST: &str = "host";

impl Converter<'_> {
    pub(super) fn attachments(
        &mut self,
        key: &str,
        service: &Node,
    ) -> Vec<v1::NetworkAttachmentSpec> {
        let none = Node::default();
        let mut networks: Vec<_> = service.entries_of("networks").collect();
        if let Some(mode) = service.get("network_mode") {
            if self.project.is_compose && mode.text() != HOST {
                return Vec::new();
            }
            if mode.text() == HOST && networks.is_empty() && service.items_of("ports").is_empty() {
                return vec![v1::NetworkAttachmentSpec { network: HOST.into(), aliases: vec![] }];
            }
            self.ignore(mode, "only `host` is supported, without `networks` and `ports`");
        }
        if networks.is_empty() && self.stack.is_some() {
            networks.push((DEFAULT, &none));
        }
        let attach = |(network, node): (&str, &Node)| {
            let network = self.name("networks", network);
            let mut aliases = node.get("aliases").map(Node::texts).unwrap_or_default();
            if self.stack.is_some() && network != HOST && !aliases.iter().any(|alias| alias == key)
            {
                aliases.push(key.to_owned());
            }
            aliases.dedup();
            v1::NetworkAttachmentSpec { network, aliases }
        };
        let mut attachments: Vec<_> = networks.into_iter().map(attach).collect();
        attachments.sort_by(|a, b| a.network.cmp(&b.network));
        attachments
    }

    /// Applies the keys that only Compose has: fixed addresses, and the network of another service.
    pub(super) fn namespace(&self, spec: &mut v1::ServiceSpec, service: &Node) -> Result<()> {
        let keys = ["ipv4_address", "ipv6_address"];
        let fixed = service
            .entries_of("networks")
            .flat_map(|(_, it)| keys.map(|key| it.get(key)))
            .flatten();
        for node in fixed.filter(|it| !it.text().is_empty()) {
            spec.container
                .get_or_insert_default()
                .addresses
                .push(node.parse(values::address)?.to_string());
            spec.set_endpoint_mode(v1::EndpointMode::Dnsrr);
            super::check(spec).map_err(|error| invalid(node, error))?;
        }
        let mode = service.get("network_mode").filter(|_| self.project.is_compose);
        let Some((node, key)) = mode.and_then(|it| Some((it, it.text().strip_prefix("service:")?)))
        else {
            return Ok(());
        };
        let replicas = self
            .definition("services", key)
            .and_then(|it| it.get("scale").or(it.get("deploy").and_then(|it| it.get("replicas"))));
        if replicas.is_some_and(|count| !matches!(count.text(), "0" | "1")) {
            return Err(node.diagnostic(format!("needs a single replica of {key}")));
        }
        let owner = self.name("services", key);
        spec.placement.get_or_insert_default().constraints.push(format!("service=={owner}"));
        spec.container.get_or_insert_default().network_of = owner;
        super::check(spec).map_err(|error| invalid(node, error))
    }

    /// Adds the networks; the services must have been added before.
    pub(super) fn networks(&mut self) -> Result<()> {
        let root = &self.project.root;
        let wants_all = self.purpose == Purpose::Import || self.stack.is_none();
        let usages = self.deployment.request.services.iter().flat_map(|service| &service.networks);
        let used: BTreeSet<_> = usages.map(|usage| usage.network.clone()).collect();
        for (key, node) in root.entries_of("networks") {
            if self.is_external(node) {
                continue;
            }
            let spec = self.network(key, node)?;
            if wants_all || used.contains(&spec.name) {
                self.register("network", &spec.name, node)?;
                self.deployment.request.networks.push(spec);
            } else {
                self.ignore(node, "no service uses it");
            }
        }
        let default = self.name("networks", DEFAULT);
        let defined =
            root.entries_of("networks").any(|(key, _)| self.name("networks", key) == default);
        if !defined && used.contains(&default) {
            let spec = self.overlay(DEFAULT, &Node::default());
            self.deployment.request.networks.push(spec);
        }
        Ok(())
    }

    fn overlay(&self, key: &str, node: &Node) -> v1::NetworkSpec {
        v1::NetworkSpec {
            name: self.name("networks", key),
            driver: "overlay".to_owned(),
            scope: "cluster".to_owned(),
            labels: self.labels(node),
            options: pairs(node, "driver_opts"),
            internal: node.flag("internal"),
            attachable: node.flag("attachable"),
            ipv6: node.flag("enable_ipv6"),
            ..Default::default()
        }
    }

    fn network(&mut self, key: &str, node: &Node) -> Result<v1::NetworkSpec> {
        let mut spec = self.overlay(key, node);
        match node.get("driver").map(|driver| (driver, driver.text().to_ascii_lowercase())) {
            Some((driver, name)) if name == "bridge" => {
                self.ignore(driver, "a bridge is on one node only, so the network is an overlay");
            }
            // The tag of a plugin is case-sensitive.
            Some((driver, name)) if name.contains(':') => spec.driver = driver.text().to_owned(),
            Some((_, name)) if !name.is_empty() => spec.driver = name,
            _ => {}
        }
        if let Some(warning) = lenient::encrypted(&mut spec) {
            self.warnings.push(node.get("driver_opts").unwrap_or(node).diagnostic(warning));
        }
        if let Some(ipam) = node.get("ipam") {
            spec.ipam_driver = ipam.text_of("driver").to_owned();
            spec.ipam_options = pairs(ipam, "options");
            spec.ipam = ipam.items_of("config").iter().map(pool).collect::<Result<_>>()?;
        }
        let checked = convert::network::spec_of(&spec).and_then(|spec| spec.check());
        checked.map(|()| spec).map_err(|error| {
            let ipam = node.get("ipam").filter(|_| error.field == Field::IpamDriver);
            invalid(ipam.unwrap_or(node), error)
        })
    }
}

fn pool(node: &Node) -> Result<v1::IpamConfig> {
    let subnet = |text: &str| values::subnet(text).map(|subnet| subnet.to_string());
    let address = |text: &str| values::address(text).map(|address| address.to_string());
    Ok(v1::IpamConfig {
        subnet: node.parse_key("subnet", subnet)?.unwrap_or_default(),
        ip_range: node.parse_key("ip_range", subnet)?.unwrap_or_default(),
        gateway: node.parse_key("gateway", address)?.unwrap_or_default(),
        aux_addresses: pairs(node, "aux_addresses"),
    })
}
