//! New networks that need plugins. The plugins are called before the decision and outside of its
//! lock, so that a slow one delays nothing else.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use tonic::Status;
use weft_manager_controller::choose;
use weft_model::{Command, NetworkId, State, Subnet, object::Allocation, spec::NetworkSpec};
use weft_proto::convert::{details::reason_of, reason::Reason, status::is_outcome_unknown};

use crate::{api::plan::applied, manager::Manager};

/// Maximum number of attempts if other networks take the subnets while a plugin is called.
const ATTEMPTS: usize = 8;
/// Maximum time to wait until plugins have taken back the resources of removed networks.
const RELEASE_WAIT: Duration = Duration::from_secs(3);

/// The allocations of one request, by the name of the network.
#[derive(Default)]
pub(in crate::api) struct Allocated {
    networks: BTreeMap<String, (NetworkId, Vec<Subnet>, Arc<Allocation>)>,
    /// Whether the decision is only for a draft, and needs no plugin.
    is_trial: bool,
}

impl Allocated {
    pub(in crate::api) fn trial() -> Self {
        Self { is_trial: true, ..Self::default() }
    }

    /// Returns the command that creates a network with plugins. `own` returns the ID and subnets
    /// that it has in a trial.
    pub(super) fn command(
        &self,
        spec: &NetworkSpec,
        vni: Option<u32>,
        own: impl FnOnce() -> Result<(NetworkId, Vec<Subnet>), Status>,
    ) -> Result<Command, Status> {
        let (id, subnets, allocation) = match self.networks.get(&spec.name) {
            Some(allocated) => allocated.clone(),
            None if self.is_trial => own().map(|(id, subnets)| (id, subnets, Arc::default()))?,
            None => return Err(Status::aborted("the network was removed meanwhile; try again")),
        };
        Ok(Command::CreatePluginNetwork { id, spec: spec.clone(), vni, subnets, allocation })
    }

    /// Allocates those of `specs` that are new and need it. The others take part in the draft, so
    /// that each network gets the subnet that the decision will leave for it.
    async fn add(&mut self, manager: &Manager, specs: &[NetworkSpec]) -> Result<(), Status> {
        let mut draft = State::clone(&*manager.current().await?);
        for spec in specs {
            if draft.network_named(&spec.name).is_ok_and(|it| it.spec.name == spec.name) {
                continue;
            }
            let mut command =
                manager.core.with_ids(|ids| super::create(&draft, spec, ids, &Self::trial()))?;
            let mut next = applied(&draft, command.clone())?;
            if let Command::CreatePluginNetwork { id, subnets, allocation, .. } = &mut command {
                let (plugins, used) = (manager.core.plugins()?, choose::in_use(&draft, &[]));
                let made = plugins.allocate(*id, spec, subnets.clone(), &used).await;
                let made = made.map_err(|error| manager.core.plugin_failed(&error))?;
                (*subnets, *allocation) = (made.0, Arc::new(made.1));
                let made = (*id, subnets.clone(), Arc::clone(allocation));
                self.networks.insert(spec.name.clone(), made);
                next = applied(&draft, command.clone())?;
            }
            draft = next;
        }
        Ok(())
    }

    /// Undoes the allocations that have not become networks.
    async fn undo_unused(&self, manager: &Manager) {
        let (state, Ok(plugins)) = (manager.view(), manager.core.plugins()) else { return };
        for (id, _, allocation) in self.networks.values() {
            if state.network(*id).is_none() {
                plugins.undo(&allocation.releases(*id)).await;
            }
        }
    }
}

/// Allocates the networks of `specs` at their plugins, and lets `decide` create them.
pub(in crate::api) async fn with_allocations<T, F>(
    manager: &Manager,
    specs: Vec<NetworkSpec>,
    decide: impl Fn(Arc<Allocated>) -> F + Send + Sync + 'static,
) -> Result<T, Status>
where
    T: Send + 'static,
    F: Future<Output = Result<T, Status>> + Send + 'static,
{
    if !specs.iter().any(NetworkSpec::needs_allocation) {
        return decide(Arc::default()).await;
    }
    let (own, (tell, told)) = (manager.clone(), tokio::sync::oneshot::channel());
    // A caller that gives up must not interrupt the work between allocation and decision.
    manager.spawn(async move {
        let _ = tell.send(allocate_and_decide(&own, &specs, decide).await);
    });
    told.await.map_err(|_| Status::unavailable("the manager is shutting down"))?
}

async fn allocate_and_decide<T, F: Future<Output = Result<T, Status>>>(
    manager: &Manager,
    specs: &[NetworkSpec],
    decide: impl Fn(Arc<Allocated>) -> F,
) -> Result<T, Status> {
    // A removed network may have had the same pool.
    let plugins = specs.iter().flat_map(|spec| spec.plugin.iter().chain(&spec.ipam_driver));
    let plugins: Vec<String> = plugins.cloned().collect();
    wait_released(manager, |plugin, _| plugins.iter().any(|it| it == plugin)).await;
    let mut attempt = 1;
    loop {
        let mut allocated = Allocated::default();
        if let Err(status) = allocated.add(manager, specs).await {
            allocated.undo_unused(manager).await;
            return Err(status);
        }
        let allocated = Arc::new(allocated);
        let result = decide(Arc::clone(&allocated)).await;
        if !result.as_ref().is_err_and(is_outcome_unknown) {
            allocated.undo_unused(manager).await;
        }
        let overlaps = |status: &Status| reason_of(status) == Some(Reason::SubnetOverlaps);
        if attempt == ATTEMPTS || !result.as_ref().is_err_and(overlaps) {
            return result;
        }
        attempt += 1;
    }
}

/// Waits a short time until plugins have taken back the resources that `concerns` selects by plugin
/// and network.
pub(super) async fn wait_released(manager: &Manager, concerns: impl Fn(&str, NetworkId) -> bool) {
    let mut changes = manager.core.store.watch();
    let deadline = tokio::time::Instant::now() + RELEASE_WAIT;
    loop {
        changes.mark_unchanged();
        let is_pending = manager.view().releases().any(|it| concerns(&it.plugin, it.network));
        if !is_pending
            || !matches!(tokio::time::timeout_at(deadline, changes.changed()).await, Ok(Ok(())))
        {
            return;
        }
    }
}
