//! Containers of this node: their names, networks and ports.
//!
//! Only the state of a single node has containers; the cluster's state has services and tasks.

use std::sync::Arc;

use super::{State, not_found};
use crate::{
    command::{Applied, Force, NewEndpoint},
    id::{AttachmentId, ContainerId, NetworkId},
    object::{BoundPorts, Container, LastRun, Meta, PortBinding, Wanted},
    rejected::Rejected,
    spec::{EndpointSpec, NetworkMode, RunSpec},
};

impl State {
    /// Returns all containers of the node, ordered by ID.
    pub fn containers(&self) -> impl Iterator<Item = &Arc<Container>> {
        self.containers.values()
    }

    pub fn container(&self, id: ContainerId) -> Option<&Arc<Container>> {
        self.containers.get(&id)
    }

    /// Returns the published ports of all containers but one, with the names of their containers.
    pub fn ports_beside(&self, id: ContainerId) -> BoundPorts<&str> {
        let mut bound = BoundPorts::default();
        for other in self.containers().filter(|other| other.id != id) {
            other.ports.iter().for_each(|port| bound.insert(port, other.spec.name.as_str()));
        }
        bound
    }

    /// Returns the containers that share the network namespace of this one.
    pub fn joiners(&self, id: ContainerId) -> impl Iterator<Item = &Arc<Container>> {
        self.containers().filter(move |container| {
            container.wanted != Wanted::Removed
                && container.spec.network == NetworkMode::Container(id)
        })
    }
}

impl State {
    pub(super) fn create_container(
        &mut self,
        id: ContainerId,
        spec: &Arc<RunSpec>,
        endpoints: &[NewEndpoint],
    ) -> Result<Applied, Rejected> {
        self.check_no_cluster(&spec.name)?;
        self.check_container_name(id, &spec.name)?;
        if let NetworkMode::Container(owner) = spec.network {
            self.container_to_keep(owner)?;
        }
        if endpoints.len() != spec.endpoints.len() {
            return Err(Rejected::Forbidden {
                what: format!("container {} cannot be created", spec.name),
                why: "the number of endpoints differs from its spec".to_owned(),
                hint: String::new(),
            });
        }
        let container = Container {
            id,
            meta: Meta::new(self.now),
            spec: Arc::clone(spec),
            wanted: Wanted::Stopped,
            starts: 0,
            endpoints: Vec::new(),
            ports: Vec::new(),
            last: None,
        };
        self.containers.insert_mut(id, Arc::new(container));
        for (asked, new) in spec.endpoints.iter().zip(endpoints) {
            self.join(id, asked, new)?;
        }
        Ok(Applied::of(id))
    }

    pub(super) fn set_container(
        &mut self,
        id: ContainerId,
        wanted: Wanted,
        ports: &[PortBinding],
        force: Force,
    ) -> Result<Applied, Rejected> {
        let container = self.container(id).ok_or_else(|| not_found("container", id))?.clone();
        if container.wanted == Wanted::Removed && wanted != Wanted::Removed {
            return Err(is_being_removed(&container));
        }
        match wanted {
            Wanted::Running => self.check_start(&container, ports)?,
            Wanted::Stopped => {}
            Wanted::Removed => self.check_remove(&container, force)?,
        }
        if wanted != Wanted::Running && !ports.is_empty() {
            return Err(forbidden(&container, "have ports", "it is not started"));
        }
        self.change_container(id, |container| {
            container.wanted = wanted;
            if wanted == Wanted::Running {
                container.starts += 1;
                container.ports = ports.to_vec();
            }
        });
        Ok(Applied::of(id))
    }

    pub(super) fn note_container(
        &mut self,
        id: ContainerId,
        last: &LastRun,
        wanted: Wanted,
    ) -> Result<Applied, Rejected> {
        let container = self.container(id).ok_or_else(|| not_found("container", id))?;
        if last.start > container.starts || last.start == 0 {
            return Err(forbidden(container, "have ended", "it has not been started that often"));
        }
        let newer = |known: &LastRun| known.start > last.start;
        if container.last.as_ref().is_some_and(newer) {
            return Ok(Applied::of(id));
        }
        self.change_container(id, |container| {
            container.last = Some(last.clone());
            // The end of an earlier run does not affect the current one.
            if container.starts == last.start {
                container.wanted = container.wanted.max(wanted);
                if container.wanted != Wanted::Running {
                    container.ports.clear();
                }
            }
        });
        Ok(Applied::of(id))
    }

    pub(super) fn connect(
        &mut self,
        id: ContainerId,
        spec: &EndpointSpec,
        new: &NewEndpoint,
    ) -> Result<Applied, Rejected> {
        let container = self.container_to_keep(id)?;
        let why = match container.spec.network {
            NetworkMode::Networks => None,
            NetworkMode::Host => Some("it has the host's network namespace"),
            NetworkMode::None => Some("it was created without a network"),
            NetworkMode::Container(_) => Some("it has another container's network namespace"),
        };
        if let Some(why) = why {
            return Err(forbidden(&container, "be connected to a network", why));
        }
        self.join(id, spec, new)?;
        Ok(Applied::of(id))
    }

    pub(super) fn disconnect(
        &mut self,
        id: ContainerId,
        network: NetworkId,
    ) -> Result<Applied, Rejected> {
        let container = self.container(id).ok_or_else(|| not_found("container", id))?.clone();
        let Some(endpoint) = container.endpoint_on(network) else {
            let name = self.network_label(network);
            let why = format!("it is not connected to network {name}");
            return Err(forbidden(&container, "be disconnected", &why));
        };
        self.free_attachment(endpoint.attachment);
        self.change_container(id, |container| {
            container.endpoints.retain(|endpoint| endpoint.spec.network != network);
        });
        Ok(Applied::of(id))
    }

    pub(super) fn rename_container(
        &mut self,
        id: ContainerId,
        name: &str,
    ) -> Result<Applied, Rejected> {
        let same =
            |other: &&Arc<Container>| other.id != id && other.spec.name.eq_ignore_ascii_case(name);
        if let Some(other) = self.containers().find(same) {
            return Err(Rejected::NameInUse { name: name.to_owned(), id: other.id.to_string() });
        }

        self.change_spec(id, |spec| name.clone_into(&mut spec.name))
    }

    pub(super) fn change_spec(
        &mut self,
        id: ContainerId,
        change: impl FnOnce(&mut RunSpec),
    ) -> Result<Applied, Rejected> {
        self.container_to_keep(id)?;
        self.change_container(id, |container| change(Arc::make_mut(&mut container.spec)));
        Ok(Applied::of(id))
    }

    pub(super) fn forget_container(&mut self, id: ContainerId) -> Result<Applied, Rejected> {
        let container = self.container(id).ok_or_else(|| not_found("container", id))?.clone();
        if container.wanted != Wanted::Removed {
            return Err(forbidden(&container, "be deleted", "it has not been removed"));
        }
        for endpoint in &container.endpoints {
            self.free_attachment(endpoint.attachment);
        }
        self.drop_point_to_point_links(id);
        self.containers.remove_mut(&id);
        Ok(Applied::of(id))
    }

    pub(super) fn change_container(
        &mut self,
        id: ContainerId,
        change: impl FnOnce(&mut Container),
    ) {
        if let Some(found) = self.container(id) {
            let mut container = Container::clone(found);
            change(&mut container);
            container.meta.touch(self.now);
            self.containers.insert_mut(id, Arc::new(container));
        }
    }

    fn free_attachment(&mut self, id: AttachmentId) {
        if let Some(found) = self.attachment(id).cloned() {
            self.attachments.remove_mut(&id);
            self.release_addresses(found.network, &found.addresses);
        }
    }
}

impl State {
    fn check_no_cluster(&self, name: &str) -> Result<(), Rejected> {
        if self.cluster().is_none() {
            return Ok(());
        }
        Err(Rejected::Forbidden {
            what: format!("container {name} cannot be created"),
            why: "the cluster manages services, not single containers".to_owned(),
            hint: "weft service create".to_owned(),
        })
    }

    fn check_container_name(&self, id: ContainerId, name: &str) -> Result<(), Rejected> {
        let same =
            |other: &&Arc<Container>| other.id == id || other.spec.name.eq_ignore_ascii_case(name);
        match self.containers().find(same) {
            Some(other) => {
                Err(Rejected::NameInUse { name: name.to_owned(), id: other.id.to_string() })
            }
            None => Ok(()),
        }
    }

    /// Returns a container that is not being removed.
    fn container_to_keep(&self, id: ContainerId) -> Result<Arc<Container>, Rejected> {
        let container = self.container(id).ok_or_else(|| not_found("container", id.short()))?;
        match container.wanted {
            Wanted::Removed => Err(is_being_removed(container)),
            Wanted::Running | Wanted::Stopped => Ok(Arc::clone(container)),
        }
    }

    fn check_start(&self, container: &Container, ports: &[PortBinding]) -> Result<(), Rejected> {
        if let NetworkMode::Container(owner) = container.spec.network {
            self.check_owner_runs(container, owner)?;
        }
        if container.spec.network != NetworkMode::Networks && !ports.is_empty() {
            return Err(forbidden(container, "publish ports", "it has no network of its own"));
        }
        if let Some(binding) = container.spec.unrequested(ports) {
            let why = format!("{}/{} was not requested", binding.port, binding.protocol);
            return Err(forbidden(container, "publish ports", &why));
        }
        if ports.is_empty() {
            return Ok(());
        }
        let mut bound = self.ports_beside(container.id);
        for binding in ports {
            if let Some(user) = bound.user(binding) {
                return Err(port_taken(binding, user));
            }
            bound.insert(binding, &container.spec.name);
        }
        Ok(())
    }

    fn check_owner_runs(&self, joiner: &Container, owner: ContainerId) -> Result<(), Rejected> {
        let owner = self.container(owner).ok_or_else(|| Rejected::Forbidden {
            what: format!("container {} cannot start", joiner.spec.name),
            why: format!("container {}, whose network it uses, no longer exists", owner.short()),
            hint: "create it again with another network".to_owned(),
        })?;
        if owner.wanted == Wanted::Running {
            return Ok(());
        }
        Err(Rejected::Forbidden {
            what: format!("container {} cannot start", joiner.spec.name),
            why: format!("container {}, whose network it uses, is not running", owner.spec.name),
            hint: format!("weft start {}", owner.spec.name),
        })
    }

    fn check_remove(&self, container: &Container, force: Force) -> Result<(), Rejected> {
        let name = &container.spec.name;
        let (why, hint) = match force {
            Force::Yes => return Ok(()),
            Force::No if container.wanted == Wanted::Running => {
                ("it is running".to_owned(), format!("weft stop {name}, or weft rm -f {name}"))
            }
            Force::No => {
                let joiners: Vec<_> =
                    self.joiners(container.id).map(|joiner| joiner.spec.name.clone()).collect();
                if joiners.is_empty() {
                    return Ok(());
                }
                let why = format!("its network is used by {}", joiners.join(", "));
                (why, format!("remove those first, or weft rm -f {name}"))
            }
        };
        Err(Rejected::Forbidden { what: format!("container {name} cannot be removed"), why, hint })
    }
}

pub(super) fn forbidden(container: &Container, what: &str, why: &str) -> Rejected {
    Rejected::Forbidden {
        what: format!("container {} cannot {what}", container.spec.name),
        why: why.to_owned(),
        hint: String::new(),
    }
}

fn is_being_removed(container: &Container) -> Rejected {
    forbidden(container, "be changed", "it is being removed")
}

/// Docker's message, with the name of the container that has the port.
fn port_taken(binding: &PortBinding, user: &str) -> Rejected {
    let address = std::net::SocketAddr::new(binding.host_ip, binding.host_port);
    Rejected::Forbidden {
        what: format!("bind for {address} failed"),
        why: format!("port is already allocated, by container {user}"),
        hint: format!("publish at another port, or stop it: weft stop {user}"),
    }
}
