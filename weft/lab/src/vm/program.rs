//! Checks that a program can run in a VM, before the VM is built.

use std::{fs::File, io::Read, path::Path};

use super::spec::{Arch, Vm};
use crate::error::{About as _, Error, Result};

/// The linker puts the names of libraries and of their versions near the start of a program.
const HEAD: u64 = 128 << 10;

pub(super) fn check(node: &str, vm: &Vm, program: &Path) -> Result {
    let (mut head, path) = (Vec::new(), program.display());
    let read = File::open(program).and_then(|file| file.take(HEAD).read_to_end(&mut head));
    read.about(&path)?;
    let what = format!("node {node}");
    let arch = vm.image.arch();
    if arch_of(&head) != Some(arch) {
        let error = Error::new(what, format!("{path} is no program for {}", arch.name()));
        return Err(error.hint(format!("set `program` to a build for {}", arch.name())));
    }
    let Some(system) = vm.image.recipe().map(|recipe| recipe.system) else { return Ok(()) };
    let has = system.release.glibc();
    match glibc_of(&head) {
        Some(needs) if needs > has && (vm.has_daemon || arch != Arch::HOST) => {
            let why = format!("{path} needs glibc 2.{needs}, and {system} has 2.{has}");
            let hint = "use a later system, or set `program` to a build for this one";
            Err(Error::new(what, why).hint(hint))
        }
        _ => Ok(()),
    }
}

fn arch_of(head: &[u8]) -> Option<Arch> {
    match head.strip_prefix(b"\x7fELF")?.get(14..16)? {
        [62, 0] => Some(Arch::Amd64),
        [183, 0] => Some(Arch::Arm64),
        _ => None,
    }
}

/// Returns the highest N of the versions GLIBC_2.N.
fn glibc_of(head: &[u8]) -> Option<u32> {
    let versions = head.split(|byte| *byte == 0).filter_map(|name| name.strip_prefix(b"GLIBC_2."));
    versions.filter_map(|minor| str::from_utf8(minor).ok()?.parse().ok()).max()
}
