//! Nodes that are virtual machines.
//!
//! Reading order: `spec` describes a VM. `image` caches what it boots from, which `debian`, `kernel`
//! and `initramfs` build. `lab_disk` adds what belongs to one node, and `guest` has the scripts that
//! boot it. On the host, `supervisor` runs `qemu` and takes the place of the node's daemon. It is
//! connected by `link` to the `agent` in the VM. A command goes from `exec` to a `session`.
//! With `cloud`, a VM boots from the user's own image instead.

mod agent;
mod cards;
mod cloud;
mod debian;
mod exec;
mod frame;
mod image;
mod initramfs;
mod kernel;
mod lab_disk;
mod link;
mod program;
mod qemu;
mod session;
mod spec;
mod supervisor;
mod tool;

use std::{
    ffi::OsString,
    fs,
    io::{self, Read as _, Write as _},
    os::unix::{fs::symlink, net::UnixStream},
    path::Path,
    process::ExitCode,
    time::Duration,
};

use weft_docker_types::text::escape::one_line;

pub(crate) use cards::{Address, Card};
pub(crate) use cloud::Disk;
pub(crate) use lab_disk::Guest;
pub use spec::{Arch, CloudImage, Image, Kernel, Recipe, Release, System, Vm};

use crate::error::{About as _, Error, Result};
use qemu::Machine;
use tool::Tool;

/// The verbs of the helper processes.
pub(crate) const SUPERVISE: &str = "vm";
pub(crate) const EXEC: &str = "vm-exec";
pub(crate) const AGENT: &str = lab_disk::AGENT;
/// Time for the system in a VM to shut down. systemd waits 90 seconds for a service.
pub(crate) const STOP_TIMEOUT: Duration = Duration::from_secs(180);
/// Lines of the console that are shown when a VM does not boot.
const TAIL: usize = 30;
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// The frame of HTTP/2 that follows the preface.
const EMPTY_SETTINGS: &[u8] = b"\0\0\0\x04\0\0\0\0\0";

/// Checks that this machine can run these VMs, and builds the images that the cache lacks. Each VM
/// comes with the name and the program of its node.
pub(crate) fn prepare(vms: &[(&str, &Vm, &Path)]) -> Result {
    let mut tools = Vec::new();
    for (node, vm, program) in vms {
        program::check(node, vm, program)?;
        tools.push(Tool::qemu(vm.image.arch()));
        tools.extend([tool::QEMU_IMG, tool::MKE2FS, tool::SETPRIV, tool::LDD, tool::CP]);
        if let Some(recipe) = vm.image.recipe()
            && !image::directory(recipe)?.exists()
        {
            tools.extend(image::BUILD_TOOLS);
        }
    }
    tool::require(&tools)?;
    for (node, vm, _) in vms {
        if let Image::Cloud(image) = &vm.image {
            cloud::check_whole(node, &image.file)?;
        }
    }
    let needed: u64 = vms.iter().map(|(_, vm, _)| vm.memory_mib).sum();
    if let Some(free) = available_mib().filter(|free| needed > *free) {
        let why = format!("{needed} MiB do not fit into {free} MiB of free memory");
        return Err(Error::new("the lab's VMs", why).hint("reduce `memory`, or the number of VMs"));
    }
    let mut progress = |step: &str| drop(writeln!(io::stderr(), "{step}"));
    vms.iter()
        .filter_map(|(_, vm, _)| vm.image.recipe())
        .try_for_each(|recipe| image::ensure(recipe, &mut progress))
}

fn available_mib() -> Option<u64> {
    let text = fs::read_to_string("/proc/meminfo").ok()?;
    let value = text.lines().find_map(|line| line.strip_prefix("MemAvailable:"))?;
    Some(value.split_whitespace().next()?.parse::<u64>().ok()? >> 10)
}

/// Writes the files for a boot to the node's directory, and returns the argument of [`SUPERVISE`].
pub(crate) fn equip(dir: &Path, guest: &Guest<'_>) -> Result<String> {
    let vm = guest.vm;
    program::check(guest.name, vm, guest.program)?;
    let is_new = !dir.join(qemu::DISK).exists();
    match &vm.image {
        Image::Debian(recipe) => use_cached_image(dir, guest.name, recipe)?,
        Image::Cloud(image) if is_new => {
            cloud::write_seed(dir, guest)?;
            cloud::create_disk(dir, &image.file)?;
        }
        Image::Cloud(image) => cloud::check_unchanged(dir, guest.name, &image.file)?,
    }
    lab_disk::write(dir, guest, if is_new { &vm.files } else { &[] })?;
    let machine = Machine {
        image: vm.image.clone(),
        memory_mib: vm.memory_mib,
        cpus: vm.cpus,
        cards: guest.cards.clone(),
    };
    serde_json::to_string(&machine).about("a VM")
}

/// Creates the node's disk on top of an image of the cache, unless it exists.
fn use_cached_image(dir: &Path, node: &str, recipe: &Recipe) -> Result {
    let link = dir.join(qemu::IMAGE);
    if !dir.join(qemu::DISK).exists() {
        let _ = fs::remove_file(&link);
        symlink(image::directory(recipe)?, &link).about(link.display())?;
        let mut create = tool::QEMU_IMG.command();
        create.args(["create", "-q", "-f", "qcow2", "-F", "raw", "-b"]).current_dir(dir);
        create.args([&format!("{}/{}", qemu::IMAGE, image::DISK), qemu::DISK]);
        tool::run(&mut create, "cannot create the disk of a VM")?;
    } else if !link.exists() {
        let error = Error::new(format!("node {node}"), "its image has left the cache");
        return Err(error.hint("remove the lab, and create it again"));
    }
    Ok(())
}

/// Waits until a VM whose supervisor listens has booted, and its daemon has started or ended.
/// Returns the end of the log of a daemon that has ended.
pub(crate) fn wait(what: &str, dir: &Path, vm: &Vm) -> Result<String> {
    if vm.image.recipe().is_none() {
        let console = dir.join(qemu::LOG);
        let _ = writeln!(
            io::stderr(),
            "{what}: a cloud image may take minutes to boot; its console is in {}",
            console.display()
        );
    }
    let command: &[_] =
        if vm.has_daemon { &["/bin/sh", "/.lab/daemon", "wait"] } else { &["true"] };
    exec::output(dir, command).map_err(|_| {
        let log = fs::read(dir.join(qemu::LOG)).unwrap_or_default();
        let log = anstream::adapter::strip_str(&String::from_utf8_lossy(&log)).to_string();
        let lines = Vec::from_iter(log.lines());
        for line in &lines[lines.len().saturating_sub(TAIL)..] {
            let _ = writeln!(io::stderr(), "{}", one_line(line.trim_end()));
        }
        let mut hint = "the end of its console is above".to_owned();
        if vm.image.recipe().is_none() {
            hint += "; the image needs cloud-init and systemd, and `firmware` if it boots only with UEFI";
        }
        Error::new(what, "the VM did not boot").hint(hint)
    })
}

/// Returns whether the VM behind this socket refuses a connection to its daemon.
pub(crate) fn lacks_daemon(socket: &Path) -> bool {
    let answer = UnixStream::connect(socket).and_then(|mut socket| {
        socket.set_read_timeout(Some(PROBE_TIMEOUT))?;
        socket.write_all(&[link::PREFACE, EMPTY_SETTINGS].concat())?;
        socket.read_exact(&mut [0])
    });
    answer.is_err_and(|error| error.kind() != io::ErrorKind::WouldBlock)
}

/// The process of [`SUPERVISE`]. `socket` is relative to the node's directory.
pub(crate) fn supervise(dir: &Path, machine: &str, socket: &Path) -> Result {
    let machine = serde_json::from_str(machine).about(SUPERVISE)?;
    std::env::set_current_dir(dir).about(dir.display())?;
    block_on(supervisor::run(&machine, socket)).about("qemu")
}

/// The process of [`EXEC`].
pub(crate) fn exec(dir: &Path, command: &[OsString]) -> Result<ExitCode> {
    exec::attached(dir, command).map(ExitCode::from).map_err(|error| {
        let node = format!("node {}", dir.file_name().unwrap_or_default().display());
        match error.kind() {
            io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset => {
                Error::new(node, "the VM has stopped before the command ended")
            }
            io::ErrorKind::WouldBlock => Error::new(node, "the VM does not answer"),
            _ => Error::new(node, error),
        }
    })
}

/// The process of [`AGENT`]. `socket` is that of the daemon.
pub(crate) fn agent(socket: &Path) -> Result {
    block_on(agent::run(socket)).about("the lab's agent")
}

fn block_on(work: impl Future<Output = io::Result<()>>) -> io::Result<()> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(work)
}
