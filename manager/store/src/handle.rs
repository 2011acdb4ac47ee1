//! The handle to a store.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::watch;

use crate::node::RaftNode;
use crate::{
    Backend, Boot, FatalError, Incarnation, Leadership, Machine, Member, MemberError, OpenError,
    Proposals, ProposeError, ReadError, RecoverError, Refusal, Status, StoreConfig, Transport,
};

/// A replicated store. All clones share it; it stops when the last one is dropped, and cleanly with
/// [`Store::shutdown`].
pub struct Store<M: Machine = weft_model::State> {
    node: Arc<RaftNode<M>>,
}

impl<M: Machine> Clone for Store<M> {
    fn clone(&self) -> Self {
        Store { node: self.node.clone() }
    }
}

impl<M: Machine> fmt::Debug for Store<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Store").field("boot", &self.node.boot()).finish_non_exhaustive()
    }
}

impl<M: Machine> Store<M> {
    /// Opens the store in `config.dir`, or creates it. A new store belongs to no cluster: the first
    /// one is [`Store::initialize`]d, the others are added by the leader.
    ///
    /// # Errors
    /// [`OpenError`] if the directory is in use, belongs to another cluster or manager, or has
    /// damaged data.
    pub async fn open<T: Transport>(config: StoreConfig, transport: T) -> Result<Self, OpenError> {
        let backend = Backend::Disk(config.dir.clone());
        Self::open_with(config, backend, transport).await
    }

    /// Opens the store on another backend.
    pub async fn open_with<T: Transport>(
        config: StoreConfig,
        backend: Backend,
        transport: T,
    ) -> Result<Self, OpenError> {
        Ok(Store { node: Arc::new(RaftNode::open(config, backend, transport).await?) })
    }

    /// Makes a closed store the only member of a new cluster, after the majority of the old one is
    /// lost for good. Everything in its log counts as committed, even entries that never were;
    /// entries that only the lost managers had are gone. `config.cluster_id` must differ from the
    /// old cluster's ID, so that managers of the old cluster are refused if they come back. An
    /// interrupted recovery can be repeated.
    pub async fn recover(
        config: StoreConfig,
        backend: Backend,
        address: impl Into<String>,
    ) -> Result<(), RecoverError> {
        crate::recover::recover(config, backend, address.into()).await
    }

    /// Creates a store from `state`, the state after the entry at `revision`, as the only member of
    /// `group`. The directory must be empty. `incarnation` is the one that the state has for this
    /// store.
    pub async fn restore(
        config: StoreConfig,
        backend: Backend,
        (address, incarnation): (String, Incarnation),
        group: String,
        (revision, state): (u64, M),
    ) -> Result<(), RecoverError> {
        crate::recover::restore(config, backend, (address, incarnation), group, (revision, state))
            .await
    }

    /// Returns the group that a recovery of the closed store in `backend` creates.
    pub fn next_group(
        config: &StoreConfig,
        backend: &Backend,
        now: u64,
    ) -> Result<String, RecoverError> {
        crate::recover::next_group(config, backend, now)
    }

    /// Returns the ID of the managers' group; each recovery creates a new one.
    pub fn group(&self) -> String {
        self.node.group()
    }

    /// Excludes this store from the cluster if `group` was created by a later recovery.
    pub fn superseded_by(&self, group: &str) {
        self.node.superseded_by(group);
    }

    /// Makes this store the first and only member of a new cluster; others reach it at `address`.
    ///
    /// # Errors
    /// [`MemberError::AlreadyInitialized`] if it already belongs to a cluster.
    pub async fn initialize(&self, address: impl Into<String>) -> Result<(), MemberError> {
        self.node.initialize(address.into()).await
    }

    /// Returns the state as last applied here. Never waits; the state may be behind the leader's.
    pub fn view(&self) -> Arc<M> {
        self.node.view()
    }

    /// Returns the states after each entry applied since the last call, for a single reader. The
    /// oldest are dropped if it is not called for a long time.
    pub fn take_applied_states(&self) -> Vec<Arc<M>> {
        self.node.take_applied_states()
    }

    /// Watches the index of the last applied entry. Once it changes, `view` has the new state.
    pub fn watch(&self) -> watch::Receiver<u64> {
        self.node.applied()
    }

    /// Like [`Self::watch`], but ignores entries that [only change workloads](Machine::is_workload).
    pub fn watch_cluster(&self) -> watch::Receiver<()> {
        self.node.applied_cluster_changes()
    }

    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.node.leadership()
    }

    /// Writes a command through the majority; returns its index and outcome. By then the view of
    /// this manager includes it.
    ///
    /// # Errors
    /// [`ProposeError`]; its variants document whether the command may still take effect.
    pub async fn propose(&self, proposal: M::Proposal) -> Result<(u64, M::Outcome), ProposeError> {
        self.node.propose(&proposal).await
    }

    /// Returns the number of commands proposed here, and of those that failed.
    pub fn proposals(&self) -> Proposals {
        self.node.proposals()
    }

    /// Waits until `view` has everything committed before this call, which requires a majority to
    /// confirm the leader. Returns the index up to which the view is current.
    ///
    /// # Errors
    /// [`ReadError`]; the view may be outdated then.
    pub async fn read_barrier(&self) -> Result<u64, ReadError> {
        self.node.read_barrier().await
    }

    /// Handles a message from another manager. `from` is the number that its connection has
    /// authenticated. The returned bytes must be sent back as the answer, whatever they are.
    pub async fn handle(&self, from: u64, request: Bytes) -> Bytes {
        self.node.handle(from, request).await
    }

    /// Adds a manager without a vote, which starts replicating the log to it. Repeating it is not
    /// an error. Leader only.
    pub async fn add_learner(&self, member: Member) -> Result<(), MemberError> {
        self.node.add_learner(member).await
    }

    /// Gives a learner a vote once it has caught up. Leader only.
    pub async fn promote(&self, number: u64) -> Result<(), MemberError> {
        self.node.promote(number).await
    }

    /// Completes an interrupted change of the voters. Leader only.
    pub async fn settle(&self) -> Result<(), MemberError> {
        self.node.settle().await
    }

    /// Removes the vote of a manager, which stays as a learner. Leader only.
    pub async fn demote(&self, number: u64) -> Result<(), MemberError> {
        self.node.demote(number).await
    }

    /// Removes a manager. Its number must never be reused. Leader only; a leader that removes
    /// itself hands over its leadership.
    pub async fn remove(&self, number: u64) -> Result<(), MemberError> {
        self.node.remove(number).await
    }

    /// Changes the address of a member. Leader only.
    pub async fn set_address(&self, number: u64, address: String) -> Result<(), MemberError> {
        self.node.set_address(number, address).await
    }

    /// Transfers leadership to `to`, or to the most up-to-date voter, and waits until another
    /// manager leads. Leader only.
    ///
    /// # Errors
    /// [`MemberError`]; this manager may still be the leader then.
    pub async fn transfer_leadership(&self, to: Option<u64>) -> Result<(), MemberError> {
        self.node.transfer_leadership(to).await
    }

    /// Returns the voters, according to the last membership in this manager's log.
    pub fn voters(&self) -> Vec<Member> {
        self.node.voters()
    }

    pub fn learners(&self) -> Vec<Member> {
        self.node.learners()
    }

    /// Returns the current start of this store; a leader needs its incarnation to add it.
    pub fn boot(&self) -> Boot {
        self.node.boot()
    }

    /// Waits until the Raft engine has failed. It cannot recover by itself; the process must be
    /// restarted. A clean shutdown does not count.
    pub async fn fatal(&self) -> FatalError {
        self.node.fatal().await
    }

    /// Watches whether this store is excluded from the cluster, because it was wiped, rolled back
    /// or copied. It stays readable and refuses everything else.
    pub fn condemned(&self) -> watch::Receiver<Option<Refusal>> {
        self.node.condemned()
    }

    /// Returns the free and the reserved bytes while the store's disk is nearly full: proposals are
    /// refused then, and another manager takes over as leader if it has room.
    pub fn no_room(&self) -> Option<(u64, u64)> {
        self.node.no_room()
    }

    pub fn status(&self) -> Status {
        self.node.status()
    }

    /// Starts a snapshot in the background, regardless of the limits.
    pub async fn snapshot_now(&self) -> Result<(), FatalError> {
        self.node.snapshot_now().await
    }

    /// Rewrites everything on disk with the current key of [`StoreConfig::cipher`]. The log is
    /// locked meanwhile.
    ///
    /// # Errors
    /// A write failed. The existing data can still be read with the same keys.
    pub async fn encrypt(&self) -> std::io::Result<()> {
        self.node.encrypt().await
    }

    /// Stops the store and waits until its files are closed.
    pub async fn shutdown(&self) {
        self.node.shutdown().await;
    }
}
