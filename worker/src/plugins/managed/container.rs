//! The container of a managed plugin, and the directories that it shares with the host.

use std::{
    fs::{self, DirBuilder},
    io,
    os::unix::fs::DirBuilderExt as _,
    path::{Component, Path, PathBuf},
};

use nix::{
    errno::Errno,
    mount::{MntFlags, MsFlags, mount, umount2},
};
use weft_model::spec::{
    APPARMOR_UNCONFINED, Access, ContainerSpec, Missing, Mount, Namespace, Propagation,
};
use weft_worker_runtime::{
    ContainerConfig, ContainerId, HostMount, Image, NetNamespace, PluginAccess,
};

use super::config::{self, Config, Settled};
use crate::{host::etc_files, plugins::SOCKETS};

/// Directories that Docker creates, and in which plugins keep their state.
const OF_DOCKER: [&str; 3] = ["/var/lib/docker", "/run/docker", "/var/run/docker"];

/// The paths of a plugin on the host.
pub(super) struct Paths {
    /// Has the record, and the source of the propagated mount.
    pub directory: PathBuf,
    pub sockets: PathBuf,
}

impl Paths {
    fn propagated(&self) -> PathBuf {
        self.directory.join("propagated-mount")
    }

    /// Creates the directories for a run. Mounts of the previous run are kept.
    pub(super) fn prepare(&self, config: &Config) -> io::Result<()> {
        remove_tree(&self.sockets)?;
        DirBuilder::new().recursive(true).mode(0o700).create(&self.sockets)?;
        let sources = config.mounts.iter().filter_map(|mount| mount.source.as_deref());
        for source in sources.map(Path::new) {
            if !source.exists() && source.ends_with("docker.sock") {
                return Err(io::Error::other(format!(
                    "it mounts Docker's socket; to serve one, set docker-socket = {source:?} in weft.toml"
                )));
            }
            if !source.exists() && OF_DOCKER.iter().any(|own| source.starts_with(own)) {
                fs::create_dir_all(source)?;
            }
        }
        if config.propagated_mount.is_empty() {
            return Ok(());
        }
        let path = self.propagated();
        fs::create_dir_all(&path)?;
        let change = |flags| mount(None::<&str>, &path, None::<&str>, flags, None::<&str>);
        match change(MsFlags::MS_SHARED) {
            // The directory is not a mount point yet.
            Err(Errno::EINVAL) => {}
            done => return Ok(done?),
        }
        mount(Some(&path), &path, None::<&str>, MsFlags::MS_BIND, None::<&str>)?;
        // As a peer of its parent, it would show each mount twice.
        change(MsFlags::MS_PRIVATE)?;
        Ok(change(MsFlags::MS_SHARED)?)
    }

    /// Removes the sockets, and everything that the plugin has mounted for the host.
    pub(super) fn release(&self) -> io::Result<()> {
        loop {
            match umount2(&self.propagated(), MntFlags::MNT_DETACH | MntFlags::UMOUNT_NOFOLLOW) {
                Ok(()) => {}
                Err(Errno::EINVAL | Errno::ENOENT) => return remove_tree(&self.sockets),
                Err(errno) => return Err(errno.into()),
            }
        }
    }

    /// Returns where the host has a path of the plugin. `layer` has the files that the plugin has
    /// written.
    pub(super) fn on_host(&self, config: &Config, layer: &Path, path: &Path) -> Option<PathBuf> {
        if path.components().any(|part| part == Component::ParentDir) {
            return None;
        }
        let mut roots = vec![(Path::new("/"), layer.to_owned())];
        for mount in config.mounts.iter().filter(|mount| mount.is_bind()) {
            roots.extend(source(mount).map(|it| (Path::new(&mount.destination), it.into())));
        }
        if !config.propagated_mount.is_empty() {
            roots.push((Path::new(&config.propagated_mount), self.propagated()));
        }
        roots.retain(|(inside, _)| path.starts_with(inside));
        let (inside, outside) = roots.into_iter().max_by_key(|(it, _)| it.components().count())?;
        Some(outside.join(path.strip_prefix(inside).ok()?))
    }
}

pub(super) fn remove_tree(path: &Path) -> io::Result<()> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        done => done,
    }
}

/// Optional mounts have an empty source until the user sets one.
fn source(mount: &config::Mount) -> Option<&str> {
    mount.source.as_deref().filter(|source| !source.is_empty())
}

/// Returns the container as Docker would run it: as root, without seccomp and AppArmor.
pub(super) fn of(
    id: ContainerId,
    image: Image,
    settled: Settled,
    paths: &Paths,
) -> ContainerConfig {
    let Settled { config, env, args } = settled;
    let namespace = |of_host| if of_host { Namespace::Host } else { Namespace::Own };
    let devices = config.linux.devices.iter().filter_map(|device| device.path.clone());
    let (mounts, host_mounts) = mounts(&config, paths);
    let spec = ContainerSpec {
        entrypoint: config.entrypoint.clone(),
        args,
        env,
        workdir: config.work_dir.clone(),
        hostname: etc_files::hostname(),
        cap_add: config.linux.capabilities.clone(),
        devices: devices.filter(|path| !path.is_empty()).collect(),
        mounts,
        pid: namespace(config.pid_host),
        ipc: namespace(config.ipc_host),
        // A first process without a handler would ignore the stop signal.
        init: !config.pid_host,
        seccomp_unconfined: true,
        apparmor_profile: APPARMOR_UNCONFINED.to_owned(),
        ..ContainerSpec::new("", &[])
    };
    let mut container = ContainerConfig::of_spec(id, &spec, image);
    if config.network.kind == "host" {
        container.network = NetNamespace::Host;
    }
    let all_devices = config.linux.allow_all_devices;
    container.plugin = Some(PluginAccess { all_devices, mounts: host_mounts });
    container
}

fn mounts(config: &Config, paths: &Paths) -> (Vec<Mount>, Vec<HostMount>) {
    let bind = |source: &str, target: &str, access, propagation| Mount::Bind {
        source: source.to_owned(),
        target: target.to_owned(),
        access,
        missing: Missing::Refuse,
        propagation,
        sharing: Default::default(),
    };
    let (mut plain, mut of_host) = (Vec::new(), Vec::new());
    for file in ["/etc/hosts", "/etc/resolv.conf"] {
        if !config.network.kind.is_empty() && Path::new(file).exists() {
            plain.push(bind(file, file, Access::ReadOnly, Propagation::Private));
        }
    }
    for mount in config.mounts.iter().filter(|mount| !mount.is_given()) {
        let target = mount.destination.trim_end_matches('/');
        if !mount.is_bind() && mount.kind == "tmpfs" {
            let (target, options) = (target.to_owned(), mount.options.clone());
            plain.push(Mount::Tmpfs { target, size: None, mode: None, options });
            continue;
        }
        let Some(source) = source(mount) else { continue };
        let (shared, read_only) = (mount.has(&["shared", "rshared"]), mount.has(&["ro", "rro"]));
        let access = if read_only { Access::ReadOnly } else { Access::ReadWrite };
        if !mount.is_bind() {
            let source = if mount.kind == "proc" { "/proc" } else { "/sys" };
            plain.push(bind(source, target, access, Propagation::Private));
            continue;
        }
        if shared && !read_only {
            of_host.push(HostMount { source: source.into(), target: target.into(), shared });
            continue;
        }
        // Unlike the binds of containers, those of Docker's plugins are not private by default.
        let receives = !mount.has(&["private", "rprivate"]);
        let propagation = if receives { Propagation::Slave } else { Propagation::Private };
        plain.push(bind(source, target, access, propagation));
    }
    if !config.propagated_mount.is_empty() {
        let target = config.propagated_mount.clone().into();
        of_host.push(HostMount { source: paths.propagated(), target, shared: true });
    }
    let sockets = paths.sockets.to_string_lossy();
    plain.push(bind(&sockets, SOCKETS, Access::ReadWrite, Propagation::Private));
    nest(&mut plain, &mut of_host);
    (plain, of_host)
}

/// The mounts of the host come last, so those inside of them must come even later. A mount inside
/// of a shared one would appear on the host, so the outer one only receives.
fn nest(plain: &mut Vec<Mount>, of_host: &mut Vec<HostMount>) {
    let real = |path: &Path| match path.strip_prefix("/var/run") {
        Ok(rest) => Path::new("/run").join(rest),
        Err(_) => path.to_owned(),
    };
    let is_inside = |inner: &Path, outer: &Path| {
        real(inner).starts_with(real(outer)) && real(inner) != real(outer)
    };
    plain.retain(|mount| match mount {
        Mount::Bind { source, target, access: Access::ReadWrite, .. }
            if of_host.iter().any(|outer| is_inside(Path::new(target), &outer.target)) =>
        {
            of_host.push(HostMount { source: source.into(), target: target.into(), shared: false });
            false
        }
        _ => true,
    });
    let targets = Vec::from_iter(of_host.iter().map(|mount| mount.target.clone()));
    for outer in &mut *of_host {
        outer.shared &= !targets.iter().any(|inner| is_inside(inner, &outer.target));
    }
    of_host.sort_by_key(|mount| real(&mount.target).components().count());
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plugin() -> (Config, Paths) {
        let config = br#"{
            "interface": { "types": ["docker.volumedriver/1.0"], "socket": "a.sock" },
            "propagatedMount": "/mnt/volumes",
            "mounts": [
                { "source": "/run", "destination": "/var/run", "options": ["rbind", "rshared"] },
                { "source": "/srv", "destination": "/mnt", "type": "bind" },
                { "source": "", "destination": "/root/.ssh", "type": "bind" }
            ]
        }"#;
        (Config::parse(config).unwrap(), Paths { directory: "/p".into(), sockets: "/s".into() })
    }

    #[test]
    fn socket_directory_is_neither_covered_nor_propagated() {
        let (config, paths) = plugin();
        let (plain, of_host) = mounts(&config, &paths);
        assert_eq!(Vec::from_iter(plain.iter().map(Mount::target)), ["/mnt"]);
        let shown = of_host.iter().map(|it| (it.target.to_str().unwrap(), it.shared));
        assert_eq!(
            Vec::from_iter(shown),
            [("/var/run", false), ("/mnt/volumes", true), (SOCKETS, false)]
        );
    }

    #[test]
    fn bind_receives_the_mounts_of_the_host_unless_it_is_private() {
        let (mut config, paths) = plugin();
        for (option, expected) in
            [("rbind", Propagation::Slave), ("rprivate", Propagation::Private)]
        {
            config.mounts[1].options = vec![option.to_owned()];
            let (plain, _) = mounts(&config, &paths);
            let Mount::Bind { propagation, .. } = &plain[0] else { panic!("{plain:?}") };
            assert_eq!(*propagation, expected);
        }
    }

    #[test]
    fn paths_of_the_plugin_are_found_on_the_host() {
        let (config, paths) = plugin();
        for (inside, outside) in [
            ("/mnt/volumes/a", Some("/p/propagated-mount/a")),
            ("/mnt/volumes2", Some("/srv/volumes2")),
            ("/data/a", Some("/layer/data/a")),
            ("/mnt/volumes/../../etc", None),
            ("data", None),
        ] {
            let found = paths.on_host(&config, Path::new("/layer"), Path::new(inside));
            assert_eq!(found, outside.map(PathBuf::from), "{inside}");
        }
    }
}
