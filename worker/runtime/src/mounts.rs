//! Mounts that the runtime library cannot make.
//!
//! The library sets mount attributes with mount_setattr(2), which kernels before 5.12 lack, so there
//! it gets no mounts. The helper creates them with mount(2) before it calls the library. Those that
//! show the container's namespaces are created by a hook that runs in them.
//!
//! On all kernels, the hook also makes the mounts that cover devices. The library creates devices
//! after its mounts, so it would fail on the host's files or replace them. And the hook makes the
//! mounts in /proc, most of which the library refuses.

use std::collections::BTreeSet;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::{Path, PathBuf};

use libcontainer::oci_spec::runtime::{Hook, Mount, Spec};
use libcontainer::rootfs::utils::{is_bind, parse_mount};
use nix::errno::Errno;
use nix::mount::{MsFlags, mount};

use crate::mount_points::{open, open_or_create, resolve};
use crate::{Error, chain, layout::Layout, proc_mounts, verbs::MOUNT};

/// File systems that show the namespaces of the process that mounts them.
const NAMESPACED: [&str; 2] = ["proc", "mqueue"];
/// Cgroup file systems show a namespace, too. The library would also mistake mounted ones for the
/// host's.
const CGROUPS: &str = "/sys/fs/cgroup";
/// Files that the library creates in /dev of every container.
const IN_DEV: &str = "fd full kcore null ptmx random stderr stdin stdout tty urandom zero";

/// Whether the kernel lacks mount_setattr(2), which the library needs for every mount.
pub(crate) fn library_cannot_mount() -> bool {
    // SAFETY: with an invalid descriptor, the kernel checks nothing else and changes nothing.
    let done = unsafe {
        let none = std::ptr::null::<libc::mount_attr>();
        libc::syscall(libc::SYS_mount_setattr, -1, c"".as_ptr(), 0, none, 0)
    };
    Errno::result(done) == Err(Errno::ENOSYS)
}

/// Removes these mounts from a bundle's `config.json`: those for [`make_early`] are written to a
/// separate file, the others are passed to a hook.
pub(crate) fn take_over(spec: &mut Spec, layout: &Layout) -> Result<(), Error> {
    let devices = spec.linux().iter().flat_map(|linux| linux.devices().iter().flatten());
    let mut devices = Vec::from_iter(devices.map(|device| device.path().clone()));
    devices.extend(IN_DEV.split(' ').map(|name| Path::new("/dev").join(name)));
    let is_old_kernel = library_cannot_mount();
    let mut covered: Vec<PathBuf> = Vec::new();
    let all = spec.mounts_mut().replace(Vec::new()).into_iter().flatten();
    let (late, early): (Vec<_>, Vec<_>) = all.partition(|mount: &Mount| {
        let (target, kind) = (mount.destination(), mount.typ().as_deref().unwrap_or_default());
        if kind == "bind" && devices.iter().any(|device| device.starts_with(target)) {
            covered.push(target.clone());
        }
        let is_namespaced = NAMESPACED.contains(&kind) || target.starts_with(CGROUPS);
        covered.iter().any(|dir| target.starts_with(dir)) || (is_old_kernel && is_namespaced)
    });
    let file = layout.mounts();
    let failed = |error: io::Error| Error::io("cannot write", &file)(error);
    if !late.is_empty() {
        add_hook(spec, layout, &late).map_err(failed)?;
    }
    if is_old_kernel {
        let text = serde_json::to_string(&early).map_err(|error| failed(error.into()))?;
        return std::fs::write(&file, text).map_err(failed);
    }
    spec.set_mounts(Some(early));
    Ok(())
}

/// Passes the mounts of a written bundle that lead into /proc to a hook. The root file system must
/// be mounted, because they may get there by its links, such as /etc/mtab.
pub(crate) fn take_over_proc(layout: &Layout) -> Result<(), Error> {
    let path = layout.bundle().join("config.json");
    let root = layout.root();
    let rewrite = || -> io::Result<()> {
        let mut spec: Spec = serde_json::from_slice(&std::fs::read(&path)?)?;
        let all = spec.mounts_mut().take().into_iter().flatten();
        let (late, early): (Vec<_>, Vec<_>) =
            all.partition(|mount| proc_mounts::target(&root, mount).is_some());
        if late.is_empty() {
            return Ok(());
        }
        spec.set_mounts(Some(early));
        add_hook(&mut spec, layout, &late)?;
        // A restart reads the bundle again, so a crash must not leave half of it.
        weft_proto::file::replace(&path, &serde_json::to_vec(&spec)?)
    };
    rewrite().map_err(Error::io("cannot update", &path))
}

fn add_hook(spec: &mut Spec, layout: &Layout, mounts: &[Mount]) -> io::Result<()> {
    let root = layout.root().display().to_string();
    let args = ["weft".into(), MOUNT.into(), root, serde_json::to_string(mounts)?];
    let mut hook = Hook::default();
    hook.set_path("/proc/self/exe".into()).set_args(Some(args.into()));
    let hooks = spec.hooks_mut().get_or_insert_default();
    hooks.create_container_mut().get_or_insert_default().push(hook);
    Ok(())
}

/// Creates the mounts listed in the file, if it exists. The root file system is already mounted, in
/// this process's own mount namespace.
pub(crate) fn make_early(layout: &Layout) -> Result<(), Error> {
    let path = layout.mounts();
    match std::fs::read_to_string(&path) {
        Ok(text) => make_all(&layout.root(), &parse_mounts(&layout.root(), &text)?),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(Error::io("cannot read", path)(error)),
    }
}

/// Entry point of the hook: `__container-mount ROOT MOUNTS`.
pub(crate) fn hook(root: &Path, mounts: &str) -> Result<(), String> {
    for mount in parse_mounts(root, mounts).map_err(|error| chain(&error))? {
        proc_mounts::adapt(root, &mount)
            .and_then(|adapted| make(root, &adapted))
            .map_err(|source| chain(&Error::io("cannot mount", mount.destination())(source)))?;
    }
    Ok(())
}

/// Creates the missing targets of the image's links on the way to the mount points, which the
/// library does not do.
pub(crate) fn complete_links(root: &Path, mounts: &[Mount]) -> Result<(), Error> {
    let targets = BTreeSet::from_iter(mounts.iter().map(|mount| mount.destination().as_path()));
    for mount in mounts {
        let target = mount.destination();
        let failed = |source| Error::io("cannot mount", target)(source);
        // Below another mount, the links of the image are covered.
        if !target.ancestors().skip(1).any(|outer| targets.contains(outer))
            && resolve(root, target).map_err(failed)? != *target
        {
            let bound = mount.source().as_deref().filter(|_| is_bind(mount));
            open_or_create(root, target, bound).map_err(failed)?;
        }
    }
    Ok(())
}

fn parse_mounts(root: &Path, json: &str) -> Result<Vec<Mount>, Error> {
    serde_json::from_str(json)
        .map_err(|error| Error::io("cannot read the mounts of", root)(error.into()))
}

pub(super) fn make_all(root: &Path, mounts: &[Mount]) -> Result<(), Error> {
    for mount in mounts {
        let target = mount.destination();
        make(root, mount).map_err(|source| Error::io("cannot mount", target)(source))?;
    }
    Ok(())
}

/// Creates one mount, whose destination is a path in `root`.
pub(super) fn make(root: &Path, wanted: &Mount) -> io::Result<()> {
    let options = parse_mount(wanted).map_err(io::Error::other)?;
    // The library uses another version of this type.
    let mut flags = MsFlags::from_bits_truncate(options.flags.bits());
    let has = |name: &str| wanted.options().iter().flatten().any(|option| option == name);
    if has("rro") {
        flags |= MsFlags::MS_RDONLY;
    }
    // Without mount_setattr(2), the mounts below a read-only one would stay writable, so they are
    // left out.
    let is_tree = has("rbind") && !(has("rro") && library_cannot_mount());
    flags.set(MsFlags::MS_REC, is_tree);
    let source = wanted.source().as_deref();
    let kind = wanted.typ().as_deref();
    let target = open_or_create(root, wanted.destination(), source.filter(|_| is_bind(wanted)))?;
    let nothing = None::<&str>;
    if is_bind(wanted) {
        let how = flags & (MsFlags::MS_BIND | MsFlags::MS_REC);
        mount(source, &by_descriptor(&target), nothing, how, nothing)?;
    } else {
        // The file system may be mounted elsewhere, too: only this mount becomes read-only.
        let (flags, data) = (flags - MsFlags::MS_RDONLY, options.data.join(","));
        mount(source, &by_descriptor(&target), kind, flags, Some(data.as_str()))?;
    }
    // The old descriptor refers to the directory below the new mount.
    let target = open(root, wanted.destination())?;
    let attributes = (flags - MsFlags::MS_REC) | MsFlags::MS_BIND | MsFlags::MS_REMOUNT;
    mount(nothing, &by_descriptor(&target), nothing, attributes, nothing)?;
    if is_tree && has("rro") {
        make_tree_read_only(&target)?;
    }
    let propagation =
        MsFlags::MS_REC | if has("rslave") { MsFlags::MS_SLAVE } else { MsFlags::MS_PRIVATE };
    Ok(mount(nothing, &by_descriptor(&target), nothing, propagation, nothing)?)
}

fn make_tree_read_only(tree: &OwnedFd) -> io::Result<()> {
    let attributes = libc::mount_attr {
        attr_set: libc::MOUNT_ATTR_RDONLY,
        attr_clr: 0,
        propagation: 0,
        userns_fd: 0,
    };
    let (flags, size) = (libc::AT_EMPTY_PATH | libc::AT_RECURSIVE, size_of_val(&attributes));
    // SAFETY: the path and the attributes outlive the call, which only reads them.
    let done = unsafe {
        libc::syscall(
            libc::SYS_mount_setattr,
            tree.as_raw_fd(),
            c"".as_ptr(),
            flags,
            &raw const attributes,
            size,
        )
    };
    Ok(Errno::result(done).map(drop)?)
}

fn by_descriptor(target: &OwnedFd) -> PathBuf {
    format!("/proc/self/fd/{}", target.as_raw_fd()).into()
}
