//! Tests of when the loop observes the kernel.

use tokio::time::Instant;
use weft_dns::Zones;
use weft_model::{Assignments, TaskId};
use weft_overlay::{Completeness, Dataplane, Report, Scope};

use super::rounds::{EVENT_PAUSE, RESYNC};
use super::*;
use crate::cluster::Source;
use crate::network::tunnel::Choice;

/// A kernel with constant events that is always in the desired state.
struct Busy;

impl HostKernel for Busy {
    async fn reconcile(
        &mut self,
        _: Arc<Dataplane>,
        _: Completeness,
        _: Scope,
    ) -> Result<Report, Gone> {
        Ok(Report::default())
    }

    async fn changed(&mut self) {}
}

/// Returns the tunnel of a node without keys.
fn end() -> (watch::Sender<Arc<LocalTunnel>>, watch::Receiver<Arc<LocalTunnel>>) {
    let end = LocalTunnel { choice: Choice::in_memory(), keys: BTreeMap::new(), translated: false };
    watch::channel(Arc::new(end))
}

#[tokio::test(start_paused = true)]
async fn kernel_events_do_not_delay_other_changes() {
    let (_assigned, told) = watch::channel((Source::Managers, Arc::default()));
    let names = Server::new(Zones::default(), tokio::runtime::Handle::current());
    let (_keys, end) = end();
    let (_changes, host) = watch::channel(Arc::default());
    let reconciler =
        DataplaneReconciler::start(Busy, told, None, end, (Arc::new(names), host), BTreeMap::new());
    let mut status = reconciler.status();
    // A reconciliation has finished, so the loop pauses.
    status.wait_for(|now| now.rounds > 1).await.expect("the loop runs");
    let (holder, asked) = (Holder::Task(TaskId::from_bytes([1; 32])), Instant::now());
    let local = LocalSandbox {
        netns: "/run/netns/busy".into(),
        dns_port: None,
        attachments: Vec::new(),
        ifnames: Vec::new(),
        default_gateway: false,
        way_out: None,
    };
    reconciler.put(holder, SandboxConfig { local, dns: Overrides::default() });
    status.wait_for(|now| now.sandboxes.contains(&holder)).await.expect("the loop runs");
    assert!(asked.elapsed() < EVENT_PAUSE / 2, "{:?}", asked.elapsed());
}

/// A kernel without events that counts how often it is observed.
struct Counting(watch::Sender<u32>);

impl HostKernel for Counting {
    async fn reconcile(
        &mut self,
        _: Arc<Dataplane>,
        _: Completeness,
        _: Scope,
    ) -> Result<Report, Gone> {
        self.0.send_modify(|count| *count += 1);
        Ok(Report::default())
    }

    async fn changed(&mut self) {
        std::future::pending().await
    }
}

#[tokio::test(start_paused = true)]
async fn assignments_without_effect_on_the_kernel_are_applied_without_observing_it() {
    let (assigned, told) = watch::channel((Source::Cached, Arc::default()));
    let names = Server::new(Zones::default(), tokio::runtime::Handle::current());
    let (_keys, end) = end();
    let (_changes, host) = watch::channel(Arc::default());
    let (counter, observed) = watch::channel(0);
    let names = (Arc::new(names), host);
    let reconciler =
        DataplaneReconciler::start(Counting(counter), told, None, end, names, BTreeMap::new());
    let mut status = reconciler.status();
    // Complete assignments allow removals, even if they are the same as the cached ones.
    let steps = [(Source::Cached, 1, 1), (Source::Managers, 2, 2), (Source::Managers, 3, 2)];
    for (source, revision, count) in steps {
        assigned.send_replace((source, Arc::new(Assignments { revision, ..Default::default() })));
        status.wait_for(|now| now.revision == revision).await.expect("the loop runs");
        assert_eq!(*observed.borrow(), count, "revision {revision}");
    }
    reconciler.resync();
    status.changed().await.expect("the loop runs");
    assert_eq!(*observed.borrow(), 3);
    for _ in 0..5 {
        assigned.send_modify(|_| {});
        tokio::time::sleep(RESYNC / 4).await;
    }
    assert_eq!(*observed.borrow(), 4, "changes have postponed the full reconciliation");
}

#[tokio::test(start_paused = true)]
async fn kernel_events_are_rate_limited() {
    let (_assigned, told) = watch::channel((Source::Managers, Arc::default()));
    let names = Server::new(Zones::default(), tokio::runtime::Handle::current());
    let (_keys, end) = end();
    let (_changes, host) = watch::channel(Arc::default());
    let reconciler =
        DataplaneReconciler::start(Busy, told, None, end, (Arc::new(names), host), BTreeMap::new());
    tokio::time::sleep(EVENT_PAUSE * 10).await;
    let rounds = reconciler.status().borrow().rounds;
    assert!((2..=11).contains(&rounds), "{rounds} rounds");
}
