//! Names of ports, such as `_peer._tcp.db`. They belong to the service that `db` is for the client.

use std::fmt;
use std::net::{Ipv4Addr, Ipv6Addr};

use super::{Finding, Place, Resolution, TASKS, View, is_tasks};
use crate::codec::{name, rtype};
use crate::ports::ListedTask;
use crate::zone::{Addresses, Network};

/// The tasks of an SRV answer. Their names are chosen only for those that fit into the reply.
#[derive(Clone)]
pub struct Targets<'z> {
    view: View<'z>,
    network: &'z Network,
    /// The name of the service, as the client has written it.
    subject: String,
    tasks: Vec<(u16, &'z ListedTask)>,
}

/// The data of one SRV record, and the addresses of its name.
#[derive(Clone, Debug)]
pub struct Target<'z> {
    pub port: u16,
    /// In wire form.
    pub name: Vec<u8>,
    pub v4: &'z [Ipv4Addr],
    pub v6: &'z [Ipv6Addr],
}

impl<'z> Targets<'z> {
    pub fn count(&self) -> usize {
        self.tasks.len()
    }

    /// Returns a task by the first name that leads the client to it alone. The name follows the
    /// question if it can, because programs compare it with their own, and with certificates.
    pub fn get(&self, index: usize) -> Option<Target<'z>> {
        let (port, task) = *self.tasks.get(index)?;
        let own = self.network.addresses(&task.name)?;
        let as_asked = task.slot.iter().map(|slot| format!("{slot}.{}", self.subject));
        let qualified = std::iter::once_with(|| format!("{}.{}", task.name, self.network.name));
        let mut names = as_asked.chain(std::iter::once_with(|| task.name.clone())).chain(qualified);
        let name = names.find(|name| !is_numeric(name) && self.view.leads_to(name, own))?;
        Some(Target { port, name: name::encode(&name)?, v4: &own.v4, v6: &own.v6 })
    }
}

impl PartialEq for Targets<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.subject == other.subject && self.tasks == other.tasks
    }
}

impl Eq for Targets<'_> {}

impl fmt::Debug for Targets<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(&self.tasks).finish()
    }
}

/// Resolvers take a name of digits and dots for an address, or reject it.
fn is_numeric(name: &str) -> bool {
    name.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.')
}

impl<'z> View<'z> {
    /// Handles the name `labels.subject`. If the subject is not forwarded, neither is this name.
    pub(super) fn about(&self, labels: &str, subject: &str, rtype: u16) -> Finding<'z> {
        let pick =
            |place: Place<'z, '_>, _: &'z Addresses| self.port(labels, subject, place, rtype);
        let linked = self.dns_client.links.contains_key(subject).then_some(Finding::Missing);
        let found = linked.or_else(|| self.search(subject, &pick, &Finding::Missing));
        found.unwrap_or_else(|| match self.unknown(subject) {
            // The subject is a network, which may have the name of a real domain.
            Finding::Exists => Finding::Unclaimed,
            other => other,
        })
    }

    /// Returns the tasks of a port; `None` if the name at this place has no such port.
    fn port(
        &self,
        labels: &str,
        subject: &str,
        place: Place<'z, '_>,
        rtype: u16,
    ) -> Option<Finding<'z>> {
        // `tasks.db` stands for the same tasks as `db`.
        let skipped = if is_tasks(place.name) { TASKS.len() + 1 } else { 0 };
        let (network, service) = (place.network, &place.name[skipped..]);
        let port_name = format!("{labels}.{service}");
        network.addresses(&place.key(&port_name))?;
        let is_peer = self.dns_client.peers.contains(&port_name);
        let mut tasks = Vec::new();
        let services = network.listed.get(&*place.key(service)).filter(|_| rtype == rtype::SRV);
        for service in services.into_iter().flatten() {
            for port in service.ports.iter().filter(|port| port.labels == labels) {
                let listed =
                    service.tasks.iter().filter(|it| it.ready || is_peer || port.all_tasks);
                tasks.extend(listed.map(|task| (port.number, task)));
            }
        }
        if tasks.is_empty() {
            return Some(Finding::Exists);
        }
        let targets = Targets { view: *self, network, subject: subject[skipped..].into(), tasks };
        Some(Finding::Addresses(Resolution::Tasks(targets)))
    }

    /// Returns whether the client gets these addresses for a name, in each family that they have.
    fn leads_to(&self, name: &str, own: &Addresses) -> bool {
        let gets = |rtype, expected: Resolution<'_>| matches!(self.member(name, rtype), Some(Finding::Addresses(found)) if found == expected);
        (own.v4.is_empty() || gets(rtype::A, Resolution::V4(&own.v4)))
            && (own.v6.is_empty() || gets(rtype::AAAA, Resolution::V6(&own.v6)))
    }
}
