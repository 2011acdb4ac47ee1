//! Computes past states again from the log, so that nobody has to keep them.

use std::io;

use openraft::{EntryPayload, RaftLogReader as _};

use crate::{Machine, Store, log::invalid};

impl<M: Machine, P> Store<M, P> {
    /// Returns the state after the proposal that follows the entry at `index`, whose result is `state`.
    /// There is none if that proposal is not applied yet, or no longer in the log.
    ///
    /// # Errors
    /// The log cannot be read.
    pub async fn state_after(&self, index: u64, state: &M) -> io::Result<Option<M>> {
        let Some(mut log) = self.node.log.load().as_deref().cloned() else {
            return Ok(None);
        };
        let applied = *self.node.view.applied.borrow();
        for next in index + 1..=applied {
            let Some(entry) = log.try_get_log_entries(next..=next).await?.pop() else { break };
            if let EntryPayload::Normal(command) = entry.payload {
                let proposal = self.node.view.decode("a command", &command.0).map_err(invalid)?;
                let mut state = state.clone();
                (self.node.view.migrations.apply)(&mut state, next, &proposal);
                return Ok(Some(state));
            }
        }
        Ok(None)
    }
}
