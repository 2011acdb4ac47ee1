//! Tests of the store: acknowledged changes are on disk, and rejected or repeated requests change
//! nothing.

use std::{path::Path, pin::pin, sync::Arc};

use weft_ipam::default_pools;
use weft_model::{
    Command, NetworkId, Rejected, State,
    command::Named,
    id::RequestId,
    spec::{Driver, NetworkSpec},
    state::SubnetConstraints,
};
use weft_worker::local::{LocalStore, ProposeError};

/// Returns a change that creates a network of this name, with a subnet chosen on the newest state.
fn network(name: &str) -> impl FnOnce(&State) -> Result<Vec<Command>, Rejected> + Send + 'static {
    let (id, spec) =
        (NetworkId::from_bytes(rand::random()), NetworkSpec::new(name, Driver::Bridge));
    move |state| {
        let pools = default_pools();
        let around = SubnetConstraints { pools: &pools, global_id: 1, used: &[] };
        let subnets = state.choose_local_subnets(&spec, around)?;
        Ok(vec![Command::CreateNetwork { id, spec, vni: None, subnets }])
    }
}

fn kept(directory: &Path) -> Arc<State> {
    LocalStore::open(directory).expect("saved state").state()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_changes_are_serialized_and_saved() {
    let directory = tempfile::tempdir().unwrap();
    let store = LocalStore::open(directory.path()).unwrap();
    let mut calls = tokio::task::JoinSet::new();
    for number in 0..30 {
        let store = store.clone();
        let work = async move { store.propose(None, network(&format!("n{number}"))).await };
        calls.spawn(work);
    }
    while let Some(done) = calls.join_next().await {
        let done = done.unwrap().unwrap();
        assert!(done.state.network(done.applied.id.parse().unwrap()).is_some());
    }
    // Subnets chosen on an older state would overlap and be rejected.
    assert_eq!(store.state().networks().count(), 30);
    assert_eq!(*kept(directory.path()), *store.state());
}

#[tokio::test]
async fn rejected_change_has_no_effect_and_retry_gets_the_first_result() {
    let directory = tempfile::tempdir().unwrap();
    let store = LocalStore::open(directory.path()).unwrap();
    let request = || RequestId::new("0123456789abcdef").map(Named::from);
    let first = store.propose(request(), network("shop")).await.unwrap();
    let again = store.propose(request(), network("shop")).await.unwrap();
    assert_eq!(first.applied, again.applied);
    assert_eq!(store.state().networks().count(), 1);

    let before = store.state();
    let refused = store.propose(None, network("shop")).await.unwrap_err();
    assert!(matches!(refused, ProposeError::Rejected(Rejected::Exists { .. })), "{refused}");
    // Either all commands of a change are applied or none.
    let id = first.applied.id.parse().unwrap();
    let both = move |state: &State| {
        let mut commands = network("other")(state)?;
        commands.extend([Command::RemoveNetwork { id }, Command::RemoveNetwork { id }]);
        Ok(commands)
    };
    assert!(store.propose(None, both).await.is_err());
    assert_eq!(*store.state(), *before);
    drop(store);
    let after = LocalStore::open(directory.path()).unwrap();
    assert_eq!(*after.state(), *before);
    // Request IDs are saved, too.
    let again = after.propose(request(), network("shop")).await.unwrap();
    assert_eq!(first.applied, again.applied);
}

/// A container with `--rm` can end and be removed before the caller that started it runs again.
#[tokio::test]
async fn slow_caller_gets_the_state_of_its_own_change() {
    let directory = tempfile::tempdir().unwrap();
    let store = LocalStore::open(directory.path()).unwrap();
    let (resume, paused) = std::sync::mpsc::channel();
    let create = move |state: &State| {
        paused.recv().unwrap();
        network("shop")(state)
    };
    let mut slow_call = pin!(store.propose(None, create));
    assert!(futures::poll!(&mut slow_call).is_pending());
    resume.send(()).unwrap();

    let mut states = store.watch();
    let created = states.wait_for(|state| state.networks().count() == 1).await.unwrap().clone();
    let id = created.networks().next().unwrap().id;
    store.command(Command::RemoveNetwork { id }).await.unwrap();

    let done = slow_call.await.unwrap();
    assert!(done.state.network(id).is_some());
    assert!(store.state().network(id).is_none());
}
