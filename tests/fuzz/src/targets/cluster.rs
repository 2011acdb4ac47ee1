//! Messages between nodes: Raft messages, sessions, calls, certificates and tokens.

use std::{collections::BTreeMap, path::PathBuf};

use arbitrary::Unstructured;
use prost::Message;
use weft_identity::{HostPort, JoinToken, Peer, issued_by, peer, pem};
use weft_manager::{
    ca::csr::proven_key,
    store::fuzzing::{self, Read},
};
use weft_model::{
    Assignments, AttachmentId, ContainerId, NetworkId, NodeId, RequestId, TaskId,
    spec::{Constraint, Field, Invalid, Protocol, Restart, Scope},
};
use weft_overlay::compile::{Facts, compile};
use weft_proto::{
    convert::{
        container, network, node,
        run::{self, Names, Resolve},
        service,
        session::{AssignmentsUpdate, DecodedUpdate, Reports, tunnel_from_wire, tunnel_to_wire},
    },
    v1,
};
use weft_worker::network::desired::{
    AssignmentIndex, LocalSandbox, NetworkView, ServiceTables, holder_of, key_of,
};

use super::texts;

/// Checks that a decoded value remains the same after encoding and decoding.
fn check_round_trip(reader: fn(&[u8]) -> Read, bytes: &[u8]) {
    if let Ok(written) = reader(bytes) {
        assert_eq!(reader(&written).as_ref(), Ok(&written), "{written:02x?}");
    }
}

/// Messages and log entries of the managers.
pub fn raft_messages(input: &[u8]) {
    let Some((which, bytes)) = input.split_first() else { return };
    let readers = [fuzzing::request, fuzzing::response, fuzzing::entry, fuzzing::command];
    check_round_trip(readers[usize::from(*which) % readers.len()], bytes);
}

pub fn raft_files(input: &[u8]) {
    let Some((which, bytes)) = input.split_first() else { return };
    let readers =
        [fuzzing::snapshot, fuzzing::image, fuzzing::identity, fuzzing::peers, fuzzing::record];
    let reader = readers[usize::from(*which) % readers.len()];
    if let Ok(written) = reader(bytes) {
        // Snapshots are encoded with a checksum.
        let again = match usize::from(*which) % readers.len() {
            0 | 1 => fuzzing::snapshot(&written),
            4 => fuzzing::record(&[&bytes[..1], &written].concat()),
            _ => reader(&written),
        };
        assert_eq!(again, Ok(written));
    }
}

/// Pieces of snapshots in any order. Only complete snapshots of a single sender may result.
pub fn raft_pieces(input: &[u8]) {
    let mut bytes = Unstructured::new(input);
    let mut pieces = Vec::new();
    while pieces.len() < 32 && !bytes.is_empty() {
        let piece = (|| -> arbitrary::Result<_> {
            let number = |bytes: &mut Unstructured<'_>| match bytes.ratio(1, 8)? {
                true => bytes.arbitrary::<u64>(),
                false => bytes.int_in_range(0..=12u64),
            };
            let (from, transfer) = (bytes.int_in_range(1..=2)?, bytes.int_in_range(1..=2)?);
            let (offset, total) = (number(&mut bytes)?, number(&mut bytes)?);
            let length = bytes.int_in_range(0..=12usize)?.min(bytes.len());
            Ok((from, transfer, offset, total, bytes.bytes(length)?.to_vec()))
        })();
        let Ok(piece) = piece else { break };
        pieces.push(piece);
    }
    for whole in fuzzing::pieces(&pieces) {
        assert!(pieces.iter().any(|(_, _, _, total, _)| *total == whole.len() as u64));
        let parts: Vec<_> = pieces.iter().filter(|piece| !piece.4.is_empty()).collect();
        assert!(whole.is_empty() || parts.iter().any(|piece| whole.ends_with(&piece.4)));
    }
}

/// Session messages of managers and workers.
pub fn session(input: &[u8]) {
    let Some((which, bytes)) = input.split_first() else { return };
    match which % 4 {
        0 => {
            let wire = v1::session_response::Assignments {
                complete: true,
                applies_to: 0,
                results_in: 1,
                changes: bytes.to_vec(),
            };
            let Ok(DecodedUpdate { update, .. }) = AssignmentsUpdate::from_wire(&wire) else {
                return;
            };
            let again = AssignmentsUpdate::from_wire(&update.to_wire()).map(|again| again.update);
            assert_eq!(again.ok(), Some(update.clone()));
            let mut assignments = Assignments::default();
            assignments.take(update.changes, 1);
            apply_assignments(&assignments);
        }
        1 => {
            if let Ok(assignments) = weft_proto::msgpack::decode::<Assignments>(bytes) {
                apply_assignments(&assignments);
            }
        }
        2 => {
            if let Ok(reports) = Reports::from_wire(bytes) {
                assert_eq!(Reports::from_wire(&reports.to_wire()).ok(), Some(reports));
            }
        }
        _ => {
            if let Ok(report) = tunnel_from_wire(bytes) {
                assert_eq!(tunnel_from_wire(&tunnel_to_wire(&report)).ok(), Some(report));
            }
        }
    }
}

/// Processes assignments as a node does. They can contain anything, because the manager may run
/// another version.
fn apply_assignments(assignments: &Assignments) {
    let changes = Assignments::default().changes_to(assignments);
    let mut again = Assignments::default();
    again.take(changes, assignments.revision);
    assert_eq!(again, *assignments);
    let indexed = AssignmentIndex::new(assignments);
    let services = ServiceTables::of(&indexed);
    NetworkView::of(&indexed).zones(&services, Default::default());
    let mut sandboxes = BTreeMap::new();
    let attachments: Vec<AttachmentId> = indexed
        .externals
        .keys()
        .copied()
        .chain((0..3).map(|n| AttachmentId::from_bytes([n; 32])))
        .collect();
    for task in indexed.tasks.values() {
        let holder = weft_model::object::Holder::Task(task.id);
        assert_eq!(holder_of(&key_of(holder)), Some(holder));
        let local = LocalSandbox {
            netns: PathBuf::from("/proc/1/ns/net"),
            dns_port: Some(40_000),
            attachments: attachments.clone(),
            ifnames: Vec::new(),
            default_gateway: true,
            way_out: None,
        };
        sandboxes.insert(holder, local);
    }
    let dataplane =
        NetworkView { sandboxes: &sandboxes, ..NetworkView::of(&indexed) }.dataplane(&services);
    let (first, second) =
        (compile(&dataplane, Facts::default()), compile(&dataplane, Facts::default()));
    assert_eq!(first, second);
    indexed.members();
}

/// Resolver for names that consist of digits, which become the ID. All networks are local.
struct NumericNames;

fn id(text: &str) -> Result<[u8; 32], Invalid> {
    let number = text.parse().map_err(|_| Invalid::new(Field::Name, text, "does not exist"))?;
    Ok([number; 32])
}

impl Resolve for NumericNames {
    type Error = Invalid;

    fn network(&self, text: &str) -> Result<(NetworkId, Scope), Invalid> {
        let bytes = if text == "bridge" { [0; 32] } else { id(text)? };
        Ok((NetworkId::from_bytes(bytes), Scope::Local))
    }

    fn container(&self, text: &str) -> Result<ContainerId, Invalid> {
        Ok(ContainerId::from_bytes(id(text)?))
    }
}

impl Names for NumericNames {
    fn network(&self, id: NetworkId) -> String {
        u8::from_str_radix(&id.to_string()[..2], 16).expect("hex").to_string()
    }

    fn container(&self, id: ContainerId) -> String {
        u8::from_str_radix(&id.to_string()[..2], 16).expect("hex").to_string()
    }
}

/// Specs of users and descriptions of nodes, encoded by prost. Valid ones remain the same after a
/// conversion and back.
pub fn specs(input: &[u8]) {
    let Some((which, bytes)) = input.split_first() else { return };
    match which % 6 {
        0 | 1 => {
            let Ok(wire) = v1::NetworkSpec::decode(bytes) else { return };
            let read = if which % 6 == 0 { network::spec_of } else { network::local_spec_of };
            let Ok(spec) = read(&wire) else { return };
            if spec.check().is_ok() {
                assert_eq!(read(&network::spec(&spec)), Ok(spec));
            }
        }
        2 => {
            let Ok(wire) = v1::ServiceSpec::decode(bytes) else { return };
            let resolve = |text: &str| id(text).map(NetworkId::from_bytes);
            let Ok(spec) = service::spec_of(&wire, resolve) else { return };
            if spec.check().is_ok() {
                let resolve = |text: &str| {
                    text.parse().map_err(|_| Invalid::new(Field::Network, text, "is not an ID"))
                };
                assert_eq!(service::spec_of(&service::spec(&spec), resolve), Ok(spec));
            }
        }
        3 => {
            let Ok(wire) = v1::RunSpec::decode(bytes) else { return };
            let Ok(spec) = run::spec_of(&wire, &NumericNames) else { return };
            if spec.check().is_ok() {
                assert_eq!(run::spec_of(&run::spec(&spec, &NumericNames), &NumericNames), Ok(spec));
            }
        }
        4 => {
            let Ok(wire) = v1::NodeDescription::decode(bytes) else { return };
            let Ok(description) = node::description_of(&wire) else { return };
            assert_eq!(node::description_of(&node::description(&description)), Ok(description));
        }
        _ => {
            let Ok(wire) = v1::ContainerSpec::decode(bytes) else { return };
            let Ok(spec) = container::spec_of(&wire) else { return };
            if spec.check().is_ok() {
                assert_eq!(container::spec_of(&container::spec(&spec)), Ok(spec));
            }
        }
    }
}

/// Certificates, signing requests, and PEM files.
pub fn certificates(input: &[u8]) {
    let Some((which, bytes)) = input.split_first() else { return };
    match which % 3 {
        0 => {
            if let Ok(peer) = Peer::from_der(bytes) {
                assert!(peer::is_id(&peer.node_id) && peer::is_id(&peer.cluster_id));
                assert!(peer.serial.bytes().all(|b| b.is_ascii_hexdigit()), "{}", peer.serial);
            }
            let _ = peer::cluster_of_root(bytes);
        }
        1 => drop(proven_key(bytes)),
        _ => {
            let Some([roots, leaf]) = texts(bytes) else { return };
            let Ok(certificates) = pem::certificates(roots) else { return };
            let written = pem::certificates_pem(&certificates);
            assert_eq!(pem::certificates(&written).ok().as_ref(), Some(&certificates));
            for leaf in pem::certificates(leaf).unwrap_or_default() {
                let _ = issued_by(roots, &leaf);
            }
        }
    }
}

/// Values that users enter: tokens, addresses of managers, IDs, constraints.
pub fn tokens(input: &[u8]) {
    let Ok(text) = std::str::from_utf8(input) else { return };
    if let Ok(token) = text.parse::<JoinToken>() {
        // What pasting leaves around a token is no part of it.
        assert_eq!(token.to_string(), text.trim_matches(|c: char| !c.is_ascii_alphanumeric()));
        assert!(!token.pins(text));
    }
    if let Ok(place) = text.parse::<HostPort>() {
        assert!(place.port() > 0 && !place.host().is_empty());
        assert_eq!(place.to_string().parse(), Ok(place));
    }
    if let Ok(id) = text.parse::<NodeId>() {
        assert_eq!(id.to_string(), text.to_ascii_lowercase());
    }
    if let Ok(id) = text.parse::<TaskId>() {
        assert_eq!(id.to_string().parse(), Ok(id));
    }
    if let Ok(constraint) = text.parse::<Constraint>() {
        assert_eq!(constraint.to_string().parse(), Ok(constraint));
    }
    if let Ok(restart) = text.parse::<Restart>() {
        assert_eq!(restart.to_string().parse(), Ok(restart));
    }
    if let Ok(protocol) = text.parse::<Protocol>() {
        assert_eq!(protocol.to_string().parse(), Ok(protocol));
    }
    assert!(RequestId::new(text).is_none() || text.len() <= RequestId::MAX);
}
