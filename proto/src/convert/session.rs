//! Messages between a worker and its manager that contain types of the model, encoded as bytes:
//! assignments in one direction, reports in the other.

use std::sync::{Arc, OnceLock};

use serde::{Deserialize, Serialize, de::DeserializeOwned};
use weft_model::{
    Assignments, Change, TunnelReport,
    assignments::{Item, Key},
    command::TaskReport,
};

use crate::{msgpack, v1::session_response};

#[derive(Debug, thiserror::Error)]
#[error("cannot decode the {what}")]
pub struct Unreadable {
    pub what: &'static str,
    pub source: msgpack::Error,
}

/// All assignments, or the changes since an earlier revision.
#[derive(Clone, Debug, PartialEq)]
pub struct AssignmentsUpdate {
    /// Whether these are all assignments, so that missing ones are removed.
    pub complete: bool,
    /// Revision that the changes apply to; 0 if the update is complete.
    pub applies_to: u64,
    /// Revision that the changes result in.
    pub results_in: u64,
    pub changes: Vec<Change>,
    /// Items to set after the changes. In a decoded update, they are among those.
    pub shared: Vec<Arc<SharedItem>>,
}

/// An item that is encoded once for all nodes that get it.
#[derive(Debug)]
pub struct SharedItem {
    pub key: Key,
    pub item: Item,
    encoded: OnceLock<Box<[u8]>>,
}

impl SharedItem {
    pub fn new(key: Key, item: Item) -> Self {
        Self { key, item, encoded: OnceLock::new() }
    }

    fn change(&self) -> Change {
        Change::Set(self.key, self.item.clone())
    }

    fn encoded(&self) -> &[u8] {
        self.encoded.get_or_init(|| encode(&self.change()).as_slice().into())
    }
}

impl PartialEq for SharedItem {
    fn eq(&self, other: &Self) -> bool {
        (self.key, &self.item) == (other.key, &other.item)
    }
}

/// An update as far as this release understands it.
#[derive(Debug)]
pub struct DecodedUpdate {
    /// Update without the changes that could not be decoded.
    pub update: AssignmentsUpdate,
    /// Errors of the changes that could not be decoded.
    pub unreadable: Vec<msgpack::Error>,
}

impl AssignmentsUpdate {
    /// Returns all changes, in order.
    pub fn into_changes(mut self) -> Vec<Change> {
        self.changes.extend(self.shared.iter().map(|item| item.change()));
        self.changes
    }

    pub fn apply_to(self, assignments: &mut Assignments) {
        let revision = self.results_in;
        assignments.take(self.into_changes(), revision);
    }

    pub fn to_wire(&self) -> session_response::Assignments {
        let mut changes = Vec::new();
        let count = (self.changes.len() + self.shared.len()) as u32;
        rmp::encode::write_array_len(&mut changes, count).expect("a vector takes all bytes");
        self.changes.iter().for_each(|change| changes.extend(encode(change)));
        changes.reserve_exact(self.shared.iter().map(|item| item.encoded().len()).sum());
        self.shared.iter().for_each(|item| changes.extend_from_slice(item.encoded()));
        session_response::Assignments {
            complete: self.complete,
            applies_to: self.applies_to,
            results_in: self.results_in,
            changes,
        }
    }

    /// Parses an update from its message. Single changes that cannot be decoded, because a later
    /// release wrote them, are skipped.
    pub fn from_wire(wire: &session_response::Assignments) -> Result<DecodedUpdate, Unreadable> {
        let (changes, unreadable) = match decode("assignments", &wire.changes) {
            Ok(changes) => (changes, Vec::new()),
            Err(_) => decode_each(&wire.changes)?,
        };
        let update = Self {
            complete: wire.complete,
            applies_to: wire.applies_to,
            results_in: wire.results_in,
            changes,
            shared: Vec::new(),
        };
        Ok(DecodedUpdate { update, unreadable })
    }
}

/// A worker's observations of its tasks since its last reports.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reports {
    /// Sequence number within the session, from 1; `reports_taken` acknowledges it.
    pub number: u64,
    /// In the order of observation.
    pub reports: Vec<TaskReport>,
}

impl Reports {
    pub fn to_wire(&self) -> Vec<u8> {
        encode(self)
    }

    /// Decodes the reports.
    pub fn from_wire(bytes: &[u8]) -> Result<Self, Unreadable> {
        decode("reports", bytes)
    }
}

/// Encodes a node's report about its WireGuard keys.
pub fn tunnel_to_wire(report: &TunnelReport) -> Vec<u8> {
    encode(report)
}

/// Decodes a node's report about its WireGuard keys.
pub fn tunnel_from_wire(bytes: &[u8]) -> Result<TunnelReport, Unreadable> {
    decode("tunnel report", bytes)
}

/// Encodes fields by name, so that older readers can ignore new ones.
fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    rmp_serde::to_vec_named(value).expect("the model's types have no values that cannot be encoded")
}

fn decode<T: DeserializeOwned>(what: &'static str, bytes: &[u8]) -> Result<T, Unreadable> {
    msgpack::decode(bytes).map_err(|source| Unreadable { what, source })
}

/// Decodes the elements of a list one by one. Returns the decoded ones, and the errors of the
/// others.
fn decode_each<T: DeserializeOwned>(
    bytes: &[u8],
) -> Result<(Vec<T>, Vec<msgpack::Error>), Unreadable> {
    let unreadable = |source| Unreadable { what: "assignments", source };
    let (mut values, mut errors) = (Vec::new(), Vec::new());
    for element in msgpack::elements(bytes).map_err(unreadable)? {
        match msgpack::decode(element) {
            Ok(value) => values.push(value),
            Err(error) => errors.push(error),
        }
    }
    Ok((values, errors))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use weft_model::{
        NodeId, TaskId, TaskState,
        assignments::{Item, Key, NodeItem, TunnelItem},
        spec::Role,
    };

    #[test]
    fn messages_are_preserved_and_damage_is_detected() {
        let node = NodeItem {
            id: NodeId::from_bytes([3; 32]),
            role: Role::Manager,
            data_path: "10.0.0.1".parse().unwrap(),
            number: 7,
            tunnel: Some(TunnelItem { generations: vec![2, 1] }),
            copies: [].into(),
            databases: [].into(),
            relaying: None,
            volumes: Default::default(),
            sites: Default::default(),
        };
        let task = TaskId::from_bytes([1; 32]);
        let update = AssignmentsUpdate {
            shared: Vec::new(),
            complete: false,
            applies_to: 4,
            results_in: 9,
            changes: vec![Change::Set(Key::Node, Item::Node(node)), Change::Drop(Key::Task(task))],
        };
        assert_eq!(AssignmentsUpdate::from_wire(&update.to_wire()).unwrap().update, update);
        let mut wire = update.to_wire();
        wire.changes =
            encode(&(&update.changes[0], BTreeMap::from([("Later", 1)]), &update.changes[1]));
        let understood = AssignmentsUpdate::from_wire(&wire).unwrap();
        assert_eq!((understood.update, understood.unreadable.len()), (update, 1));
        wire.changes.pop();
        AssignmentsUpdate::from_wire(&wire).unwrap_err();
        let report = TaskReport {
            task,
            state: TaskState::Failed,
            message: "m".into(),
            error: "e".into(),
            exit_code: Some(-1),
            pid: 7,
            released: true,
            unhealthy: true,
            prepared: false,
            unready: false,
            primary: false,
        };
        let reports = Reports { number: 2, reports: vec![report] };
        let bytes = reports.to_wire();
        assert_eq!(Reports::from_wire(&bytes).unwrap(), reports);
        assert!(Reports::from_wire(&bytes[..bytes.len() - 1]).is_err());
    }
}
