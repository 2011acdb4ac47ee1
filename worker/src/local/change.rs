//! Changes to the spec of an existing container.

use weft_model::{
    Command, Container, ContainerId, Rejected,
    object::Wanted,
    spec::{Field, Invalid, RunSpec},
};
use weft_proto::v1;
use weft_worker_runtime::ContainerConfig;

use super::{CallError, LocalEngine, calls::known, leases::on_cluster, make::runtime_id};

impl LocalEngine {
    /// Renames a container, also in DNS.
    pub async fn rename(&self, id: ContainerId, name: String) -> Result<(), CallError> {
        let _changing = self.changing.lock().await;
        let done = self.store.propose(None, move |state| {
            check_rename(known(state, id)?)?;
            Ok(vec![Command::RenameContainer { id, name }])
        });
        let state = done.await?.state;
        let container = known(&state, id)?;
        self.update_runtime(id, &container.spec).await?;
        // The managers learn a name with the attachment.
        for endpoint in on_cluster(container) {
            let spec = endpoint.spec.clone();
            let wire = v1::EndpointSpec {
                network: spec.network.to_string(),
                aliases: spec.aliases.clone(),
                addresses: spec.addresses.iter().map(ToString::to_string).collect(),
                ..Default::default()
            };
            self.disconnect(None, id, spec.network).await?;
            self.connect(None, id, wire, |_, _| Ok(spec)).await?;
        }
        self.wait_reconciled(state.revision()).await;
        Ok(())
    }

    /// Changes limits and the restart policy.
    ///
    /// # Errors
    /// If the result is invalid, or the kernel refuses it. Nothing is changed then.
    pub async fn update(
        &self,
        id: ContainerId,
        request: v1::UpdateContainerRequest,
    ) -> Result<(), CallError> {
        let _changing = self.changing.lock().await;
        let old = known(&self.state(), id)?.spec.clone();
        let new = updated(RunSpec::clone(&old), request).map_err(Rejected::from)?;
        self.update_runtime(id, &new).await?;
        let (limits, cgroup) = (new.container.limits, new.container.cgroup);
        let update = Command::UpdateContainer { id, limits, cgroup, restart: new.restart };
        let saved = self.store.command(update).await;
        if saved.is_err() {
            self.update_runtime(id, &old).await?;
        }
        Ok(saved.map(drop)?)
    }

    async fn update_runtime(&self, id: ContainerId, spec: &RunSpec) -> Result<(), CallError> {
        if let Some(runtime) = self.context.runtime.embedded() {
            runtime.update(&runtime_id(id), &spec.name, &spec.container).await?;
        }
        Ok(())
    }

    /// Returns as much of a container's configuration as is needed to mount its files.
    pub(crate) fn files_of(&self, container: &Container) -> Result<ContainerConfig, CallError> {
        let spec = &container.spec.container;
        Ok(ContainerConfig::of_spec(
            runtime_id(container.id),
            spec,
            self.context.images.image_of(spec)?,
        ))
    }
}

fn check_rename(container: &Container) -> Result<(), Rejected> {
    if container.wanted != Wanted::Running || on_cluster(container).next().is_none() {
        return Ok(());
    }
    let name = &container.spec.name;
    Err(Rejected::Forbidden {
        what: format!("container {name} cannot be renamed"),
        why: "it is running on a network of the cluster".to_owned(),
        hint: format!("weft stop {name}, or weft network disconnect NETWORK {name}"),
    })
}

fn updated(mut spec: RunSpec, request: v1::UpdateContainerRequest) -> Result<RunSpec, Invalid> {
    let (limits, cgroup) = (&mut spec.container.limits, &mut spec.container.cgroup);
    if request.unlimited_pids {
        limits.pids = 0;
    }
    if request.unlimited_cpu {
        (limits.nano_cpus, cgroup.cpu_quota, cgroup.cpu_period) = (0, 0, 0);
    }
    let given = request.limits.unwrap_or_default();
    set(&mut limits.memory, given.memory_bytes);
    set(&mut limits.nano_cpus, given.nano_cpus);
    set(&mut limits.pids, given.pids);
    let given = request.cgroup.unwrap_or_default();
    set(&mut cgroup.cpu_shares, given.cpu_shares);
    set(&mut cgroup.cpu_quota, given.cpu_quota);
    set(&mut cgroup.cpu_period, given.cpu_period);
    set(&mut cgroup.cpuset_cpus, given.cpuset_cpus);
    set(&mut cgroup.memory_swap, given.memory_swap);
    set(&mut cgroup.memory_reservation, given.memory_reservation);
    if !request.restart.is_empty() {
        spec.restart = request
            .restart
            .parse()
            .map_err(|error| Invalid::new(Field::Restart, &request.restart, format!("{error}")))?;
    }
    spec.check()?;
    Ok(spec)
}

fn set<T: Default + PartialEq>(field: &mut T, given: T) {
    if given != T::default() {
        *field = given;
    }
}
