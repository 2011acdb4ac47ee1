//! Reconciliation on its own thread, for async callers.
//!
//! Netlink answers within the call, and entering a sandbox moves the thread, so neither belongs on
//! the workers of an async runtime.

use std::os::fd::AsFd as _;
use std::path::Path;
use std::sync::Arc;
use std::thread::JoinHandle;

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::eventfd::{EfdFlags, EventFd};
use parking_lot::Mutex;
use tokio::sync::mpsc::error::TryRecvError;
use tokio::sync::{mpsc, oneshot, watch};
use weft_wireguard::Status;

use super::{Completeness, KernelReconciler, Report, Scope};
use crate::dataplane::{Dataplane, Tunnel};
use crate::kernel::KernelError;
use crate::kernel::engine::{Process, WireEngine};
use crate::kernel::linux::LinuxKernel;
use crate::kernel::queue::Queue;
use crate::kernel::traffic::TrafficSets;
use crate::kernel::watch::{Dirty, Watcher};

/// Most calls that wait for the thread. Each caller waits for its answer, so there are never more
/// calls than callers.
const WAITING_CALLS: usize = 16;

/// Keeps one node's data plane in the desired state.
///
/// Dropping it changes nothing in the kernel.
#[derive(Debug)]
pub struct Reconciler {
    calls: Option<mpsc::Sender<Call>>,
    /// Wakes the thread, which waits for calls and for queued packets.
    wake: Arc<EventFd>,
    thread: Option<JoinHandle<()>>,
    changes: watch::Receiver<u64>,
    dirty: Arc<Mutex<Dirty>>,
    _watcher: Watcher,
}

#[derive(Debug)]
enum Call {
    Reconcile {
        desired: Arc<Dataplane>,
        completeness: Completeness,
        scope: Scope,
        answer: oneshot::Sender<Report>,
    },
    Clear {
        answer: oneshot::Sender<Report>,
    },
    Status {
        tunnel: Tunnel,
        answer: oneshot::Sender<Result<Status, KernelError>>,
    },
}

#[derive(Debug, thiserror::Error)]
pub enum ReconcilerError {
    #[error("failed to open the kernel's data plane")]
    Open(#[source] KernelError),
    #[error("failed to start the data plane thread")]
    Thread(#[source] std::io::Error),
    /// The thread panicked.
    #[error("the data plane thread has exited")]
    Gone,
}

/// Notifications of changes in the kernel that were not ours.
#[derive(Clone, Debug)]
pub struct Changes(watch::Receiver<u64>);

impl Changes {
    /// Waits until one of our objects may have changed since the last call. A change means "look
    /// again"; many may be reported as one. Returns `false` when the reconciler is gone.
    pub async fn next(&mut self) -> bool {
        self.0.changed().await.is_ok()
    }
}

impl Reconciler {
    /// Opens the kernel of the calling thread's network namespace, which becomes the host's.
    /// `run_dir` has the mount of the tunnel's namespace, and the socket of the userspace WireGuard
    /// engine.
    ///
    /// # Errors
    /// Fails without CAP_NET_ADMIN and CAP_SYS_ADMIN, or if the kernel lacks a feature that we
    /// need.
    pub fn new(run_dir: &Path) -> Result<Self, ReconcilerError> {
        Self::with_engine(run_dir, Box::new(Process::of(run_dir)))
    }

    /// Does the same with another userspace engine.
    pub fn with_engine(
        run_dir: &Path,
        engine: Box<dyn WireEngine>,
    ) -> Result<Self, ReconcilerError> {
        let kernel = LinuxKernel::open(run_dir, engine).map_err(ReconcilerError::Open)?;
        let dirty = Arc::new(Mutex::new(Dirty::default()));
        let (watcher, changes) = Watcher::start(dirty.clone()).map_err(ReconcilerError::Open)?;
        let (calls, receiver) = mpsc::channel(WAITING_CALLS);
        let wake = EventFd::from_flags(EfdFlags::EFD_CLOEXEC | EfdFlags::EFD_NONBLOCK);
        let wake = Arc::new(wake.map_err(|errno| ReconcilerError::Thread(errno.into()))?);
        let (woken, told) = (Arc::clone(&wake), Arc::clone(&dirty));
        let thread = std::thread::Builder::new().name("weft-dataplane".to_owned());
        let thread =
            thread.spawn(move || serve(KernelReconciler::new(kernel), receiver, &woken, &told));
        let thread = Some(thread.map_err(ReconcilerError::Thread)?);
        Ok(Self { calls: Some(calls), wake, thread, changes, dirty, _watcher: watcher })
    }

    /// Observes, plans and applies; continues after failures. Changes that the kernel has reported
    /// are part of any scope.
    ///
    /// Dropping the future does not stop the work, only the answer.
    ///
    /// # Errors
    /// Fails only if the thread has exited. Operations that the kernel rejected are in the report.
    pub async fn reconcile(
        &self,
        desired: Arc<Dataplane>,
        completeness: Completeness,
        scope: Scope,
    ) -> Result<Report, ReconcilerError> {
        let (answer, report) = oneshot::channel();
        self.call(Call::Reconcile { desired, completeness, scope, answer }).await?;
        report.await.map_err(|_| ReconcilerError::Gone)
    }

    /// Removes all objects of this node from the host ([`KernelReconciler::clear`]).
    ///
    /// # Errors
    /// Fails only if the thread has exited. Operations that the kernel rejected are in the report.
    pub async fn clear(&self) -> Result<Report, ReconcilerError> {
        let (answer, report) = oneshot::channel();
        self.call(Call::Clear { answer }).await?;
        report.await.map_err(|_| ReconcilerError::Gone)
    }

    /// Returns the status of the encrypted link to the other nodes.
    ///
    /// # Errors
    /// Fails only if the thread has exited. The inner result has the error of the engine, or of the
    /// kernel.
    pub async fn tunnel_status(
        &self,
        tunnel: Tunnel,
    ) -> Result<Result<Status, KernelError>, ReconcilerError> {
        let (answer, status) = oneshot::channel();
        self.call(Call::Status { tunnel, answer }).await?;
        status.await.map_err(|_| ReconcilerError::Gone)
    }

    async fn call(&self, call: Call) -> Result<(), ReconcilerError> {
        let calls = self.calls.as_ref().ok_or(ReconcilerError::Gone)?;
        calls.send(call).await.map_err(|_| ReconcilerError::Gone)?;
        self.wake_thread();
        Ok(())
    }

    fn wake_thread(&self) {
        // Fails only if the counter is full, and then the thread wakes anyway.
        let _ = self.wake.write(1);
    }

    /// Opens the sets of the calling thread's network namespace that are not reconciled. Their changes
    /// cause no notification.
    pub fn traffic_sets(&self) -> Result<TrafficSets, ReconcilerError> {
        let sets = TrafficSets::open().map_err(ReconcilerError::Open)?;
        self.dirty.lock().ignored.insert(sets.0.port());
        Ok(sets)
    }

    /// Like [`Self::traffic_sets`], for the [`TrafficSets::port`] of another process.
    pub fn replace_ignored_port(&self, old: Option<u32>, new: Option<u32>) {
        let mut dirty = self.dirty.lock();
        dirty.ignored.retain(|port| Some(*port) != old);
        dirty.ignored.extend(new);
    }

    /// Returns notifications of changes from now on.
    pub fn changed(&self) -> Changes {
        let mut receiver = self.changes.clone();
        receiver.mark_unchanged();
        Changes(receiver)
    }
}

impl Drop for Reconciler {
    fn drop(&mut self) {
        self.calls = None;
        self.wake_thread();
        if let Some(thread) = self.thread.take() {
            // A panic there was already reported to every caller as `Gone`.
            let _ = thread.join();
        }
    }
}

fn serve(
    mut reconciler: KernelReconciler<LinuxKernel>,
    mut calls: mpsc::Receiver<Call>,
    wake: &EventFd,
    dirty: &Mutex<Dirty>,
) {
    let mut applied = Arc::<Dataplane>::default();
    loop {
        let call = match calls.try_recv() {
            Ok(call) => Some(call),
            Err(TryRecvError::Empty) => None,
            Err(TryRecvError::Disconnected) => return,
        };
        let timeout = if call.is_some() { PollTimeout::ZERO } else { PollTimeout::NONE };
        for key in wait_for_packets(reconciler.kernel(), wake, timeout) {
            release_packets(&mut reconciler, &applied, &key);
        }
        let Some(call) = call else { continue };
        // The caller may be gone; the work was done nevertheless.
        match call {
            Call::Reconcile { desired, completeness, scope, answer } => {
                let changed = dirty.lock().take();
                let scope = if changed.is_some() { scope } else { Scope::Full };
                reconciler.notify(changed.unwrap_or_default());
                let report = reconciler.reconcile_shared(&desired, completeness, &scope);
                dirty
                    .lock()
                    .recognise(reconciler.kernel().ports(), reconciler.kernel().namespace_ids());
                applied = desired;
                drop(answer.send(report));
            }
            Call::Clear { answer } => drop(answer.send(reconciler.clear())),
            Call::Status { tunnel, answer } => {
                drop(answer.send(reconciler.kernel().tunnel_status(&tunnel)));
            }
        }
    }
}

/// Waits for a call or for queued packets, and returns the sandboxes that have packets.
fn wait_for_packets(kernel: &LinuxKernel, wake: &EventFd, timeout: PollTimeout) -> Vec<String> {
    let fds = kernel.queues().map(|(_, queue)| queue.as_fd()).chain([wake.as_fd()]);
    let mut fds: Vec<PollFd<'_>> = fds.map(|fd| PollFd::new(fd, PollFlags::POLLIN)).collect();
    // After a signal no descriptor is ready, and the caller waits again.
    let _ = poll(&mut fds, timeout);
    let _ = wake.read();
    let ready = kernel.queues().zip(fds).filter(|(_, fd)| fd.any() == Some(true));
    ready.map(|((key, _), _)| key.clone()).collect()
}

fn release_packets(reconciler: &mut KernelReconciler<LinuxKernel>, applied: &Dataplane, key: &str) {
    let Some(held) = reconciler.kernel().queue(key).and_then(Queue::take) else { return };
    let is_loaded = reconciler.load(applied, key, &held.destinations);
    if let Some(Err(error)) = reconciler.kernel().queue(key).map(|it| it.release(&held, is_loaded))
    {
        tracing::warn!(sandbox = key, %error, "failed to release queued packets");
    }
}
