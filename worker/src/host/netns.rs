//! Identification and checks of external network namespaces.

use std::{
    fs::{self, File, OpenOptions},
    io,
    os::unix::fs::{MetadataExt as _, OpenOptionsExt as _},
    path::{Path, PathBuf},
};

use nix::sched::{CloneFlags, setns};
use serde::{Deserialize, Serialize};

/// Maximum length of an interface name (IFNAMSIZ without the final NUL).
const IFNAME_MAX: usize = 15;
/// ID of the current boot: inode and process numbers are only valid until the next one.
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

/// Identifies a namespace on this host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    device: u64,
    inode: u64,
    boot: String,
}

/// Reason why a namespace cannot be attached.
#[derive(Debug, thiserror::Error)]
pub enum NetnsError {
    #[error("{path} is not an absolute path")]
    Relative { path: PathBuf },
    #[error("cannot open {path}: {source}")]
    Open { path: PathBuf, source: io::Error },
    #[error("{path} is not a network namespace")]
    Other { path: PathBuf },
    #[error("{path} is the host's own network namespace")]
    Host { path: PathBuf },
    #[error(
        "invalid --ifname {name:?}: must have 1 to {IFNAME_MAX} printable characters, no / and no :"
    )]
    BadName { name: String },
    #[error("{path} already has an interface {name}")]
    Interface { path: PathBuf, name: String },
    #[error("cannot examine {path}: {source}")]
    Look { path: PathBuf, source: io::Error },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RouteOwner {
    /// The namespace has no default routes, and gets Weft's.
    Ours,
    /// The namespace has its own default routes, which are kept.
    Theirs,
}

/// Examines the namespace at `path`, which is to get an interface `ifname`. Blocks.
///
/// # Errors
/// If it is not an absolute path of a network namespace other than the daemon's, or already has
/// such an interface.
pub fn inspect(path: &Path, ifname: Option<&str>) -> Result<(Identity, RouteOwner), NetnsError> {
    let own = || path.to_owned();
    ifname.map(check_ifname).transpose()?;
    if !path.is_absolute() {
        return Err(NetnsError::Relative { path: own() });
    }
    let open = |source| NetnsError::Open { path: own(), source };
    // Non-blocking, since a FIFO may have no writer.
    let file = OpenOptions::new()
        .read(true)
        .custom_flags(libc::O_NONBLOCK | libc::O_NOCTTY)
        .open(path)
        .map_err(open)?;
    let identity = identity_of(&file.metadata().map_err(open)?);
    let host = fs::metadata("/proc/self/ns/net").map_err(open)?;
    if identity == identity_of(&host) {
        return Err(NetnsError::Host { path: own() });
    }
    let look = |source| NetnsError::Look { path: own(), source };
    // `look_inside` moves its thread into the namespace, so it gets a thread of its own.
    let there = std::thread::scope(|scope| {
        let inside = std::thread::Builder::new().spawn_scoped(scope, || look_inside(&file));
        inside.map(|thread| thread.join())
    });
    let there = there.map_err(look)?.map_err(|_| look(io::ErrorKind::Other.into()))?;
    let (there, way_out) = there.map_err(|source| match source.raw_os_error() {
        Some(libc::EINVAL) => NetnsError::Other { path: own() },
        _ => NetnsError::Look { path: own(), source },
    })?;
    if let Some(name) = there.into_iter().find(|name| Some(name.as_str()) == ifname) {
        return Err(NetnsError::Interface { path: own(), name });
    }
    Ok((identity, way_out))
}

/// Whether `path` still refers to the namespace.
pub fn is_there(path: &Path, identity: &Identity) -> bool {
    fs::metadata(path).is_ok_and(|found| identity_of(&found) == *identity)
}

fn identity_of(found: &fs::Metadata) -> Identity {
    let boot = fs::read_to_string(BOOT_ID).unwrap_or_default().trim().to_owned();
    Identity { device: found.dev(), inode: found.ino(), boot }
}

/// Moves the calling thread into the namespace, and returns its interfaces and the owner of its
/// default routes.
fn look_inside(netns: &File) -> io::Result<(Vec<String>, RouteOwner)> {
    setns(netns, CloneFlags::CLONE_NEWNET)?;
    let text = fs::read_to_string("/proc/thread-self/net/dev")?;
    let names = text.lines().filter_map(|line| line.split_once(':'));
    let names = names.map(|(name, _)| name.trim().to_owned()).collect();
    let four = fs::read_to_string("/proc/thread-self/net/route")?;
    // The file is missing without IPv6.
    let six = fs::read_to_string("/proc/thread-self/net/ipv6_route").unwrap_or_default();
    Ok((names, way_out(&four, &six)))
}

/// Parses the kernel's route tables, as written by `fib_route_seq_show` and
/// `ipv6_route_native_seq_show`. For IPv4, the destination is the second field and the mask the
/// eighth. For IPv6, the prefix is the first, its length the second and the interface the last
/// field, which is lo for "unreachable".
pub(crate) fn way_out(four: &str, six: &str) -> RouteOwner {
    const NONE: &str = "00000000";
    let fields = |line: &str| line.split_whitespace().map(str::to_owned).collect::<Vec<_>>();
    let four = four.lines().map(fields).any(|f| f.len() > 7 && f[1] == NONE && f[7] == NONE);
    let six = six.lines().map(fields).any(|f| {
        f.len() == 10 && f[0].bytes().all(|byte| byte == b'0') && f[1] == "00" && f[9] != "lo"
    });
    if four || six { RouteOwner::Theirs } else { RouteOwner::Ours }
}

/// Checks an interface name like the kernel's `dev_valid_name`.
pub(crate) fn check_ifname(name: &str) -> Result<(), NetnsError> {
    let fits = (1..=IFNAME_MAX).contains(&name.len());
    let bytes = name.bytes().all(|byte| byte.is_ascii_graphic() && !b"/:".contains(&byte));
    if fits && bytes && ![".", "..", "lo"].contains(&name) {
        return Ok(());
    }
    Err(NetnsError::BadName { name: name.to_owned() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_namespaces_are_rejected_with_a_reason() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name);
        fs::write(path("file"), "").unwrap();
        nix::unistd::mkfifo(&path("pipe"), nix::sys::stat::Mode::S_IRWXU).unwrap();
        let words = |path: &Path| inspect(path, None).unwrap_err().to_string();
        assert!(words(&path("missing")).contains("No such file"));
        for name in ["file", "pipe"] {
            assert!(words(&path(name)).ends_with("is not a network namespace"), "{name}");
        }
        assert!(words(directory.path()).ends_with("is not a network namespace"));
        let mount = Path::new("/proc/self/ns/mnt");
        assert!(words(mount).ends_with("is not a network namespace"));
        let own = Path::new("/proc/self/ns/net");
        assert!(words(own).ends_with("the host's own network namespace"));
        assert!(words(Path::new("ns/net")).ends_with("not an absolute path"));
        for bad in ["", "lo", ".", "a/b", "a:b", "a b", "0123456789abcdef", "ü"] {
            assert!(matches!(inspect(own, Some(bad)), Err(NetnsError::BadName { .. })), "{bad:?}");
        }
    }

    #[test]
    fn default_routes_of_both_families_are_detected() {
        let header = "Iface Destination Gateway Flags RefCnt Use Metric Mask MTU Window IRTT\n";
        let subnet = format!("{header}eth0 0000140A 00000000 0001 0 0 0 00FFFFFF 0 0 0\n");
        let default = format!("{subnet}eth0 00000000 0101140A 0003 0 0 0 00000000 0 0 0\n");
        let zero = "0".repeat(32);
        let six = |dev: &str| format!("{zero} 00 {zero} 00 {zero} ffffffff 1 0 00200200 {dev}\n");
        assert_eq!(way_out(&subnet, &six("lo")), RouteOwner::Ours);
        assert_eq!(way_out(header, ""), RouteOwner::Ours);
        assert_eq!(way_out(&default, ""), RouteOwner::Theirs);
        assert_eq!(way_out(header, &six("eth0")), RouteOwner::Theirs);
    }

    #[test]
    fn namespace_is_identified_until_its_process_exits() {
        let mut child = std::process::Command::new("unshare")
            .args(["--net", "sleep", "infinity"])
            .spawn()
            .expect("unshare runs as root");
        let path = PathBuf::from(format!("/proc/{}/ns/net", child.id()));
        let deadline = std::time::Instant::now() + std::time::Duration::from_secs(10);
        let found = loop {
            match inspect(&path, Some("eth0")) {
                Ok((found, way_out)) => {
                    assert_eq!(way_out, RouteOwner::Ours);
                    break Ok(found);
                }
                // The child has not entered its namespace yet.
                Err(NetnsError::Host { .. }) if std::time::Instant::now() < deadline => {}
                Err(error) => break Err(error),
            }
        };
        let known = found.as_ref().is_ok_and(|found| is_there(&path, found));
        child.kill().unwrap();
        child.wait().unwrap();
        let found = found.unwrap();
        assert!(known);
        assert!(!is_there(&path, &found));
        let other = Identity { boot: "another".into(), ..found.clone() };
        assert_ne!(other, found);
    }
}
