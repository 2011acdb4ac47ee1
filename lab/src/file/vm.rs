//! The keys of a node that is a VM.

use weft_compose::{Node, Result};
use weft_docker_types::values;

use super::value;
use crate::vm::{Arch, Kernel, Recipe, System, Vm};

const KEYS: [&str; 8] =
    ["memory", "cpus", "arch", "kernel", "kernel_file", "packages", "files", "bare"];
const MEMORY_MIB: u64 = 1024;
/// A system does not boot with less.
const LEAST_MIB: u64 = 192;
const MOST_CPUS: u32 = 64;

pub(super) fn read(node: &Node) -> Result<Option<Vm>> {
    let names = Vec::from_iter(System::all().map(|system| system.to_string())).join(", ");
    let Some(system) = value(node, "vm", system, &format!("use one of {names}"))? else {
        return match KEYS.iter().find_map(|key| node.get(key)) {
            Some(key) => Err(key.diagnostic("only a VM has this").hint("add `vm: debian-13`")),
            None => Ok(None),
        };
    };
    let arch = arch(node, system)?;
    let packages = node.items_of("packages").iter().map(|item| item.parse(package));
    let hint = "use a list such as [curl, tcpdump]";
    let packages = packages.collect::<Result<_>>().map_err(|error| error.hint(hint))?;
    Ok(Some(Vm {
        image: Recipe { system, arch, kernel: kernel(node, arch)?, packages },
        memory_mib: value(node, "memory", memory, "use a size such as 512m or 2g")?
            .unwrap_or(MEMORY_MIB),
        cpus: value(node, "cpus", cpus, "use a number such as 2")?.unwrap_or(1),
        files: node.entries_of("files").map(file).collect::<Result<_>>()?,
        has_daemon: has_daemon(node)?,
    }))
}

fn system(text: &str) -> std::result::Result<System, String> {
    let found = System::all().find(|system| system.to_string().eq_ignore_ascii_case(text));
    found.ok_or_else(|| "no such system".to_owned())
}

fn arch(node: &Node, system: System) -> Result<Arch> {
    let Some(place) = node.get("arch") else { return Ok(Arch::HOST) };
    let arch = if matches!(place.text(), "arm64" | "aarch64") { Arch::Arm64 } else { Arch::Amd64 };
    if arch != Arch::HOST && !system.minimal {
        let why = format!("this machine cannot install packages for {}", arch.name());
        return Err(place.diagnostic(why).hint(format!("use `vm: {system}-minimal`")));
    }
    Ok(arch)
}

fn kernel(node: &Node, arch: Arch) -> Result<Kernel> {
    let hint = "name a package such as linux-image-amd64, or a .deb file with `kernel_file`";
    match (value(node, "kernel", package, hint)?, node.get("kernel_file")) {
        (None, None) => Ok(arch.default_kernel()),
        (Some(name), None) => Ok(Kernel::Package(name)),
        (None, Some(file)) => super::existing(file, file.text().into()).map(Kernel::File),
        (Some(_), Some(file)) => {
            Err(file.diagnostic("a VM has one kernel").hint("remove `kernel`"))
        }
    }
}

fn package(text: &str) -> std::result::Result<String, String> {
    let is_plain = |it: char| it.is_ascii_lowercase() || it.is_ascii_digit();
    match text.starts_with(is_plain) && text.chars().all(|it| is_plain(it) || "+-.".contains(it)) {
        true => Ok(text.to_owned()),
        false => Err("not the name of a Debian package".to_owned()),
    }
}

fn memory(text: &str) -> std::result::Result<u64, String> {
    let mib = values::bytes(text)? >> 20;
    if mib < LEAST_MIB { Err(format!("must be at least {LEAST_MIB}m")) } else { Ok(mib) }
}

fn cpus(text: &str) -> std::result::Result<u32, String> {
    let count = text.parse().ok().filter(|count| (1..=MOST_CPUS).contains(count));
    count.ok_or_else(|| format!("must be a whole number from 1 to {MOST_CPUS}"))
}

fn file((to, from): (&str, &Node)) -> Result<(String, std::path::PathBuf)> {
    let hint = "write `PATH IN THE VM: PATH ON THIS MACHINE`";
    if !to.starts_with('/') {
        return Err(from.diagnostic("the path in the VM must be absolute").hint(hint));
    }
    if to.trim_start_matches('/').split('/').next() == Some(".lab") {
        return Err(from.diagnostic("/.lab belongs to the lab").hint("use another directory"));
    }
    let path = std::path::PathBuf::from(from.text());
    if !path.is_file() && !path.is_dir() {
        let why = format!("{} is neither a file nor a directory", path.display());
        return Err(from.diagnostic(why).hint(hint));
    }
    if path.is_file() && to.ends_with('/') {
        let why = "the path in the VM must end with the name of the file";
        return Err(from.diagnostic(why).hint(hint));
    }
    Ok((to.to_owned(), path))
}

fn has_daemon(node: &Node) -> Result<bool> {
    let role = node.get("role").filter(|role| role.text() != "none");
    match role.or(node.get("daemon")).filter(|_| node.flag("bare")) {
        Some(key) => Err(key.diagnostic("a bare VM has no daemon").hint("remove this or `bare`")),
        None => Ok(!node.flag("bare")),
    }
}
