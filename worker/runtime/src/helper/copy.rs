//! `__container-copy REQUEST`: reads or writes files of a container. Archives pass through standard
//! input and output, and the reason for a failure through standard error.
//!
//! The container's root becomes the root of this process, so that the kernel keeps every symbolic link
//! inside, whatever the container does meanwhile.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use caps::{CapSet, Capability};
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, setns};
use serde::{Deserialize, Serialize};
use weft_image::copy::{Owners, entry_name, pack, unpack};
use weft_proto::{Message as _, v1::PathStat};

use super::{create::private_mounts, volumes};
use crate::rootfs::{self, Layer};
use crate::{
    ContainerId, Error, chain, layout::Layout, mounts, spec, stored::StoredContainer,
    volumes::Volumes,
};

/// Exit code if the path does not exist.
pub(crate) const EXIT_MISSING: u8 = 2;
const BUFFER: usize = 64 << 10;
/// Enough for all files of the container, but not for those of other processes in /proc.
const CAPABILITIES: [Capability; 4] = [
    Capability::CAP_CHOWN,
    Capability::CAP_DAC_OVERRIDE,
    Capability::CAP_FOWNER,
    Capability::CAP_FSETID,
];

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CopyAction {
    /// Writes an encoded `PathStat`.
    Stat,
    Pack,
    Unpack,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Request {
    pub action: CopyAction,
    pub path: String,
    /// First process, if the container runs.
    pub pid: Option<i32>,
    /// Name under which plugins have mounted the volumes of a container that does not run.
    pub borrower: ContainerId,
    pub run: PathBuf,
    pub state: PathBuf,
    /// Directories with Weft's keys and state.
    pub protected: Vec<PathBuf>,
}

pub(super) fn main(request: &OsStr) -> ExitCode {
    let Ok(request) = serde_json::from_slice::<Request>(request.as_encoded_bytes()) else {
        return ExitCode::FAILURE;
    };
    let Err(error) = enter(&request).and_then(|()| act(&request)) else { return ExitCode::SUCCESS };
    eprint!("{}", chain(&error));
    if matches!(error, Error::NoSuchFile { .. }) { EXIT_MISSING.into() } else { ExitCode::FAILURE }
}

fn enter(request: &Request) -> Result<(), Error> {
    let layout = Layout { run: request.run.clone(), state: request.state.clone() };
    if request.pid.is_none() {
        mount_stopped(request, &layout)?;
    }
    let change_root = || -> io::Result<()> {
        nix::sys::prctl::set_dumpable(false)?;
        match request.pid {
            Some(pid) => {
                setns(File::open(format!("/proc/{pid}/ns/mnt"))?, CloneFlags::CLONE_NEWNS)?
            }
            None => std::os::unix::fs::chroot(layout.root())?,
        }
        std::env::set_current_dir("/")?;
        [CapSet::Effective, CapSet::Permitted]
            .into_iter()
            .try_for_each(|set| caps::set(None, set, &CAPABILITIES.into()))
            .map_err(io::Error::other)
    };
    change_root().map_err(Error::os("cannot enter the container"))
}

/// Mounts the files as a start would.
fn mount_stopped(request: &Request, layout: &Layout) -> Result<(), Error> {
    let refused = |reason: &str| Error::NotCopied { reason: reason.to_owned() };
    let StoredContainer { mut config, image, layer, .. } =
        StoredContainer::load(layout)?.ok_or_else(|| refused("the container was removed"))?;
    private_mounts(&[])?;
    // The container's run directory may be missing, and must stay as it is.
    cover(layout.run.parent().unwrap_or(&layout.run), MsFlags::empty())?;
    let root = layout.root();
    fs::create_dir_all(&root).map_err(Error::io("cannot create directory", &root))?;
    layer.create_mount_point(layout)?;
    rootfs::mount_overlay(&image, layer, layout, MsFlags::MS_NODEV, config.volatile)?;
    for hidden in image.iter().flat_map(|image| rootfs::hidden(image, &request.protected)) {
        cover(&root.join(hidden.strip_prefix("/").unwrap_or(&hidden)), MsFlags::MS_RDONLY)?;
    }
    volumes::provide(
        &request.borrower,
        &config.spec.mounts,
        &Volumes::new(layout.node_state()),
        &root,
        None,
        layout.ran().exists(),
    )?;
    super::subpaths::provide(&config.spec.mounts, layout)?;
    // They exist only while the container runs.
    config.spec.secrets.clear();
    mounts::make_all(&root, &spec::own_mounts(&config, layout))?;
    // Files written to a layer in memory would be lost.
    if config.spec.read_only || layer == Layer::Memory {
        let flags = MsFlags::MS_BIND | MsFlags::MS_REMOUNT | MsFlags::MS_RDONLY | MsFlags::MS_NODEV;
        mount(None::<&str>, &root, None::<&str>, flags, None::<&str>)
            .map_err(|errno| Error::io("cannot remount", &root)(errno.into()))?;
    }
    Ok(())
}

fn cover(dir: &Path, flags: MsFlags) -> Result<(), Error> {
    mount(Some("tmpfs"), dir, Some("tmpfs"), flags, None::<&str>)
        .map_err(|errno| Error::io("cannot cover", dir)(errno.into()))
}

fn act(request: &Request) -> Result<(), Error> {
    let (path, name) = (Path::new("/").join(&request.path), entry_name(&request.path));
    let meta = fs::symlink_metadata(&path).map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => {
            Error::NoSuchFile { reason: format!("no such file in the container: {path:?}") }
        }
        _ => Error::io("cannot access", &path)(error),
    })?;
    let mut out = BufWriter::with_capacity(BUFFER, io::stdout().lock());
    let done = match request.action {
        CopyAction::Stat => {
            let link_target = link_target(&path).unwrap_or_default().display().to_string();
            let modified = meta.modified().ok().map(Into::into);
            let stat = PathStat {
                name: name.to_owned(),
                size: meta.len(),
                mode: meta.mode(),
                modified,
                link_target,
            };
            out.write_all(&stat.encode_to_vec()).and_then(|()| out.flush())
        }
        CopyAction::Pack => pack(&path, name, Owners::Keep, out),
        CopyAction::Unpack => unpack(io::stdin().lock(), &path, Owners::Keep),
    };
    done.map_err(|error| Error::NotCopied { reason: chain(&error) })
}

fn link_target(path: &Path) -> Option<PathBuf> {
    let direct = path.parent()?.join(fs::read_link(path).ok()?);
    Some(fs::canonicalize(path).unwrap_or(direct))
}
