//! Configuration of a container of this node: its namespace, ports and files.

use std::{fs, io, path::PathBuf, sync::Arc};

use weft_model::{
    Container, ContainerId,
    object::{Holder, PortBinding},
    spec::NetworkMode,
};
use weft_worker_runtime::{
    ContainerConfig, ContainerId as RuntimeId, EtcFile, Found, HostPort, NetNamespace, Phase,
    chain, labels,
};

use super::files::{Texts, View, Written, hostname, overrides};
use super::{LocalEngine, devices, leases::on_cluster, live::Activity};
use crate::containers::driver::{Abort, ContainerDriver};
use crate::network::desired::{AssignmentIndex, LocalSandbox, NetworkView};
use crate::{network::defaults::Defaults, network::reconciler::SandboxConfig};

pub(super) fn runtime_id(id: ContainerId) -> RuntimeId {
    RuntimeId::new(id.to_string()).expect("64 hex digits are an ID")
}

/// Whether a container in the runtime belongs to `weft run`.
pub(crate) fn is_ours(found: &Found) -> bool {
    found.config.as_ref().is_some_and(|config| config.spec.labels.contains_key(labels::RUN))
}

/// Checks that the targets of links run. On the default bridge a link is an address, which only a
/// running container is sure to keep.
pub(super) fn check_links(local: &LocalEngine, container: &Container) -> Result<(), Abort> {
    let links = container.endpoints.iter().flat_map(|endpoint| &endpoint.spec.links);
    for link in links {
        let phase = local.table.live(link.target).phase;
        if !matches!(phase, Activity::Up { .. }) {
            let (name, own) = (&link.name, &container.spec.name);
            let text =
                format!("Cannot link to a non running container: {name} AS {own}/{}", link.alias);
            return Err(Abort::failed(text));
        }
    }
    Ok(())
}

/// Checks for missing host devices, on which the kernel would fail only after a while.
pub(super) fn check_devices(local: &LocalEngine, container: &Container) -> Result<(), Abort> {
    let state = local.store.state();
    for endpoint in container.endpoints.iter().filter(|endpoint| !endpoint.is_on_cluster_network())
    {
        let Some(network) = state.network(endpoint.spec.network) else { continue };
        if let Some(why) = devices::missing(&network.spec) {
            return Err(Abort::failed(format!("network {}: {why}", network.spec.name)));
        }
    }
    Ok(())
}

pub(super) async fn namespace(
    local: &LocalEngine,
    container: &Container,
) -> Result<NetNamespace, Abort> {
    Ok(match container.spec.network {
        NetworkMode::Networks | NetworkMode::None => NetNamespace::Own,
        NetworkMode::Host => NetNamespace::Host,
        NetworkMode::Container(owner) => {
            NetNamespace::Join(join(local, container.id, owner).await?)
        }
    })
}

pub(super) fn config(
    local: &LocalEngine,
    container: &Container,
    texts: &Texts,
    network: NetNamespace,
) -> Result<ContainerConfig, Abort> {
    let image = local.context.images.image_of(&container.spec.container);
    let image = image.map_err(|error| Abort::failed(chain(&error)))?;
    let mut config =
        ContainerConfig::of_spec(runtime_id(container.id), &container.spec.container, image);
    config.name.clone_from(&container.spec.name);
    config.network = network;
    config.volatile = container.spec.auto_remove;
    config.resolv_conf.clone_from(&texts.resolv_conf);
    config.hosts.clone_from(&texts.hosts);
    config.spec.labels.insert(labels::RUN.to_owned(), "1".to_owned());
    match container.spec.network {
        NetworkMode::Host => config.spec.hostname = hostname(container),
        NetworkMode::Container(owner) => {
            if let Some(owner) = local.store.state().container(owner) {
                config.spec.hostname = hostname(owner);
            }
        }
        NetworkMode::Networks | NetworkMode::None => {}
    }
    Ok(config)
}

/// Returns a path to the network namespace of `owner` that stays the same when `owner` restarts,
/// since the path is fixed when the container is created.
async fn join(
    local: &LocalEngine,
    joiner: ContainerId,
    owner: ContainerId,
) -> Result<PathBuf, Abort> {
    let name = local.name_of(owner);
    let found = local.context.runtime.status(&runtime_id(owner)).await;
    let Some(status) = found.ok().filter(|status| status.phase == Phase::Running) else {
        return Err(Abort::failed(format!(
            "cannot join network of a non running container: {name}"
        )));
    };
    let target = PathBuf::from(format!("/proc/{}/ns/net", status.shim_pid));
    let link = local.directory.join("netns").join(joiner.to_string());
    replace_symlink(&link, &target)
        .map_err(|error| Abort::failed(format!("{}: {error}", link.display())))?;
    Ok(link)
}

fn replace_symlink(link: &std::path::Path, target: &std::path::Path) -> io::Result<()> {
    if let Some(directory) = link.parent() {
        fs::create_dir_all(directory)?;
    }
    match fs::remove_file(link) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        Ok(()) | Err(_) => std::os::unix::fs::symlink(target, link),
    }
}

/// Returns the ports that the container's shim listens on. These are all bindings, since the shim
/// serves the host's loopback address and connections that change the address family.
pub(super) fn host_ports(local: &LocalEngine, container: &Container) -> Vec<HostPort> {
    let target = local.view(|view| view.networks.publish_target(container));
    let way_out = || local.way_out(container.id).map(|address| vec![address]);
    let Some(targets) = target.map(|(_, targets)| targets).or_else(way_out) else {
        return Vec::new();
    };
    let port = |binding: &PortBinding| {
        let same = targets.iter().find(|t| t.is_ipv4() == binding.host_ip.is_ipv4());
        let target = same.or_else(|| targets.first())?;
        Some(HostPort {
            proxy_protocol: false,
            protocol: binding.protocol,
            listen: (binding.host_ip, binding.host_port).into(),
            target: (*target, binding.port).into(),
        })
    };
    container.ports.iter().filter_map(port).collect()
}

/// Returns `None` if the container has no network namespace of its own.
pub(super) fn sandbox(
    container: &Container,
    defaults: &Defaults,
    netns: PathBuf,
    dns_port: Option<u16>,
) -> Option<SandboxConfig> {
    let dns_port = match container.spec.network {
        NetworkMode::Networks => dns_port,
        NetworkMode::None => None,
        NetworkMode::Host | NetworkMode::Container(_) => return None,
    };
    // Its networks are in the node's own state, where they can change while it runs.
    let local = LocalSandbox::new(netns, dns_port, Vec::new());
    Some(SandboxConfig { local, dns: overrides(container, defaults) })
}

/// Writes the files for another run. As in Docker, edits of the last one are lost.
pub(super) async fn reset_files(local: &LocalEngine, id: ContainerId, texts: &Texts) {
    for (file, text) in [(EtcFile::ResolvConf, &texts.resolv_conf), (EtcFile::Hosts, &texts.hosts)]
    {
        if let Err(error) = local.context.runtime.write_etc(&runtime_id(id), file, text).await {
            tracing::warn!(container = %id.short(), name = file.name(), %error, "failed to write the file in /etc");
        }
    }
    Written::new(&local.directory, id).save(texts);
    local.etc_written.send_replace(());
}

/// Writes changed files, except those that were edited in the container.
pub(super) async fn write_files(local: &LocalEngine, id: ContainerId, texts: &Texts) {
    let written = Written::new(&local.directory, id);
    let known = written.load().unwrap_or_default();
    if known == *texts {
        return;
    }
    let mut next = known.clone();
    let files = [
        (EtcFile::ResolvConf, &mut next.resolv_conf, &texts.resolv_conf),
        (EtcFile::Hosts, &mut next.hosts, &texts.hosts),
    ];
    for (file, known, text) in files {
        let name = file.name();
        let present = fs::read_to_string(local.etc(id).join(name)).unwrap_or_default();
        if known == text || present != *known {
            continue;
        }
        match local.context.runtime.write_etc(&runtime_id(id), file, text).await {
            Ok(()) => known.clone_from(text),
            Err(error) => {
                tracing::warn!(container = %id.short(), name, %error, "failed to write the file in /etc");
            }
        }
    }
    if next == known {
        return;
    }
    written.save(&next);
    local.etc_written.send_replace(());
}

impl LocalEngine {
    pub(super) fn driver(&self, id: ContainerId) -> ContainerDriver {
        ContainerDriver {
            context: Arc::clone(&self.context),
            holder: Holder::Container(id),
            id: runtime_id(id),
        }
    }

    /// Deletes the files of a container that are kept outside of the state and the runtime.
    pub(super) fn forget_files(&self, id: ContainerId) {
        Written::new(&self.directory, id).forget();
        // Exists only if the container has joined another's network namespace.
        let _ = fs::remove_file(self.directory.join("netns").join(id.to_string()));
    }

    /// Releases the addresses on networks of the cluster and of plugins.
    pub(super) async fn release_addresses(&self, container: &Container) {
        self.context.drivers.leave(Holder::Container(container.id)).await;
        for endpoint in on_cluster(container) {
            self.detach(endpoint.attachment).await;
        }
    }

    /// Returns the directory of a container's files for /etc.
    pub(super) fn etc(&self, id: ContainerId) -> PathBuf {
        self.state_dir.join("containers").join(id.to_string()).join("etc")
    }

    /// Returns the current contents of a container's files.
    pub(super) fn texts(&self, container: &Container) -> Texts {
        self.view(|view| view.texts(container))
    }

    pub(super) fn view<T>(&self, look: impl FnOnce(&View<'_>) -> T) -> T {
        let state = self.store.state();
        let assigned = self.context.assigned.borrow().1.clone();
        let indexed = AssignmentIndex::new(&assigned);
        let (host, etc) = (self.context.host.now(), |id| self.etc(id));
        let (defaults, host, etc) = (&*self.defaults, &*host, &etc);
        let networks = NetworkView { own: &state, ..NetworkView::of(&indexed) };
        look(&View { networks, defaults, host, etc })
    }
}
