//! The part of the store that the dispatcher and the leader's tasks use, so that tests and
//! simulations can run them on a plain state.

use std::{future::Future, sync::Arc};

use tokio::sync::watch;
use weft_model::{Outcome, State};

use crate::{
    admit::{Admitted, Store},
    store::ProposeError,
};

/// A state that changes are written to.
pub trait StateStore: Clone + Send + Sync + 'static {
    /// Returns the state as last applied.
    fn view(&self) -> Arc<State>;

    /// Watches the revision; once it changes, `view` has the new state.
    fn watch(&self) -> watch::Receiver<u64>;

    /// Writes a change; returns its revision and outcome.
    fn propose(
        &self,
        proposal: Admitted,
    ) -> impl Future<Output = Result<(u64, Outcome), ProposeError>> + Send;
}

impl StateStore for Store {
    fn view(&self) -> Arc<State> {
        Self::view(self)
    }

    fn watch(&self) -> watch::Receiver<u64> {
        Self::watch(self)
    }

    async fn propose(&self, proposal: Admitted) -> Result<(u64, Outcome), ProposeError> {
        Self::propose(self, proposal).await
    }
}
