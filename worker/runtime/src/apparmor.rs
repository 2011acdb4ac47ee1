//! AppArmor profiles of containers.
//!
//! The kernel gives an unconfined process the host's profile for each path that it executes, also
//! if the path is in a container: Fedora's `sudo` then fails under Ubuntu's profile for
//! `unix_chkpwd`. A confined process passes its profile on, so every container gets one.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;
use std::process::{Command, Stdio};

use nix::fcntl::{OFlag, OpenHow, ResolveFlag, openat2};
use nix::sys::statfs::{PROC_SUPER_MAGIC, fstatfs};
use parking_lot::Mutex;
use weft_model::spec::{APPARMOR_OF_DOCKER, APPARMOR_UNCONFINED, ContainerSpec, Field, Invalid};

use super::capabilities::{self, DeviceGuard};
use super::namespaces::on_own_thread;
use super::{Access, ContainerConfig, Error, Mount};

const DEFAULT: &str = "weft-default";
const RELAXED: &str = "weft-relaxed";
const PROFILES: &str = include_str!("apparmor/profiles");
/// Later versions of the language give the rules for sockets another meaning. Parsers without this
/// file know no versions.
const ABI: (&str, &str) = ("/etc/apparmor.d/abi/3.0", "abi <abi/3.0>,\n");
const ENABLED: &str = "/sys/module/apparmor/parameters/enabled";
/// One line for each profile in the kernel: `NAME (MODE)`.
const LOADED: &str = "/sys/kernel/security/apparmor/profiles";
const PARSER: &str = "apparmor_parser";

/// Whether this host's containers get a profile.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AppArmor {
    Off,
    /// Weft's profiles are in the kernel.
    Ready,
    /// AppArmor is on, but the program that loads profiles is not installed.
    NoParser,
    /// AppArmor is on, but loading has failed for this reason.
    Refused(String),
}

impl AppArmor {
    /// Loads Weft's profiles where AppArmor is on. The first call replaces those of another
    /// release, and later ones restore what `aa-remove-unknown` has removed.
    pub fn prepare() -> Self {
        static LAST: Mutex<Option<AppArmor>> = Mutex::new(None);
        if !fs::read(ENABLED).is_ok_and(|flag| flag.starts_with(b"Y")) {
            return Self::Off;
        }
        let mut last = LAST.lock();
        let is_current = match &*last {
            Some(Self::Ready) => [DEFAULT, RELAXED].into_iter().all(|name| !is_missing(name)),
            Some(Self::Refused(_)) => true,
            Some(Self::Off | Self::NoParser) | None => false,
        };
        if !is_current {
            *last = None;
        }
        last.get_or_insert_with(load).clone()
    }

    /// Describes the state in a few words; empty if AppArmor is off.
    pub fn summary(&self) -> String {
        match self {
            Self::Off => String::new(),
            Self::Ready => DEFAULT.to_owned(),
            Self::NoParser => format!("not used: {PARSER} is missing"),
            Self::Refused(why) => format!("not used: {why}"),
        }
    }
}

fn load() -> AppArmor {
    match run_parser() {
        Ok(state) => state,
        Err(error) if error.kind() == io::ErrorKind::NotFound => AppArmor::NoParser,
        Err(error) => AppArmor::Refused(format!("{PARSER}: {error}")),
    }
}

fn run_parser() -> io::Result<AppArmor> {
    let path = format!("{}:/usr/sbin:/sbin", std::env::var("PATH").unwrap_or_default());
    let mut parser = Command::new(PARSER);
    parser.args(["--replace", "--skip-cache", "--quiet"]).env("PATH", path.trim_start_matches(':'));
    let mut parser =
        parser.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped()).spawn()?;
    let abi = if Path::new(ABI.0).exists() { ABI.1 } else { "" };
    if let Some(mut input) = parser.stdin.take() {
        // A parser that has stopped reading gives its reason below.
        let _ = input.write_all([abi, PROFILES].concat().as_bytes());
    }
    let output = parser.wait_with_output()?;
    if output.status.success() {
        // The profile of an LXC guest, or of the daemon, may forbid a change to others.
        return Ok(match on_own_thread(|| enter(DEFAULT)) {
            Ok(()) => AppArmor::Ready,
            Err(error) => AppArmor::Refused(format!("cannot change to {DEFAULT}: {error}")),
        });
    }
    let said = String::from_utf8_lossy(&output.stderr);
    let said = said.split_whitespace().collect::<Vec<_>>().join(" ");
    Ok(AppArmor::Refused(format!("{PARSER} failed ({}): {said}", output.status)))
}

/// Whether the kernel's list can be read, and lacks the profile.
fn is_missing(name: &str) -> bool {
    let has = |line: &str| line.rsplit_once(" (").is_some_and(|(listed, _)| listed == name);
    fs::read_to_string(LOADED).is_ok_and(|list| !list.lines().any(has))
}

/// Returns the profile for the next run of a container; empty if it gets none.
///
/// # Errors
/// `Invalid` if the container names a profile that is not loaded.
pub(super) fn choose(config: &ContainerConfig) -> Result<String, Error> {
    choose_in(AppArmor::prepare(), Path::new(LOADED).exists(), config)
}

/// `can_load` tells whether the kernel's interface for profiles is mounted.
fn choose_in(state: AppArmor, can_load: bool, config: &ContainerConfig) -> Result<String, Error> {
    if state == AppArmor::Off {
        return Ok(String::new());
    }
    let name = wanted(config)?;
    let given = &config.spec.apparmor_profile;
    let refuse = |reason: String, hint: &str| {
        Err(Invalid::new(Field::ApparmorProfile, given, reason).hint(hint).into())
    };
    match name {
        APPARMOR_UNCONFINED => Ok(name.to_owned()),
        DEFAULT | RELAXED if state == AppArmor::Ready => Ok(name.to_owned()),
        // As in Docker, a host that cannot load any profile counts as one without AppArmor.
        DEFAULT | RELAXED if given.is_empty() && (state == AppArmor::NoParser || !can_load) => {
            Ok(String::new())
        }
        DEFAULT | RELAXED => refuse(
            format!("AppArmor is {}", state.summary()),
            "see weft doctor; to run without a profile: --security-opt apparmor=unconfined",
        ),
        _ if is_missing(name) => {
            refuse("not loaded on this node".to_owned(), "apparmor_parser --replace FILE")
        }
        _ => Ok(name.to_owned()),
    }
}

fn wanted(config: &ContainerConfig) -> Result<&str, Error> {
    let spec = &config.spec;
    let is_admin = capabilities::of(config, DeviceGuard::Cgroup)?.contains("CAP_SYS_ADMIN");
    Ok(match spec.apparmor_profile.as_str() {
        "" if spec.privileged => APPARMOR_UNCONFINED,
        "" if is_admin || opens_the_host(spec) => RELAXED,
        "" | APPARMOR_OF_DOCKER => DEFAULT,
        named => named,
    })
}

/// Whether an option grants something that the default profile would take back.
fn opens_the_host(spec: &ContainerSpec) -> bool {
    let writes_to_kernel = |mount: &Mount| {
        let target = Path::new(mount.target());
        matches!(mount, Mount::Bind { access: Access::ReadWrite, .. })
            && (target.starts_with("/proc") || target.starts_with("/sys"))
    };
    spec.seccomp_unconfined
        || spec.system_paths_unconfined
        || spec.pid.is_shared()
        || spec.mounts.iter().any(writes_to_kernel)
}

/// Puts the program that this thread executes next under a profile that [`choose`] has returned.
pub(super) fn enter(profile: &str) -> io::Result<()> {
    let (file, verb) = match profile {
        "" | APPARMOR_UNCONFINED => return Ok(()),
        // A change at exec would cancel the signal that ends the process with its parent.
        DEFAULT | RELAXED => ("current", "changeprofile"),
        // Other profiles need not allow the steps up to exec.
        _ => ("exec", "exec"),
    };
    // The container's mounts could cover the file with one that accepts any text.
    let proc = File::open("/proc")?;
    if fstatfs(&proc)?.filesystem_type() != PROC_SUPER_MAGIC {
        return Err(io::Error::other("/proc is covered by another file system"));
    }
    let how = OpenHow::new()
        .flags(OFlag::O_WRONLY | OFlag::O_CLOEXEC)
        .resolve(ResolveFlag::RESOLVE_NO_XDEV | ResolveFlag::RESOLVE_BENEATH);
    let attribute = openat2(&proc, format!("thread-self/attr/apparmor/{file}").as_str(), how)?;
    File::from(attribute).write_all(format!("{verb} {profile}").as_bytes())
}

#[cfg(test)]
mod tests {
    use weft_model::spec::Namespace;

    use super::*;
    use crate::{ContainerId, Image, Missing};

    #[test]
    fn container_does_not_start_without_a_profile_that_the_kernel_has_refused() {
        let id = ContainerId::new("c").unwrap();
        let config = ContainerConfig::new(id, Image::Rootfs("/".into()), Vec::new());
        let refused = || AppArmor::Refused("no memory".to_owned());
        let error = choose_in(refused(), true, &config).unwrap_err().to_string();
        assert!(error.contains("no memory"), "{error}");
        assert_eq!(choose_in(refused(), false, &config).unwrap(), "");
        assert_eq!(choose_in(AppArmor::Ready, true, &config).unwrap(), DEFAULT);
    }

    fn profile(change: impl FnOnce(&mut ContainerSpec)) -> String {
        let id = ContainerId::new("c").unwrap();
        let mut config = ContainerConfig::new(id, Image::Rootfs("/".into()), Vec::new());
        change(&mut config.spec);
        wanted(&config).unwrap().to_owned()
    }

    #[test]
    fn default_profile_takes_back_no_option() {
        let bind = |target: &str, access| Mount::Bind {
            source: "/sys".into(),
            target: target.into(),
            access,
            missing: Missing::Refuse,
            propagation: Default::default(),
            sharing: Default::default(),
        };
        assert_eq!(profile(|_| ()), DEFAULT);
        assert_eq!(profile(|spec| spec.cap_add.push("NET_ADMIN".into())), DEFAULT);
        assert_eq!(profile(|spec| spec.mounts.push(bind("/sys", Access::ReadOnly))), DEFAULT);
        assert_eq!(profile(|spec| spec.mounts.push(bind("/system", Access::ReadWrite))), DEFAULT);
        assert_eq!(profile(|spec| spec.mounts.push(bind("/sys/bus", Access::ReadWrite))), RELAXED);
        assert_eq!(profile(|spec| spec.cap_add.push("sys_admin".into())), RELAXED);
        assert_eq!(profile(|spec| spec.pid = Namespace::Host), RELAXED);
        assert_eq!(profile(|spec| spec.privileged = true), "unconfined");
    }

    #[test]
    fn named_profile_wins() {
        for (given, chosen) in [("own", "own"), ("docker-default", DEFAULT)] {
            let named = |spec: &mut ContainerSpec| {
                (spec.privileged, spec.apparmor_profile) = (true, given.to_owned());
            };
            assert_eq!(profile(named), chosen);
        }
    }
}
