//! Faults: links between tasks or nodes that are slow, lossy or dead for a limited time.

mod effect;

use std::{collections::BTreeSet, fmt, str::FromStr, sync::Arc, time::Duration};

use serde::{Deserialize, Serialize};

pub use self::effect::{Cut, Effect, Loss, Rate};
use crate::{
    id::NodeId,
    object::{Meta, Slot, Task},
    spec::{Field, Invalid, Protocol},
    time::Time,
};

/// Maximum number of faults in a cluster. Each takes a table in every namespace that it concerns.
pub const FAULTS_MAX: usize = 64;
/// Maximum number of ports of a fault. Each takes several rules.
pub const PORTS_MAX: usize = 16;
/// Maximum number of services and nodes on one side of a fault.
pub const PARTIES_MAX: usize = 1_000;
pub const DURATION_DEFAULT: Duration = Duration::from_secs(5 * 60);
const DURATION_MIN: Duration = Duration::from_secs(1);
const DURATION_MAX: Duration = Duration::from_secs(24 * 3600);

/// The serial number of the end of a removed fault, which no renewal can follow.
pub const REMOVED: u64 = u64::MAX;

/// The number of a fault in its cluster, shown as `f1`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct FaultId(pub u64);

impl fmt::Display for FaultId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "f{}", self.0)
    }
}

impl FromStr for FaultId {
    type Err = std::num::ParseIntError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        text.strip_prefix(['f', 'F']).unwrap_or(text).parse().map(Self)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fault {
    pub id: FaultId,
    pub meta: Meta,
    pub spec: Arc<FaultSpec>,
    /// Number of times that the end was set; 0 until the fault has begun.
    pub serial: u64,
    /// The end, for managers that have restarted. The others count the time left on their own clocks.
    pub ends: Time,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FaultSpec {
    pub from: BTreeSet<Party>,
    pub to: BTreeSet<Party>,
    /// Whether packets from `to` to `from` are affected as well.
    pub both: bool,
    /// Only packets from or to these ports; empty: all packets.
    pub ports: BTreeSet<(Protocol, u16)>,
    pub effect: Effect,
}

/// A sender or receiver of the affected packets.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Party {
    /// The tasks of a service, or those of one slot. The service is named, so that the fault also
    /// applies after it was removed and created again.
    Service { name: String, slot: Option<u32> },
    /// A node with all of its containers.
    Node(NodeId),
}

impl Party {
    pub fn node(&self) -> Option<NodeId> {
        match self {
            Self::Node(id) => Some(*id),
            Self::Service { .. } => None,
        }
    }

    /// Returns whether the party names the service or slot of a task.
    pub fn has_task(&self, task: &Task) -> bool {
        let Self::Service { name, slot } = self else { return false };
        name.eq_ignore_ascii_case(&task.service_name)
            && slot.is_none_or(|slot| task.slot == Slot::Replica(slot))
    }
}

impl FaultSpec {
    pub fn parties(&self) -> impl Iterator<Item = &Party> {
        self.from.iter().chain(&self.to)
    }

    /// Returns whether only nodes are named. Such a fault also affects the daemons' connections.
    pub fn is_between_nodes(&self) -> bool {
        self.parties().all(|party| party.node().is_some())
    }

    /// Returns the senders and the receivers of each affected direction.
    pub fn directions(&self) -> impl Iterator<Item = (&BTreeSet<Party>, &BTreeSet<Party>)> {
        let back = self.both.then_some((&self.to, &self.from));
        std::iter::once((&self.from, &self.to)).chain(back)
    }

    /// Returns whether the packets of one daemon to another are affected.
    pub fn affects_nodes(&self, sender: NodeId, receiver: NodeId) -> bool {
        let (one, other) = (Party::Node(sender), Party::Node(receiver));
        sender != receiver
            && self.directions().any(|(from, to)| from.contains(&one) && to.contains(&other))
            && self.is_between_nodes()
    }

    /// Validates every field that can be checked without the cluster's state.
    pub fn check(&self) -> Result<(), Invalid> {
        for (field, side) in [(Field::FaultSource, &self.from), (Field::FaultTarget, &self.to)] {
            if side.is_empty() {
                return Err(Invalid::new(field, "", "must be a service, a task or node=NAME"));
            }
        }
        self.effect.check()?;
        if self.effect.is_none() {
            let invalid = Invalid::new(Field::FaultEffect, "", "the fault would change nothing");
            return Err(invalid.hint("give --partition, --delay, --loss or --rate"));
        }
        if self.ports.len() > PORTS_MAX {
            let reason = format!("at most {PORTS_MAX}");
            let invalid = Invalid::new(Field::FaultPortCount, self.ports.len(), reason);
            return Err(invalid.hint("omit --port to affect all ports"));
        }
        if self.is_between_nodes() {
            let refuse = |field, value: &str| {
                let invalid = Invalid::new(field, value, "does not apply to a fault between nodes");
                Err(invalid.hint("name a service in --from or --to"))
            };
            if let Some((protocol, port)) = self.ports.first() {
                return refuse(Field::FaultPort, &format!("{port}/{protocol}"));
            }
            if self.effect.cut == Some(Cut::Reject) {
                return refuse(Field::FaultReject, "true");
            }
        }
        Ok(())
    }
}

/// Validates the time for which a fault is added or renewed.
pub fn check_duration(duration: Duration) -> Result<(), Invalid> {
    if (DURATION_MIN..=DURATION_MAX).contains(&duration) {
        return Ok(());
    }
    Err(Invalid::new(Field::FaultDuration, format!("{duration:?}"), "must be from 1s to 24h"))
}
