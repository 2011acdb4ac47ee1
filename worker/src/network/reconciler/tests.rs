//! Tests of when the loop observes the kernel.

use tokio::time::Instant;
use weft_model::{Assignments, TaskId};
use weft_overlay::{Completeness, Dataplane, Report, Scope};

use super::rounds::{EVENT_PAUSE, RESYNC};
use super::*;
use crate::cluster::Source;
use crate::network::tunnel::{Choice, Standing};

/// A kernel that is always in the desired state, with constant events or none.
struct Counting {
    observed: watch::Sender<u32>,
    has_events: bool,
}

impl HostKernel for Counting {
    async fn reconcile(
        &mut self,
        _: Arc<Dataplane>,
        _: Completeness,
        _: Scope,
    ) -> Result<Report, Gone> {
        self.observed.send_modify(|count| *count += 1);
        Ok(Report::default())
    }

    async fn changed(&mut self) {
        if !self.has_events {
            std::future::pending().await
        }
    }
}

/// Starts the loop on a node without keys. Also returns how often it has observed the kernel, and
/// the senders of its other inputs, which must live as long.
fn start(
    assigned: &watch::Sender<Assigned>,
    has_events: bool,
) -> (DataplaneReconciler, watch::Receiver<u32>, impl Sized + use<>) {
    let names = Arc::default();
    let end = LocalTunnel {
        choice: Choice::in_memory(),
        keys: BTreeMap::new(),
        translated: false,
        standing: Standing::Own,
    };
    let ((keys, end), (changes, host)) =
        (watch::channel(Arc::new(end)), watch::channel(Arc::default()));
    let (observed, count) = watch::channel(0);
    let (kernel, told) = (Counting { observed, has_events }, assigned.subscribe());
    let started =
        DataplaneReconciler::start(kernel, told, None, end, (names, host), BTreeMap::new());
    (started, count, (keys, changes))
}

#[tokio::test(start_paused = true)]
async fn kernel_events_do_not_delay_other_changes() {
    let assigned = watch::Sender::new((Source::Managers, Arc::default()));
    let (reconciler, _, _inputs) = start(&assigned, true);
    let mut status = reconciler.status();
    // A reconciliation has finished, so the loop pauses.
    status.wait_for(|now| now.rounds > 1).await.expect("the loop runs");
    let (holder, asked) = (Holder::Task(TaskId::from_bytes([1; 32])), Instant::now());
    let local = LocalSandbox::new("/run/netns/busy".into(), None, Vec::new());
    reconciler.put(holder, SandboxConfig { local, dns: Overrides::default() });
    status.wait_for(|now| now.sandboxes.contains(&holder)).await.expect("the loop runs");
    assert!(asked.elapsed() < EVENT_PAUSE / 2, "{:?}", asked.elapsed());
}

#[tokio::test(start_paused = true)]
async fn assignments_without_effect_on_the_kernel_are_applied_without_observing_it() {
    let assigned = watch::Sender::new((Source::Cached, Arc::default()));
    let (reconciler, observed, _inputs) = start(&assigned, false);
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
    let assigned = watch::Sender::new((Source::Managers, Arc::default()));
    let (reconciler, _, _inputs) = start(&assigned, true);
    tokio::time::sleep(EVENT_PAUSE * 10).await;
    let rounds = reconciler.status().borrow().rounds;
    assert!((2..=11).contains(&rounds), "{rounds} rounds");
}
