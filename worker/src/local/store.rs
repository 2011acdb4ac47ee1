//! The store of this node's own state. A change is decided on the newest state, written to
//! the log, synced, and only then published and acknowledged.
//!
//! Concurrent changes are decided one after the other and share one sync.

use std::{path::Path, sync::Arc, time::SystemTime};

use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};
use weft_model::{
    Command, Rejected, State, Time,
    command::{Applied, Named, Proposal},
};

use super::log::{Log, LogError};

#[derive(Clone, Debug, thiserror::Error)]
pub enum ProposeError {
    /// The state does not allow the change.
    #[error(transparent)]
    Rejected(#[from] Rejected),
    /// The disk failed. The change may or may not exist after a restart.
    #[error("failed to save this node's state")]
    Log(#[source] Arc<LogError>),
    #[error("the daemon is shutting down")]
    Ending,
}

#[derive(Clone, Debug)]
pub struct Done {
    /// Created or changed object.
    pub applied: Applied,
    /// State right after the write of the change. A later one may no longer have its object.
    pub state: Arc<State>,
}

type Answer = Result<Done, ProposeError>;
type Choice = Box<dyn FnOnce(&State) -> Result<Vec<Command>, Rejected> + Send>;

struct Waiting {
    request: Option<Named>,
    choose: Choice,
    tell: oneshot::Sender<Answer>,
}

/// The store. Clones share it.
#[derive(Clone)]
pub struct LocalStore {
    inner: Arc<Inner>,
}

struct Inner {
    state: watch::Sender<Arc<State>>,
    waiting: Mutex<Vec<Waiting>>,
    log: Mutex<Log>,
}

impl LocalStore {
    /// Opens the state in `directory`, which is empty at first.
    pub fn open(directory: &Path) -> Result<Self, LogError> {
        let (log, state) = Log::open(directory)?;
        let state = watch::Sender::new(Arc::new(state));
        let inner = Inner { state, waiting: Mutex::default(), log: Mutex::new(log) };
        Ok(Self { inner: Arc::new(inner) })
    }

    /// Returns the newest state, which is on disk.
    pub fn state(&self) -> Arc<State> {
        Arc::clone(&self.inner.state.borrow())
    }

    pub fn watch(&self) -> watch::Receiver<Arc<State>> {
        self.inner.state.subscribe()
    }

    /// Makes a change: `choose` decides on the newest state, and either all of its commands are
    /// applied or none. A named request that was made before returns its first result. Cancelling
    /// the call does not cancel the change.
    pub async fn propose(
        &self,
        request: Option<Named>,
        choose: impl FnOnce(&State) -> Result<Vec<Command>, Rejected> + Send + 'static,
    ) -> Result<Done, ProposeError> {
        let (tell, told) = oneshot::channel();
        self.inner.waiting.lock().push(Waiting { request, choose: Box::new(choose), tell });
        let inner = Arc::clone(&self.inner);
        weft_proto::task::spawn_blocking(move || inner.write());
        told.await.map_err(|_| ProposeError::Ending)?
    }

    /// Applies one command.
    pub async fn command(&self, command: Command) -> Result<Done, ProposeError> {
        self.propose(None, |_| Ok(vec![command])).await
    }

    /// Like [`Self::propose`], but blocks the calling thread. For use before the store is shared.
    pub fn change_now(
        &self,
        choose: impl FnOnce(&State) -> Result<Vec<Command>, Rejected> + Send + 'static,
    ) -> Result<Applied, ProposeError> {
        let (tell, mut told) = oneshot::channel();
        self.inner.waiting.lock().push(Waiting { request: None, choose: Box::new(choose), tell });
        self.inner.write();
        let done = told.try_recv().map_err(|_| ProposeError::Ending)??;
        Ok(done.applied)
    }
}

impl Inner {
    /// Writes all queued changes. If another caller is writing, the changes are either part of its
    /// write or written here.
    fn write(&self) {
        // A choice that panics loses only its own change; the log and the queue stay consistent.
        let mut log = self.log.lock();
        let waiting = std::mem::take(&mut *self.waiting.lock());
        if waiting.is_empty() {
            return;
        }
        let mut state = State::clone(&self.state.borrow());
        let (mut entries, mut answers) = (Vec::new(), Vec::new());
        for Waiting { request, choose, tell } in waiting {
            let answer = decide(&mut state, request, choose).map(|(applied, entry)| {
                entries.extend(entry);
                applied
            });
            answers.push((tell, answer));
        }
        let failed = match entries.is_empty() {
            true => None,
            false => log.append(&entries).err().map(Arc::new),
        };
        if let Some(error) = &failed {
            tracing::error!(%error, "failed to save this node's state");
        } else if !entries.is_empty() {
            // In one step, so that whoever reacts to an event finds the new state, and publishes later.
            self.state.send_modify(|shown| {
                crate::events::node_changed(shown, &state);
                *shown = Arc::new(state.clone());
            });
        }
        let saved = Arc::clone(&self.state.borrow());
        for (tell, answer) in answers {
            // An answer based on unsaved state may be wrong, too.
            let answer = match &failed {
                Some(error) => Err(ProposeError::Log(Arc::clone(error))),
                None => answer
                    .map(|applied| Done { applied, state: Arc::clone(&saved) })
                    .map_err(ProposeError::Rejected),
            };
            // Fails if the caller was cancelled.
            let _ = tell.send(answer);
        }
        if failed.is_none()
            && log.has_grown()
            && let Err(error) = log.rewrite(&state)
        {
            tracing::warn!(%error, "failed to compact the log, which keeps growing");
        }
    }
}

/// Applies a choice to `state` and returns its result and the log entry to write.
fn decide(
    state: &mut State,
    request: Option<Named>,
    choose: Choice,
) -> Result<(Applied, Option<Proposal>), Rejected> {
    if let Some(outcome) = request.as_ref().and_then(|named| state.repeated(named)) {
        return Ok((outcome.into_result()?, None));
    }
    let commands = choose(state)?;
    if commands.is_empty() {
        return Ok((Applied::default(), None));
    }
    let entry = Proposal { request, now: time(SystemTime::now()), commands, note: None };
    let (next, applied) = state.attempt(&entry)?;
    *state = next;
    Ok((applied, Some(entry)))
}

/// Converts a time of the node's clock. The state never lets time go backwards.
pub(crate) fn time(at: SystemTime) -> Time {
    Time::default() + at.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default()
}
