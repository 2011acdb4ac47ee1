//! The keys of a node that is a VM.

use weft_compose::{
    Node, Result,
    Shape::{self, File, Object, Short, Text},
    wrap,
};
use weft_docker_types::values;

use super::value;
use crate::vm::{Arch, CloudImage, Disk, Image, Kernel, Recipe, System, Vm};

pub(super) const VM: Shape = Short(
    |node, _| wrap(node, &["system"]),
    &Object(&[("system", Text), ("image firmware", File)]),
);

const KEYS: [&str; 8] =
    ["memory", "cpus", "arch", "kernel", "kernel_file", "packages", "files", "bare"];
const MEMORY_MIB: u64 = 1024;
/// A system does not boot with less.
const LEAST_MIB: u64 = 192;
const MOST_CPUS: u32 = 64;

pub(super) fn read(node: &Node) -> Result<Option<Vm>> {
    let Some(vm) = node.get("vm") else {
        return match KEYS.iter().find_map(|key| node.get(key)) {
            Some(key) => Err(key.diagnostic("only a VM has this").hint("add `vm: debian-13`")),
            None => Ok(None),
        };
    };
    let image = match vm.get("image") {
        Some(file) => Image::Cloud(cloud_image(node, vm, file)?),
        None => Image::Debian(recipe(node, vm)?),
    };
    Ok(Some(Vm {
        image,
        memory_mib: value(node, "memory", memory, "use a size such as 512m or 2g")?
            .unwrap_or(MEMORY_MIB),
        cpus: value(node, "cpus", cpus, "use a number such as 2")?.unwrap_or(1),
        files: node.entries_of("files").map(file).collect::<Result<_>>()?,
        has_daemon: has_daemon(node)?,
    }))
}

fn recipe(node: &Node, vm: &Node) -> Result<Recipe> {
    let names = Vec::from_iter(System::all().map(|system| system.to_string())).join(", ");
    let hint = format!("use one of {names}; or a cloud image: `vm: {{image: FILE}}`");
    let Some(system) = value(vm, "system", system, &hint)?.filter(|_| vm.get("firmware").is_none())
    else {
        return Err(vm.diagnostic("needs an `image`").hint(hint));
    };
    let arch = arch(node);
    if let Some(place) = node.get("arch").filter(|_| arch != Arch::HOST && !system.minimal) {
        let why = format!("this machine cannot install packages for {}", arch.name());
        return Err(place.diagnostic(why).hint(format!("use `vm: {system}-minimal`")));
    }
    let packages = node.items_of("packages").iter().map(|item| item.parse(package));
    let hint = "use a list such as [curl, tcpdump]";
    let packages = packages.collect::<Result<_>>().map_err(|error| error.hint(hint))?;
    Ok(Recipe { system, arch, kernel: kernel(node, arch)?, packages })
}

fn cloud_image(node: &Node, vm: &Node, place: &Node) -> Result<CloudImage> {
    let of_debian = ["kernel", "kernel_file", "packages"].iter().find_map(|key| node.get(key));
    if let Some(key) = of_debian.or(vm.get("system")) {
        let hint = "remove this key; with `internet: true`, weft lab exec can install packages";
        return Err(key.diagnostic("a cloud image has its own system").hint(hint));
    }
    let file = super::existing(place, place.text().into())?;
    Disk::read(&file).map_err(|why| {
        place.diagnostic(why).hint("unpack it, or convert it: qemu-img convert -O qcow2 FILE NEW")
    })?;
    let firmware =
        vm.get("firmware").map(|place| super::existing(place, place.text().into())).transpose()?;
    let arch = arch(node);
    if arch == Arch::Arm64 && firmware.is_none() {
        let hint =
            "install qemu-efi-aarch64, and add `firmware: /usr/share/qemu-efi-aarch64/QEMU_EFI.fd`";
        return Err(vm.diagnostic("arm64 boots only with UEFI").hint(hint));
    }
    Ok(CloudImage { file, arch, firmware })
}

fn system(text: &str) -> std::result::Result<System, String> {
    let found = System::all().find(|system| system.to_string().eq_ignore_ascii_case(text));
    found.ok_or_else(|| "no such system".to_owned())
}

fn arch(node: &Node) -> Arch {
    match node.text_of("arch") {
        "" => Arch::HOST,
        "arm64" | "aarch64" => Arch::Arm64,
        _ => Arch::Amd64,
    }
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
