//! `__container-create RUN-DIR STATE-DIR NETWORK`: creates one container and leaves its first process
//! waiting for the shim. NETWORK is the daemon's network namespace, for volumes on other hosts.
//!
//! Descriptor 3 is the report to the shim (its `child.rs` describes the format). The runtime
//! library creates the namespaces, mounts the file systems and pivots the root; cgroups, overlay,
//! privileges and exec are done here.

use std::convert::Infallible;
use std::fs::File;
use std::io::Write;
use std::mem::ManuallyDrop;
use std::os::fd::{AsRawFd, BorrowedFd, FromRawFd};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use libcontainer::container::builder::ContainerBuilder;
use libcontainer::oci_spec::runtime::Spec;
use libcontainer::syscall::syscall::SyscallType;
use libcontainer::workload::{
    Executor, ExecutorError, ExecutorSetEnvsError, ExecutorValidationError,
};
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, unshare};
use nix::sys::socket::MsgFlags;
use weft_image::config::merge_env;

use super::process::{Command, NOT_EXECUTABLE, Refused, die_with_parent, enter_dir, set_limits};
use super::{confine::confine, diagnosis, terminal, user::chown_stdio, volumes};
use crate::spec::{is_slave, own_mounts};
use crate::user::{self, Identity};
use crate::{
    ContainerConfig, EXIT_NOT_STARTED, Error, Mount, NetNamespace, Ulimit,
    capabilities::DeviceGuard, cgroup, chain, codec, confinement::Confinement, host_mounts::Trees,
    layout::Layout, mounts, namespaces, rootfs, secrets, stored::StoredContainer, ulimits,
    user_namespace, volumes::Volumes,
};

const REPORT_FD: i32 = 3;
/// The shim's own program.
const SHIM_FD: i32 = 5;
/// Docker's settings that let any user bind any port, and ping.
const OPEN_TO_ALL_USERS: [(&str, &str); 2] =
    [("ip_unprivileged_port_start", "0"), ("ping_group_range", "0 2147483647")];

pub(super) fn main(run: PathBuf, state: PathBuf, network: Option<PathBuf>) -> ExitCode {
    match create(&Layout { run, state }, network.as_deref()) {
        Ok(pid) => {
            report(&format!("pid {pid}\n"));
            ExitCode::SUCCESS
        }
        Err(refused) => {
            report_error(&refused);
            ExitCode::FAILURE
        }
    }
}

fn create(layout: &Layout, network: Option<&Path>) -> Result<i32, Refused> {
    let StoredContainer { config, applied, image, layer } =
        StoredContainer::load(layout).map_err(refused)?.ok_or_else(|| Refused {
            code: EXIT_NOT_STARTED,
            reason: "the container's configuration is missing".into(),
        })?;
    config.spec.ulimits.iter().try_for_each(ulimits::make_room).map_err(|e| refused(e.into()))?;
    user_namespace::set_oom_score(config.spec.oom_score_adj).map_err(refused)?;
    let room = cgroup::Room::open(&applied, config.spec.limits.pids);
    cgroup::join(&applied.dirs).map_err(refused)?;
    let trees = Trees::open(&config).map_err(refused)?;
    private_mounts(&config.spec.mounts).map_err(refused)?;
    namespaces::share_shm(&config.spec, layout).map_err(refused)?;
    // A device cgroup restricts device files; without one, the mount must disable them.
    let guarded = config.allows_all_devices() || applied.guard() == DeviceGuard::Cgroup;
    let flags = if guarded { MsFlags::empty() } else { MsFlags::MS_NODEV };
    rootfs::mount_overlay(&image, layer, layout, flags, config.volatile).map_err(refused)?;
    let node_volumes = Volumes::new(layout.node_state());
    let has_run = layout.ran().exists();
    volumes::provide(
        &config.id,
        &config.spec.mounts,
        &node_volumes,
        &layout.root(),
        network,
        has_run,
    )
    .map_err(refused)?;
    // Without the record, the next start only fills the empty volumes again.
    let _ = std::fs::write(layout.ran(), "");
    super::subpaths::provide(&config.spec.mounts, layout).map_err(refused)?;
    let identity = user::find_in(&layout.root(), &config.spec.user, &config.groups())
        .map_err(|e| Refused { code: NOT_EXECUTABLE, reason: e.to_string() })?;
    chown_stdio(&identity);
    secrets::provide(&config.spec.secrets, layout).map_err(refused)?;
    rootfs::make_dirs_inside(&layout.root(), config.cwd()).map_err(refused)?;
    set_network(&config).map_err(refused)?;
    bind_cgroups(layout, &applied).map_err(refused)?;
    mounts::complete_links(&layout.root(), &own_mounts(&config, layout)).map_err(refused)?;
    mounts::take_over_proc(layout).map_err(refused)?;
    mounts::make_early(layout).map_err(refused)?;
    hide_cgroups().map_err(refused)?;
    let log = diagnosis::Log::start().map_err(Error::os("pipe")).map_err(refused)?;
    let pid = build(&config, layout, &applied, identity, log, trees).map_err(|unexplained| {
        diagnosis::repeat(&config, layout).err().map_or(unexplained, refused)
    })?;
    room.map_or(Ok(()), cgroup::Room::close).map_err(refused)?;
    volumes::hand_over(&config.spec.mounts, &node_volumes, pid).map_err(refused)?;
    Ok(pid)
}

/// Enters a new mount namespace whose mounts do not propagate to the host.
pub(super) fn private_mounts(wanted: &[Mount]) -> Result<(), Error> {
    unshare(CloneFlags::CLONE_NEWNS)
        .map_err(|e| Error::Os { what: "unshare", source: e.into() })?;
    let receives = wanted.iter().any(is_slave);
    let flags = MsFlags::MS_REC | if receives { MsFlags::MS_SLAVE } else { MsFlags::MS_PRIVATE };
    mount(None::<&str>, "/", None::<&str>, flags, None::<&str>)
        .map_err(|e| Error::Os { what: "make mounts private", source: e.into() })
}

/// Sets the kernel settings of the network namespace, which is already the container's.
fn set_network(config: &ContainerConfig) -> Result<(), Error> {
    if config.network == NetNamespace::Own {
        // The data plane sets these only if the container has a network. A user namespace may lack
        // the groups, and then the kernel's values stay.
        for (name, value) in OPEN_TO_ALL_USERS {
            let _ = std::fs::write(Path::new("/proc/sys/net/ipv4").join(name), value);
        }
    }
    diagnosis::set_sysctls(config, |name| name.starts_with("net."))
}

/// Binds the container's cgroups of version 1 to the paths that the bundle mounts them from.
fn bind_cgroups(layout: &Layout, applied: &cgroup::Applied) -> Result<(), Error> {
    for (controller, dir) in &applied.v1 {
        let at = layout.cgroup(controller.name());
        mount(Some(dir), &at, None::<&str>, MsFlags::MS_BIND, None::<&str>).map_err(|e| {
            Error::Io { what: "cannot show cgroup", path: dir.into(), source: e.into() }
        })?;
    }
    Ok(())
}

/// Hides the cgroup file systems from the runtime library, which would move this process to a
/// cgroup of its own choice on every hierarchy, and fail on an unexpected layout. It treats an
/// empty tmpfs as a host without controllers.
fn hide_cgroups() -> Result<(), Error> {
    const CGROUPS: &str = "/sys/fs/cgroup";
    if !Path::new(CGROUPS).is_dir() {
        return Ok(());
    }
    // Also fails if nothing is mounted there, which is fine.
    if umount2(CGROUPS, MntFlags::MNT_DETACH).is_err() && user_namespace::has_locked_cgroups() {
        return user_namespace::cover_cgroups(CGROUPS);
    }
    mount(Some("tmpfs"), CGROUPS, Some("tmpfs"), MsFlags::MS_RDONLY, None::<&str>)
        .map_err(|e| Error::Io { what: "cannot cover", path: CGROUPS.into(), source: e.into() })
}

fn build(
    config: &ContainerConfig,
    layout: &Layout,
    applied: &cgroup::Applied,
    identity: Identity,
    log: diagnosis::Log,
    trees: Trees,
) -> Result<i32, Refused> {
    let confinement = Confinement::of(config, applied.guard()).map_err(refused)?;
    let mut env = config.effective_env();
    if !config.spec.env.iter().any(|entry| entry.starts_with("HOME=")) {
        env = merge_env(&env, &[format!("HOME={}", identity.home)]);
    }
    let mut command = Command::new(&config.spec.command(), &env)?;
    if config.spec.init {
        command = command.under(SHIM_FD);
    }
    let has_own_dev =
        !config.spec.mounts.iter().any(|one| Path::new(one.target()) == Path::new("/dev"));
    let (container, _) = ContainerBuilder::new(config.id.to_string(), SyscallType::default())
        .with_executor(Exec {
            command,
            cwd: config.cwd().to_owned(),
            confinement,
            identity,
            terminal: config.spec.tty,
            ulimits: config.spec.ulimits.clone(),
            trees,
            has_own_dev,
        })
        .with_root_path(layout.library())
        .and_then(ContainerBuilder::validate_id)
        .and_then(|it| it.as_init(layout.bundle()).with_systemd(false).with_detach(true).build())
        .map_err(|error| {
            let cause = log.cause().map(|cause| format!(": {cause}")).unwrap_or_default();
            let reason = user_namespace::explain_refusal(chain(&error) + &cause);
            Refused { code: EXIT_NOT_STARTED, reason }
        })?;
    container.pid().map(|pid| pid.as_raw()).ok_or_else(|| Refused {
        code: EXIT_NOT_STARTED,
        reason: "the container has no process".into(),
    })
}

/// Callbacks of the library in the container's first process, which still runs as the host's root.
#[derive(Clone)]
struct Exec {
    command: Command,
    cwd: PathBuf,
    confinement: Confinement,
    identity: Identity,
    terminal: bool,
    ulimits: Vec<Ulimit>,
    trees: Trees,
    /// False if /dev is a mount of the user.
    has_own_dev: bool,
}

impl Executor for Exec {
    /// Runs before the start, so that a missing command is reported while nothing runs yet.
    fn validate(&self, _: &Spec) -> Result<(), ExecutorValidationError> {
        self.enter().and_then(|()| self.command.find()).map(drop).map_err(|refused| {
            report_error(&refused);
            ExecutorValidationError::ArgValidationError(refused.reason)
        })
    }

    /// Does nothing: the environment is passed to exec.
    fn setup_envs(
        &self,
        _: std::collections::HashMap<String, String>,
    ) -> Result<(), ExecutorSetEnvsError> {
        Ok(())
    }

    fn exec(&self, _: &Spec) -> Result<(), ExecutorError> {
        let Err(refused) = self.become_command();
        report_error(&refused);
        // The library would replace the exit code, and destructors belong to the parent.
        // SAFETY: _exit takes a plain value and does not return.
        unsafe { libc::_exit(refused.code) }
    }
}

impl Exec {
    /// Enters the working directory, which may be in a volume that was not mounted when the other
    /// directories were created.
    fn enter(&self) -> Result<(), Refused> {
        if !self.cwd.exists() {
            rootfs::make_dirs_inside(Path::new("/"), &self.cwd).map_err(refused)?;
        }
        enter_dir(&self.cwd)
    }

    fn become_command(&self) -> Result<Infallible, Refused> {
        die_with_parent();
        if self.terminal {
            take_terminal(&self.identity, self.has_own_dev)?;
        }
        self.trees.attach().map_err(refused)?;
        set_limits(&self.ulimits)?;
        confine(&self.confinement, &self.identity)?;
        let file = self.command.find()?;
        self.command.run(&file)
    }
}

/// Creates a terminal, passes its master side to the shim, and waits until the shim has set its
/// size.
fn take_terminal(identity: &Identity, as_console: bool) -> Result<(), Refused> {
    let made = || -> std::io::Result<()> {
        let (master, own) = terminal::open_terminal()?;
        // SAFETY: the shim opened descriptor 3 for us, and it stays open until exec.
        let report = unsafe { BorrowedFd::borrow_raw(REPORT_FD) };
        codec::send(report, b"terminal\n", &[master.as_raw_fd()], MsgFlags::empty())?;
        // If the shim has exited, this process is killed too.
        let _ = nix::unistd::read(report, &mut [0; 2])?;
        // The first process of a container may lead its session already.
        let _ = nix::unistd::setsid();
        terminal::take(&own)?;
        if as_console {
            terminal::show_as_console(&own)?;
        }
        terminal::become_stdio([&own, &own, &own])?;
        chown_stdio(identity);
        Ok(())
    };
    made().map_err(|e| Refused { code: EXIT_NOT_STARTED, reason: format!("terminal: {e}") })
}

fn refused(error: Error) -> Refused {
    Refused { code: EXIT_NOT_STARTED, reason: user_namespace::describe(&error) }
}

fn report_error(refused: &Refused) {
    report(&format!("error {} {}\n", refused.code, refused.reason.replace('\n', " ")));
}

fn report(line: &str) {
    // SAFETY: the shim opened descriptor 3 for this, and ManuallyDrop keeps it open for later
    // reports.
    let mut file = ManuallyDrop::new(unsafe { File::from_raw_fd(REPORT_FD) });
    // Fails only if the shim has exited.
    let _ = file.write_all(line.as_bytes());
}
