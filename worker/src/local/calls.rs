//! Operations on containers, called by users.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use tokio::sync::{oneshot, watch};
use weft_model::{
    Command, Container, ContainerId, Rejected, State,
    command::{Force, Named},
    object::Wanted,
};
use weft_worker_runtime::{AttachConfig, AttachSession, Error};

use super::live::{Activity, Attaching, ContainerHandle, Live, RunOutcome, StopOptions};
use super::{
    LocalEngine, ProposeError, choose, error::CallError, make::runtime_id, networks,
    owners::removal, store::Done,
};

/// A client that is attached to a container, or will be at its next start.
pub struct Attachment {
    told: oneshot::Receiver<Result<(AttachSession, u64), Error>>,
    /// Outlives the container, which may be removed before its output is read.
    live: watch::Receiver<Live>,
}

impl Attachment {
    /// Returns the session and the number of its run as soon as the container is created, or `None`
    /// if it is not started.
    pub async fn session(&mut self) -> Option<Result<(AttachSession, u64), Error>> {
        (&mut self.told).await.ok()
    }

    /// Waits for the end of that run. Returns `None` if the container is gone without one.
    pub async fn ended(mut self, run: u64) -> Option<RunOutcome> {
        let ended =
            self.live.wait_for(|live| live.ended.as_ref().is_some_and(|end| end.run >= run));
        ended.await.ok().and_then(|live| live.ended.clone())
    }
}

impl LocalEngine {
    /// Finds a container by name or ID.
    pub fn find(&self, text: &str) -> Result<Arc<Container>, Rejected> {
        self.state().container_named(text).cloned()
    }

    /// Starts a container and returns when its command runs. Does nothing if it runs already.
    pub async fn start(&self, request: Option<Named>, id: ContainerId) -> Result<(), CallError> {
        let handle = self.table.handle(id);
        if matches!(handle.live.borrow().phase, Activity::Up { .. })
            && self.state().container(id).is_some_and(|c| c.wanted == Wanted::Running)
        {
            return Ok(());
        }
        self.start_anew(request, id, &handle).await
    }

    /// Requests a start and waits until it was handled.
    async fn start_anew(
        &self,
        request: Option<Named>,
        id: ContainerId,
        handle: &ContainerHandle,
    ) -> Result<(), CallError> {
        let start = self.propose_start(request, id).await?;
        let mut live = handle.live.subscribe();
        // This function holds the handle, so the sender is alive.
        let Ok(live) = live.wait_for(|live| live.start >= start || live.gone).await else {
            return Ok(());
        };
        match &live.failed {
            Some(failure) if failure.start == start => Err(CallError::Start(failure.clone())),
            // Removed before the start was handled.
            _ if live.start < start => Err(not_found("container", &id.short()).into()),
            Some(_) | None => Ok(()),
        }
    }

    /// Requests a new start of a container and returns its number.
    pub(super) async fn propose_start(
        &self,
        request: Option<Named>,
        id: ContainerId,
    ) -> Result<u64, CallError> {
        let defaults = Arc::clone(&self.defaults);
        let v6 = networks::host_has_v6();
        let cursor = Some(self.port_cursor.load(Ordering::Relaxed)).filter(|port| *port > 0);
        let done = self.store.propose(request, move |state| {
            let container = known(state, id)?;
            let is_taken = &crate::host::ports::is_taken;
            let choice = choose::Ports { state, defaults: &defaults, v6, cursor, is_taken };
            let ports = choice.choose(container)?;
            Ok(vec![Command::SetContainer { id, wanted: Wanted::Running, ports, force: Force::No }])
        });
        let Done { state, .. } = done.await?;
        let container = known(&state, id)?;
        if let Some(last) = container.ports.last() {
            self.port_cursor.store(last.host_port, Ordering::Relaxed);
        }
        Ok(container.starts)
    }

    /// Stops and starts a container.
    pub async fn restart(
        &self,
        request: Option<Named>,
        id: ContainerId,
        grace: Option<Duration>,
    ) -> Result<(), CallError> {
        let handle = self.table.handle(id);
        handle.set_stop_options(StopOptions { grace, ..StopOptions::default() });
        self.start_anew(request, id, &handle).await
    }

    /// Stops a container and returns when it has ended, at once if it had before.
    pub async fn stop(&self, id: ContainerId, options: StopOptions) -> Result<(), CallError> {
        let handle = self.table.handle(id);
        handle.set_stop_options(options);
        let stop = Command::SetContainer {
            id,
            wanted: Wanted::Stopped,
            ports: Vec::new(),
            force: Force::No,
        };
        let done = self.store.propose(None, move |state| {
            let running = known(state, id)?.wanted == Wanted::Running;
            Ok(if running { vec![stop] } else { Vec::new() })
        });
        done.await?;
        let mut live = handle.live.subscribe();
        // This function holds the handle, so the sender is alive.
        let _ =
            live.wait_for(|live| matches!(live.phase, Activity::Down | Activity::Removing)).await;
        Ok(())
    }

    /// Sends a signal. SIGKILL also prevents a restart, whatever the restart policy.
    pub async fn kill(&self, id: ContainerId, signal: i32) -> Result<(), CallError> {
        let container = known(&self.state(), id)?.clone();
        let ends_restarts = signal == libc::SIGKILL && container.wanted == Wanted::Running;
        if !matches!(self.live(id).phase, Activity::Up { .. }) && !ends_restarts {
            return Err(CallError::Runtime(Error::NotRunning { id: runtime_id(id) }));
        }
        if signal == libc::SIGKILL {
            return self.stop(id, StopOptions { kill: true, ..StopOptions::default() }).await;
        }
        if Some(signal) == container.spec.container.stop_signal.or(Some(libc::SIGTERM)) {
            // The stop signal was requested, so no restart follows.
            self.table
                .handle(id)
                .set_stop_options(StopOptions { last: true, ..StopOptions::default() });
        }
        Ok(self.context.runtime.kill(&runtime_id(id), signal).await?)
    }

    /// Removes a container and returns when nothing of it is left, or when that keeps failing.
    pub async fn remove(
        &self,
        request: Option<Named>,
        id: ContainerId,
        force: Force,
    ) -> Result<(), CallError> {
        let mut live = self.table.handle(id).live.subscribe();
        let earlier = live.borrow().not_removed.0;
        self.store.propose(request, move |_| Ok(vec![removal(id, force)])).await?;
        let mut state = self.store.watch();
        tokio::select! {
            // `self` keeps the store alive.
            _ = state.wait_for(|state| state.container(id).is_none()) => Ok(()),
            Ok(live) = live.wait_for(|live| live.not_removed.0 > earlier) => {
                Err(CallError::NotRemoved(live.not_removed.1.clone()))
            }
        }
    }

    /// Removes all stopped containers and returns their IDs.
    pub async fn prune(&self) -> Result<Vec<ContainerId>, CallError> {
        let state = self.state();
        let mut removed = Vec::new();
        for container in state.containers().filter(|c| c.wanted == Wanted::Stopped) {
            match self.remove(None, container.id, Force::No).await {
                Ok(()) => removed.push(container.id),
                // Started meanwhile, or its namespace is in use.
                Err(CallError::Propose(ProposeError::Rejected(_))) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(removed)
    }

    /// Waits until a container has ended and no restart is due. Returns its exit code and error.
    pub async fn wait(&self, id: ContainerId) -> Result<(i32, String), CallError> {
        let handle = self.table.handle(id);
        let known = known(&self.state(), id)?.clone();
        let mut live = handle.live.subscribe();
        let over = |live: &Live| matches!(live.phase, Activity::Down | Activity::Removing);
        let at_once = over(&live.borrow()) && known.wanted != Wanted::Running;
        if !at_once {
            // This function holds the handle, so the sender is alive.
            let ended =
                |live: &Live| over(live) && live.ended.as_ref().is_some_and(|e| e.run == live.run);
            let _ = live.wait_for(ended).await;
        }
        if let Some(RunOutcome { exit_code, error, .. }) = live.borrow().ended.clone() {
            return Ok((exit_code, error));
        }
        let last = self.state().container(id).and_then(|c| c.last.clone()).or(known.last.clone());
        Ok(last.map_or((0, String::new()), |last| (last.exit_code, last.error)))
    }

    /// Attaches to a container: at once if it runs, otherwise at its next start.
    pub async fn attach(
        &self,
        id: ContainerId,
        config: AttachConfig,
    ) -> Result<Attachment, CallError> {
        let handle = self.table.handle(id);
        // Subscribes before the container and its handle can be removed.
        let live = handle.live.subscribe();
        let (tell, told) = oneshot::channel();
        let (phase, run) = {
            let live = handle.live.borrow();
            (live.phase, live.run)
        };
        if matches!(phase, Activity::Up { .. }) {
            let session = self.context.runtime.attach(&runtime_id(id), config).await;
            let _ = tell.send(session.map(|session| (session, run)));
        } else {
            handle.attach(Attaching { config, tell });
        }
        if let Err(gone) = known(&self.state(), id) {
            // The container was removed meanwhile, so this handle has no driver.
            self.table.forget(id);
            return Err(gone.into());
        }
        Ok(Attachment { told, live })
    }
}

pub(super) fn known(state: &State, id: ContainerId) -> Result<&Arc<Container>, Rejected> {
    state.container(id).ok_or_else(|| not_found("container", &id.short()))
}

pub(super) fn not_found(kind: &str, name: &str) -> Rejected {
    Rejected::NotFound { kind: kind.to_owned(), name: name.to_owned() }
}
