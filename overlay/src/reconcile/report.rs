//! The result of a reconciliation.

use std::collections::BTreeMap;

use crate::compile::{TUNNEL_USERS, Wanted};
use crate::kernel::KernelError;
use crate::kernel::state::{Fdb, Field, Netns, Object, Op};
use crate::{compile::FILTER_USERS, kernel::state::Set};

#[derive(Clone, Debug, Default)]
pub struct Report {
    /// Executed operations in their order, failed ones included. Of very many on VIPs, only the first.
    pub executed: Vec<Op>,
    /// Whether all objects of the host were read.
    pub read_host: bool,
    /// Executed operations that undid changes of other programs.
    pub repaired: Vec<Op>,
    /// Failed operations whose effect is still missing.
    pub failed: Vec<Failure>,
    /// Namespaces that could not be observed: the host (`None`) or sandboxes, by key.
    pub unreachable: BTreeMap<Option<String>, KernelError>,
    /// Sandboxes that depend on what failed in the host, with the reason.
    pub affected: BTreeMap<String, String>,
    /// Sandboxes that cannot be attached as desired, with the reason.
    pub refused: BTreeMap<String, String>,
    /// Whether another firewall drops forwarded packets by default and offers no chain for an
    /// exception: containers may have no external access. An administrator has to add a rule that
    /// accepts our packets ([`FOREIGN_DROP_HINT`]).
    pub foreign_drop: bool,
    /// MTU of the path to the other nodes, in bytes; see [`Facts::underlay_mtu`](crate::kernel::Facts::underlay_mtu).
    pub underlay_mtu: Option<u32>,
}

pub const FOREIGN_DROP_HINT: &str = "weft doctor names the chain and prints a rule for it";

impl Report {
    /// Returns whether the kernel is in the desired state.
    pub fn is_settled(&self) -> bool {
        self.failed.is_empty() && self.unreachable.is_empty() && self.refused.is_empty()
    }

    /// Returns the sandboxes that are not in the desired state, with the reason.
    pub fn troubled(&self) -> BTreeMap<String, String> {
        let mut troubled = self.affected.clone();
        troubled.extend(self.refused.clone());
        for failure in &self.failed {
            if let Netns::Sandbox(key) = &failure.op.netns {
                // The first failure is the cause of the others.
                troubled.entry(key.clone()).or_insert_with(|| failure.to_string());
            }
        }
        for (key, error) in &self.unreachable {
            if let Some(key) = key {
                troubled.insert(key.clone(), error.to_string());
            }
        }
        troubled
    }
}

#[derive(Clone, Debug, thiserror::Error)]
#[error("{op}: {error}")]
pub struct Failure {
    pub op: Op,
    pub error: KernelError,
}

/// Returns the sandboxes that depend on a link, or on the tunnel, that failed to be created or
/// changed, with the first reason.
pub(super) fn affected(failed: &[Failure], wanted: &Wanted) -> BTreeMap<String, String> {
    let mut affected = BTreeMap::new();
    let shared = |netns: &Netns| matches!(netns, Netns::Host | Netns::Tunnel);
    for failure in failed.iter().filter(|failure| shared(&failure.op.netns)) {
        let names = match &failure.op.object {
            // These cost only the node that they lead to.
            Object::Fdb(Fdb::Tunnel { .. } | Fdb::Copy { .. }) | Object::Peer(_) => continue,
            _ if failure.op.netns == Netns::Tunnel => vec![TUNNEL_USERS],
            Object::Namespace | Object::Wire(_) => vec![TUNNEL_USERS],
            Object::Link(name, _) => vec![name.as_str()],
            Object::Switch(switch) => vec![switch.name.as_str()],
            Object::Table(..) => vec![FILTER_USERS],
            Object::Element(element)
                if matches!(element.set, Set::Restricted4 | Set::Restricted6) =>
            {
                vec![FILTER_USERS]
            }
            Object::Element(element) => {
                let names = element.key.iter().filter_map(|field| match field {
                    Field::Name(name) => Some(name.as_str()),
                    _ => None,
                });
                names.collect()
            }
            other => other.links(),
        };
        for sandbox in names.into_iter().filter_map(|name| wanted.users.get(name)).flatten() {
            affected.entry(sandbox.clone()).or_insert_with(|| failure.to_string());
        }
    }
    affected
}
