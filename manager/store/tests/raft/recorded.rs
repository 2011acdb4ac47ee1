//! This release in the place of a manager and of the workers in a recorded cluster of release 0.1.0.
//! `tests/stored/record.sh` makes the recording.

use std::collections::BTreeMap;

use bytes::{Buf as _, Bytes};
use weft_manager_store::{Backend, MemoryDisk, Store, StoreConfig};
use weft_model::{Assignments, NodeId, State, assignments::Item};
use weft_proto::{Message as _, convert::session::AssignmentsUpdate, v1::session_response};

use crate::support::{Link, Net, PATIENCE};

const RECORDING: &[u8] = include_bytes!("../../../../tests/stored/0.1.0/messages.bin");
const LEADER: u64 = 1;
const FOLLOWER: u64 = 2;

/// Returns the two fields of each record of a kind.
fn records(kind: &str) -> Vec<(Bytes, Bytes)> {
    let (mut rest, mut found) = (Bytes::from_static(RECORDING), Vec::new());
    while !rest.is_empty() {
        let [name, first, second] = [(); 3].map(|()| {
            let length = rest.get_u32() as usize;
            rest.split_to(length)
        });
        found.extend((name == kind).then_some((first, second)));
    }
    assert!(!found.is_empty(), "no record of the kind {kind}");
    found
}

/// Returns the encoded result in an answer. The high-water mark before it depends on timing.
fn result(answer: &[u8]) -> &[u8] {
    &answer[answer.windows(6).position(|name| name == b"result").expect("a result")..]
}

/// Removes what 0.1.0 does not assign: the name `SLOT.SERVICE` of each task, the mark of starting
/// tasks, and the IDs of the managers.
fn without_later_additions(mut assignments: Assignments) -> Assignments {
    for item in assignments.items.others_mut() {
        if let Item::Endpoint(endpoint) = item {
            let endpoint = std::sync::Arc::make_mut(endpoint);
            let name = endpoint.names.pop().expect("a name");
            assert!(name.ends_with(".web") || name.ends_with(".agent"), "{name}");
            endpoint.starting = false;
        }
        if let Item::Cluster(cluster) = item {
            assert_eq!(std::mem::take(&mut cluster.manager_ids).len(), cluster.managers.len());
        }
    }
    assignments
}

/// Passes the leader's messages to a new store, and returns its states by revision.
async fn follow() -> BTreeMap<u64, State> {
    let (cluster, mut seed) = records("store").remove(0);
    let cluster = str::from_utf8(&cluster).expect("an ID");
    let config = StoreConfig::new("/nowhere".into(), FOLLOWER, cluster, seed.get_u64());
    let (disk, nowhere) =
        (Backend::Memory(MemoryDisk::default()), Link::new(FOLLOWER, Net::default()));
    let store = Store::<State>::open_with(config, disk, nowhere).await.expect("opens");
    for (number, (request, expected)) in records("raft").into_iter().enumerate() {
        let answer = store.handle(LEADER, request).await;
        assert_eq!(result(&answer), result(&expected), "answer {number}");
    }
    let (committed, mut applied) = (store.status().committed, store.watch());
    let done = tokio::time::timeout(PATIENCE, applied.wait_for(|index| *index >= committed));
    done.await.expect("the entries are applied").expect("the store runs");
    let states = store.take_applied_states();
    states.into_iter().map(|state| (state.revision(), State::clone(&state))).collect()
}

#[tokio::test(start_paused = true)]
async fn follower_of_0_1_0_answers_alike_and_has_the_same_states() {
    let states = follow().await;
    let mut compared = 0;
    for (mut index, mut checksum) in records("state") {
        let index = index.get_u64();
        let Some(state) = states.get(&index) else { continue };
        let encoded = rmp_serde::to_vec_named(state).expect("encodes");
        assert_eq!(crc32fast::hash(&encoded), checksum.get_u32(), "state after entry {index}");
        compared += 1;
    }
    assert!(compared >= states.len(), "{compared} of {} states", states.len());
}

#[tokio::test(start_paused = true)]
async fn workers_get_the_same_assignments_from_both_releases() {
    let states = follow().await;
    let mut workers = BTreeMap::<NodeId, Assignments>::new();
    let mut compared = 0;
    for (node, message) in records("assignments") {
        let node = str::from_utf8(&node).expect("text").parse().expect("an ID");
        let wire = session_response::Assignments::decode(message).expect("a message");
        let update = AssignmentsUpdate::from_wire(&wire).expect("assignments").update;
        assert_eq!(update.to_wire(), wire, "revision {}", wire.results_in);
        let held = workers.entry(node).or_default();
        if update.complete {
            held.items = Default::default();
        }
        update.apply_to(held);
        // The recording may end before the follower has the leader's last entries.
        if let Some(state) = states.get(&held.revision) {
            assert_eq!(*held, without_later_additions(state.assignments(node)));
            compared += 1;
        }
    }
    assert!(workers.len() == 3 && compared >= 3, "{} workers, {compared} states", workers.len());
    assert!(states.values().any(|state| state.tasks().count() > 4), "the services are missing");
}
