//! WireGuard keys of the nodes: reported by nodes, and rotated without interruption.

use std::{collections::BTreeSet, sync::Arc};

use super::{State, not_found};
use crate::{
    command::Applied,
    id::{NetworkId, NodeId},
    object::{Attachment, Node},
    rejected::Rejected,
    spec::{Field, Invalid},
    time::Time,
    tunnel::{
        GENERATION_MAX, KEYS_MAX, LANES_MAX, NodeKey, PublicKey, Rotation, Tunnel, TunnelReport,
    },
};

const REASON_MAX: usize = 1_000;

impl State {
    /// Stores the engine and keys that a node reports. A node that has lost its keys switches to
    /// the new ones at once, because no connection can be preserved.
    pub(super) fn report_tunnel(
        &mut self,
        id: NodeId,
        report: &TunnelReport,
    ) -> Result<Applied, Rejected> {
        let node = self.node(id).ok_or_else(|| not_found("node", id))?;
        check(report)?;
        self.reject_known_keys(id, report)?;
        let next = self.after_report(node, report);
        if node.tunnel == next {
            return Ok(Applied::of(id));
        }
        self.change_node(id, |node| node.tunnel = next)
    }

    /// Returns whether a report would change nothing, so that no command is needed.
    pub fn knows_tunnel(&self, id: NodeId, report: &TunnelReport) -> bool {
        self.node(id).is_some_and(|node| node.tunnel == self.after_report(node, report))
    }

    /// Returns the tunnel of a node after this report.
    fn after_report(&self, node: &Node, report: &TunnelReport) -> Option<Tunnel> {
        match &node.tunnel {
            None => new_tunnel(report, self.now),
            Some(known) => updated_tunnel(known, report, self.revision(), self.now),
        }
    }

    /// Starts the rotation of the key with this `generation`, or continues it from phase `from`.
    /// Starting a rotation that is in progress or completed changes nothing; continuing from an
    /// outdated phase is an error.
    pub(super) fn rotate_key(
        &mut self,
        id: NodeId,
        generation: u64,
        from: &Rotation,
    ) -> Result<Applied, Rejected> {
        let node = self.node(id).ok_or_else(|| not_found("node", id))?;
        let name = node.description.hostname.clone();
        let Some(tunnel) = &node.tunnel else { return Err(no_engine(&name)) };
        let stands = tunnel.rotation == *from && tunnel.current.generation == generation;
        let (revision, now) = (self.revision(), self.now);
        let mut next = tunnel.clone();
        match *from {
            Rotation::Idle if !stands => return Ok(Applied::of(id)),
            Rotation::Idle => next.rotation = Rotation::Wanted,
            // The report of the node continues the rotation.
            Rotation::Wanted => return Ok(Applied::of(id)),
            Rotation::Distributed { .. } | Rotation::Switched { .. } if !stands => {
                return Err(Rejected::Forbidden {
                    what: format!("the key of node {name} cannot be rotated"),
                    why: "its rotation has already moved on".to_owned(),
                    hint: format!("weft node inspect {name} shows its progress"),
                });
            }
            Rotation::Distributed { next: key, .. } => {
                next.rotation = Rotation::Switched { former: tunnel.current, at: revision };
                next.current = key;
                next.since = now;
            }
            Rotation::Switched { .. } => next.rotation = Rotation::Idle,
        }
        self.change_node(id, |node| node.tunnel = Some(next))
    }

    /// Returns the nodes that share an encrypted network with this node, whether they have reported
    /// a key or not.
    pub fn peers(&self, node: NodeId) -> BTreeSet<NodeId> {
        if self.active_ingress_networks().any(|network| network.encrypted) {
            return self.nodes().map(|other| other.id).filter(|other| *other != node).collect();
        }
        let on = |a: &Attachment| self.network(a.network).is_some_and(|network| network.encrypted);
        let own = self.attachments_on(node).filter(|a| on(a));
        let shared: BTreeSet<NetworkId> = own.map(|attachment| attachment.network).collect();
        if shared.is_empty() {
            return BTreeSet::new();
        }
        let on_shared = shared.iter().flat_map(|network| self.attachments_to(*network));
        let others = on_shared.filter_map(|a| a.node).filter(|other| *other != node);
        others.filter(|other| self.node(*other).is_some()).collect()
    }

    /// Rejects the keys of another node: two nodes with one key would get each other's packets.
    fn reject_known_keys(&self, id: NodeId, report: &TunnelReport) -> Result<(), Rejected> {
        let has = |node: &&Arc<Node>| {
            let keys = node.tunnel.as_ref().map(Tunnel::keys).unwrap_or_default();
            node.id != id && keys.iter().any(|key| is_reported(report, key.public))
        };
        self.nodes().find(has).map_or(Ok(()), |other| {
            let name = &other.description.hostname;
            Err(Rejected::Forbidden {
                what: "a WireGuard key is rejected".to_owned(),
                why: format!("node {name} uses it: the state directory was copied"),
                hint: "remove STATE_DIR/wireguard on the copy and start its daemon again"
                    .to_owned(),
            })
        })
    }
}

fn is_reported(report: &TunnelReport, key: PublicKey) -> bool {
    report.keys.values().any(|said| *said == key)
}

fn check(report: &TunnelReport) -> Result<(), Rejected> {
    let keys = &report.keys;
    if keys.is_empty() || keys.len() > KEYS_MAX {
        let reason = format!("must be from 1 to {KEYS_MAX}");
        return Err(Invalid::new(Field::WireguardKeys, keys.len(), reason).into());
    }
    if let Some(wrong) = keys.keys().find(|generation| !(1..=GENERATION_MAX).contains(*generation))
    {
        let reason = format!("must be from 1 to {GENERATION_MAX}");
        return Err(Invalid::new(Field::WireguardGeneration, wrong, reason).into());
    }
    let distinct: BTreeSet<_> = keys.values().collect();
    if distinct.len() != keys.len() {
        let reason = "the keys of different generations must differ";
        return Err(Invalid::new(Field::WireguardKeys, keys.len(), reason).into());
    }
    if report.lanes == 0 || report.lanes > LANES_MAX {
        let reason = format!("must be from 1 to {LANES_MAX}");
        return Err(Invalid::new(Field::WireguardLanes, report.lanes, reason).into());
    }
    if report.reason.len() > REASON_MAX {
        let reason = format!("at most {REASON_MAX} bytes");
        return Err(Invalid::new(Field::WireguardReason, report.reason.len(), reason).into());
    }
    Ok(())
}

/// Starts with the newest key of the node. If it is of an earlier generation, other nodes still
/// know it.
fn new_tunnel(report: &TunnelReport, now: Time) -> Option<Tunnel> {
    let (generation, public) = report.keys.last_key_value()?;
    let current = NodeKey { generation: *generation, public: *public };
    Some(tunnel(report, current, now, Rotation::Idle))
}

fn updated_tunnel(
    known: &Tunnel,
    report: &TunnelReport,
    revision: u64,
    now: Time,
) -> Option<Tunnel> {
    let has = |key: NodeKey| report.keys.get(&key.generation) == Some(&key.public);
    if !has(known.current) {
        return new_tunnel(report, now);
    }
    let after = known.current.generation + 1;
    let said = report.keys.get(&after).map(|public| NodeKey { generation: after, public: *public });
    let rotation = match (known.rotation, said) {
        (Rotation::Wanted, Some(next)) => Rotation::Distributed { next, at: revision },
        // The node has another key than the distributed one.
        (Rotation::Distributed { next, .. }, Some(said)) if said != next => {
            Rotation::Distributed { next: said, at: revision }
        }
        // The node has lost the key, and must create another one.
        (Rotation::Distributed { .. }, None) => Rotation::Wanted,
        // The node has lost the former key, so that packets sent to it are lost anyway.
        (Rotation::Switched { former, .. }, _) if !has(former) => Rotation::Idle,
        (same, _) => same,
    };
    Some(tunnel(report, known.current, known.since, rotation))
}

fn tunnel(report: &TunnelReport, current: NodeKey, since: Time, rotation: Rotation) -> Tunnel {
    Tunnel {
        engine: report.engine,
        reason: report.reason.clone(),
        lanes: report.lanes,
        current,
        since,
        rotation,
    }
}

fn no_engine(name: &str) -> Rejected {
    Rejected::Forbidden {
        what: format!("the key of node {name} cannot be rotated"),
        why: "it has not reported one yet".to_owned(),
        hint: format!("wait until weft node inspect {name} shows its WireGuard key"),
    }
}
