//! Input and result of a reconciliation.

use std::collections::{BTreeMap, BTreeSet};

use weft_model::object::Holder;

use super::ports::UnavailablePorts;
use crate::network::{durations::DurationCounts, reach::Steering};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReconcileStatus {
    /// Number of finished reconciliations.
    pub rounds: u64,
    /// Revision of the assignments that the kernel has applied.
    pub revision: u64,
    /// Revision of the assignments in the last reconciliation, whatever its result.
    pub seen: u64,
    /// Sandboxes in the last reconciliation.
    pub sandboxes: BTreeSet<Holder>,
    /// Sandboxes that are not configured, with the errors.
    pub troubled: BTreeMap<Holder, String>,
    /// Troubled sandboxes that lack a device of the host, which only its administrator can add.
    pub without_device: BTreeSet<Holder>,
    /// Revision of this node's own state in the last reconciliation.
    pub own: u64,
    /// Other changes that the kernel rejected.
    pub errors: Vec<String>,
    /// Objects that were restored after they were found missing or changed.
    pub repairs: u64,
    /// Changes that the kernel rejected since the start, by type of object.
    pub failures: BTreeMap<&'static str, u64>,
    /// Durations of the reconciliations, including changes.
    pub applying: DurationCounts,
    /// Whether another firewall drops forwarded packets and no exception can be added.
    pub foreign_drop: bool,
    /// MTU of the path to the other nodes, in bytes.
    pub underlay_mtu: Option<u32>,
    /// A change that another program keeps undoing.
    pub contested: Option<String>,
    /// Ports of services that are not published on this node.
    pub unavailable_ports: UnavailablePorts,
    /// Why this node does not serve the routes that it should.
    pub edge_error: Option<String>,
    pub steering: Steering,
}
