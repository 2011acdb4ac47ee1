//! Steps of a start, in order, and of the teardown: the container, its ports, its networks, its
//! command.

use std::{fs, io, path::PathBuf, sync::Arc};

use weft_model::{
    Container, ContainerId,
    object::{Endpoint, Holder, PortBinding, Wanted},
    spec::NetworkMode,
};

use super::{
    Defaults, Local, devices,
    driver::Driver,
    files::{Texts, View, Written, hostname, overrides},
    live::Phase as Seen,
    plane::Own,
};
use crate::{
    attach::Ask,
    container::{
        ContainerConfig, ContainerId as RuntimeId, Created, EXIT_NOT_STARTED, Error, EtcFile,
        Found, HostPort, Image, NetNamespace, Phase, chain,
    },
    desired::{AssignmentIndex, LocalSandbox, LocalSandboxes},
    failpoint,
    reconciler::SandboxConfig,
    workload::{Workload, start_error},
};

/// Label of the containers of `weft run`.
pub(crate) const LABEL: &str = "weft.run";

/// A failed start.
pub(super) struct Failed {
    /// 125, 126 or 127, as in Docker.
    pub exit_code: i32,
    pub message: String,
}

/// Reason why a start did not continue.
pub(super) enum Stop {
    /// Another state was requested meanwhile.
    Unwanted,
    Failed(Failed),
}

impl From<Error> for Stop {
    fn from(error: Error) -> Self {
        let exit_code = error.exit_code();
        Self::Failed(Failed { exit_code, message: start_error(&error) })
    }
}

fn failed(message: impl Into<String>) -> Stop {
    Stop::Failed(Failed { exit_code: EXIT_NOT_STARTED, message: message.into() })
}

/// Returns the runtime's ID of a container.
pub(super) fn runtime_id(id: ContainerId) -> RuntimeId {
    RuntimeId::new(id.to_string()).expect("64 hex digits are an ID")
}

/// Whether a container in the runtime belongs to `weft run`.
pub(crate) fn is_ours(found: &Found) -> bool {
    found.config.as_ref().is_some_and(|config| config.spec.labels.contains_key(LABEL))
}

/// Creates or renews the container and starts its command; returns the pid.
pub(super) async fn begin(driver: &mut Driver, container: &Arc<Container>) -> Result<i32, Stop> {
    let runtime = Arc::clone(&driver.local.context.runtime);
    let id = runtime_id(driver.id);
    check_links(&driver.local, container)?;
    check_devices(&driver.local, container)?;
    let secrets = driver.local.secrets(&container.spec.container).await;
    let secrets = secrets.map_err(|status| failed(status.message()))?;
    let created = create(driver, container).await?;
    failpoint!("local.start.made");
    let ports = host_ports(&driver.local, container);
    if !ports.is_empty() {
        runtime.publish(&id, &ports).await?;
        failpoint!("local.start.published");
    }
    connect_networks(driver, container, created).await?;
    failpoint!("local.start.plumbed");
    for attaching in driver.handle.take_attaching() {
        let run = driver.handle.live.borrow().run + 1;
        let session = runtime.attach(&id, attaching.config).await;
        // Fails if the client was cancelled.
        let _ = attaching.tell.send(session.map(|session| (session, run)));
    }
    if !driver.is_wanted() {
        return Err(Stop::Unwanted);
    }
    let pid = runtime.start_with(&id, &secrets).await?;
    failpoint!("local.start.started");
    Ok(pid)
}

/// Checks that the targets of links run. On the default bridge a link is an address, which only a
/// running container is sure to keep.
fn check_links(local: &Local, container: &Container) -> Result<(), Stop> {
    let links = container.endpoints.iter().flat_map(|endpoint| &endpoint.spec.links);
    for link in links {
        let phase = local.table.live(link.target).phase;
        if !matches!(phase, Seen::Up { .. }) {
            let (name, own) = (&link.name, &container.spec.name);
            let text =
                format!("Cannot link to a non running container: {name} AS {own}/{}", link.alias);
            return Err(failed(text));
        }
    }
    Ok(())
}

/// Checks for missing host devices, on which the kernel would fail only after a while.
fn check_devices(local: &Local, container: &Container) -> Result<(), Stop> {
    let state = local.engine.state();
    for endpoint in container.endpoints.iter().filter(|endpoint| !endpoint.foreign()) {
        let Some(network) = state.network(endpoint.spec.network) else { continue };
        if let Some(why) = devices::missing(&network.spec) {
            return Err(failed(format!("network {}: {why}", network.spec.name)));
        }
    }
    Ok(())
}

async fn create(driver: &mut Driver, container: &Container) -> Result<Created, Stop> {
    let runtime = Arc::clone(&driver.local.context.runtime);
    let id = runtime_id(driver.id);
    let local = Arc::clone(&driver.local);
    let texts = local.texts(container);
    let network = match container.spec.network {
        NetworkMode::Networks | NetworkMode::None => NetNamespace::Own,
        NetworkMode::Host => NetNamespace::Host,
        NetworkMode::Container(owner) => {
            NetNamespace::Join(join(&local, container.id, owner).await?)
        }
    };
    let written = Written::new(&local.directory, driver.id);
    if driver.made {
        let created = runtime.renew(&id).await?;
        failpoint!("local.start.renewed");
        write(&local, container.id, &written, &texts).await;
        return Ok(created);
    }
    let image = local.context.images.image_of(&container.spec.container);
    let image = image.map_err(|error| failed(chain(&error)))?;
    let mut config = config(container, image, &texts, network);
    match container.spec.network {
        NetworkMode::Host => config.spec.hostname = hostname(container),
        NetworkMode::Container(owner) => {
            if let Some(owner) = local.engine.state().container(owner) {
                config.spec.hostname = hostname(owner);
            }
        }
        NetworkMode::Networks | NetworkMode::None => {}
    }
    let created = runtime.create(config).await?;
    driver.made = true;
    if let Err(error) = written.save(&texts) {
        tracing::warn!(container = %driver.id.short(), %error, "failed to save the contents written to /etc, treating the files as edited");
    }
    Ok(created)
}

fn config(
    container: &Container,
    image: Image,
    texts: &Texts,
    network: NetNamespace,
) -> ContainerConfig {
    let mut config =
        ContainerConfig::of_spec(runtime_id(container.id), &container.spec.container, image);
    config.name.clone_from(&container.spec.name);
    config.network = network;
    config.resolv_conf.clone_from(&texts.resolv_conf);
    config.hosts.clone_from(&texts.hosts);
    config.spec.labels.insert(LABEL.to_owned(), "1".to_owned());
    config
}

/// Returns a path to the network namespace of `owner` that stays the same when `owner` restarts,
/// since the path is fixed when the container is created.
async fn join(local: &Local, joiner: ContainerId, owner: ContainerId) -> Result<PathBuf, Stop> {
    let state = local.engine.state();
    let name = state.container(owner).map_or_else(|| owner.short(), |c| c.spec.name.clone());
    let found = local.context.runtime.status(&runtime_id(owner)).await;
    let running = found.ok().filter(|status| status.phase == Phase::Running);
    let Some(status) = running else {
        return Err(failed(format!("cannot join network of a non running container: {name}")));
    };
    let target = PathBuf::from(format!("/proc/{}/ns/net", status.shim_pid));
    let link = local.directory.join("netns").join(joiner.to_string());
    replace_symlink(&link, &target)
        .map_err(|error| failed(format!("{}: {error}", link.display())))?;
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
fn host_ports(local: &Local, container: &Container) -> Vec<HostPort> {
    let state = local.engine.state();
    let assigned = local.context.assigned.borrow().1.clone();
    let (sorted, none) = (AssignmentIndex::new(&assigned), LocalSandboxes::new());
    let own = Own { state: &state, defaults: &local.defaults, sorted: &sorted, sandboxes: &none };
    let Some((_, targets)) = own.publish_target(container) else { return Vec::new() };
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

/// Passes the sandbox to the reconciler and its sockets to the DNS server, and waits until the
/// kernel has applied the networks.
async fn connect_networks(
    driver: &mut Driver,
    container: &Container,
    created: Created,
) -> Result<(), Stop> {
    match container.spec.network {
        NetworkMode::Networks | NetworkMode::None => {}
        NetworkMode::Host | NetworkMode::Container(_) => return Ok(()),
    }
    let local = Arc::clone(&driver.local);
    let workload = local.workload(driver.id);
    let sandbox = sandbox(created.netns, created.dns.as_ref().map(|dns| dns.port));
    let dns = overrides(container, &local.defaults);
    workload.connect(SandboxConfig { local: sandbox, dns }, created.dns).map_err(failed)?;
    if container.endpoints.iter().any(Endpoint::foreign) {
        local.wait_for_addresses(container).await.map_err(|error| failed(error.to_string()))?;
    }
    let revision = local.engine.state().revision();
    let applied = workload.connected(revision);
    tokio::pin!(applied);
    loop {
        tokio::select! {
            applied = &mut applied => {
                applied.map_err(failed)?;
                break;
            }
            () = driver.wait_changed() => if !driver.is_wanted() {
                return Err(Stop::Unwanted);
            }
        }
    }
    local.sync_plugins(container.id).await.map_err(|error| failed(error.to_string()))?;
    confirm_ready(&local, container).await
}

fn sandbox(netns: PathBuf, dns_port: Option<u16>) -> LocalSandbox {
    // Its networks are in the node's own state.
    LocalSandbox {
        netns,
        dns_port,
        attachments: Vec::new(),
        ifnames: Vec::new(),
        default_gateway: true,
    }
}

/// Confirms to the managers that the kernel has applied the attachments on cluster networks.
async fn confirm_ready(local: &Local, container: &Container) -> Result<(), Stop> {
    for endpoint in container.endpoints.iter().filter(|endpoint| endpoint.foreign()) {
        let told = local.backend.ask(&Ask::Ready(endpoint.attachment)).await;
        told.map_err(|status| failed(status.message()))?;
    }
    Ok(())
}

/// Takes over a running container, whose networks are already configured.
pub(super) async fn adopt(
    driver: &mut Driver,
    container: &Container,
    found: &Found,
) -> Result<(), String> {
    let local = Arc::clone(&driver.local);
    if !matches!(container.spec.network, NetworkMode::Networks | NetworkMode::None) {
        return Ok(());
    }
    let sandbox_config =
        adopted(container, found, &local.defaults).ok_or("the network namespace is missing")?;
    local.workload(driver.id).adopt(sandbox_config).await
}

/// Returns the sandbox of a running container, for the first reconciliation.
pub(super) fn adopted(
    container: &Container,
    found: &Found,
    defaults: &Defaults,
) -> Option<SandboxConfig> {
    let own = matches!(container.spec.network, NetworkMode::Networks | NetworkMode::None);
    let running = found.status.phase == Phase::Running;
    let netns = found.netns().filter(|_| own && running)?;
    let local = sandbox(netns, found.status.dns_port);
    Some(SandboxConfig { local, dns: overrides(container, defaults) })
}

/// Releases everything that a complete or partial run holds: names, networks, ports and namespaces.
/// The writable layer is kept.
pub(super) async fn tear_down(driver: &mut Driver) {
    let local = Arc::clone(&driver.local);
    local.workload(driver.id).disconnect().await;
    local.leave_plugins(driver.id).await;
    if !driver.made {
        return;
    }
    let id = runtime_id(driver.id);
    if let Err(error) = local.context.runtime.release(&id).await {
        tracing::warn!(container = %driver.id.short(), %error, "failed to release the container");
    }
}

/// Applies a change to a running container: its files, and the targets of its ports.
pub(super) async fn refresh(driver: &mut Driver) {
    refresh_files(driver).await;
    let local = Arc::clone(&driver.local);
    let state = local.engine.state();
    let Some(container) = state.container(driver.id) else { return };
    let own = matches!(container.spec.network, NetworkMode::Networks);
    if !own || container.wanted != Wanted::Running {
        return;
    }
    let ports = host_ports(&local, container);
    if !container.ports.is_empty()
        && let Err(error) = local.context.runtime.publish(&runtime_id(driver.id), &ports).await
    {
        tracing::warn!(container = %driver.id.short(), %error, "failed to update the published ports");
    }
}

/// Updates the files of a running container.
pub(super) async fn refresh_files(driver: &Driver) {
    let local = &driver.local;
    let state = local.engine.state();
    let Some(container) = state.container(driver.id) else { return };
    if container.wanted == Wanted::Running {
        let texts = local.texts(container);
        write(local, driver.id, &Written::new(&local.directory, driver.id), &texts).await;
    }
}

/// Writes changed files, except those that were edited in the container.
async fn write(local: &Local, id: ContainerId, written: &Written, texts: &Texts) {
    let known = written.load().unwrap_or_default();
    if known == *texts {
        return;
    }
    let mut next = known.clone();
    let files = [
        (EtcFile::ResolvConf, "resolv.conf", &known.resolv_conf, &texts.resolv_conf),
        (EtcFile::Hosts, "hosts", &known.hosts, &texts.hosts),
    ];
    for (file, name, known, text) in files {
        let present = fs::read_to_string(local.etc(id).join(name)).unwrap_or_default();
        if known == text || present != *known {
            continue;
        }
        match local.context.runtime.write_etc(&runtime_id(id), file, text).await {
            Ok(()) => match file {
                EtcFile::ResolvConf => next.resolv_conf.clone_from(text),
                EtcFile::Hosts | EtcFile::Hostname => next.hosts.clone_from(text),
            },
            Err(error) => {
                tracing::warn!(container = %id.short(), name, %error, "failed to write the file in /etc");
            }
        }
    }
    if next == known {
        return;
    }
    if let Err(error) = written.save(&next) {
        tracing::warn!(container = %id.short(), %error, "failed to save the contents written to /etc, treating the files as edited");
    }
    local.etc_written.send_replace(());
}

/// Whether the runtime has created the whole container. The written contents are saved after that.
pub(super) fn is_complete(driver: &Driver) -> bool {
    Written::new(&driver.local.directory, driver.id).load().is_some()
}

/// Deletes the files of a container that are kept outside of the state and the runtime.
pub(super) fn forget_files(driver: &Driver) {
    Written::new(&driver.local.directory, driver.id).forget();
    // Exists only if the container has joined another's network namespace.
    let _ = fs::remove_file(driver.local.directory.join("netns").join(driver.id.to_string()));
}

/// Releases the addresses on networks of the cluster and of plugins.
pub(super) async fn release_addresses(driver: &Driver, container: &Container) {
    driver.local.leave_plugins(driver.id).await;
    for endpoint in container.endpoints.iter().filter(|endpoint| endpoint.foreign()) {
        if let Err(status) = driver.local.backend.ask(&Ask::Detach(endpoint.attachment)).await {
            // The attachment manager releases it later.
            tracing::warn!(attachment = %endpoint.attachment.short(), reason = status.message(), "failed to release the attachment, trying again later");
        }
    }
}

impl Local {
    pub(super) fn workload(&self, id: ContainerId) -> Workload<'_> {
        Workload { context: &self.context, holder: Holder::Container(id), id: runtime_id(id) }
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
        let state = self.engine.state();
        let assigned = self.context.assigned.borrow().1.clone();
        let sorted = AssignmentIndex::new(&assigned);
        let (host, etc) = (self.context.host.now(), |id| self.etc(id));
        let (defaults, host, etc) = (&*self.defaults, &*host, &etc);
        look(&View { state: &state, sorted: &sorted, defaults, host, etc })
    }
}
