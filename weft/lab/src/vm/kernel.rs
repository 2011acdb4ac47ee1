//! Moves an unpacked kernel into an image.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use super::tool::{self, DEPMOD};
use crate::error::{About as _, Error, Result};

/// The end of a signed module. Before it are 12 bytes, the last 4 of which are the length of the
/// signature.
const SIGNED: &[u8] = b"~Module signature appended~\n";

/// Moves the kernel to `vmlinuz` and its modules into the system at `root`. Returns their directory.
pub(super) fn install(unpacked: &Path, root: &Path, vmlinuz: &Path) -> Result<PathBuf> {
    let boot = fs::read_dir(unpacked.join("boot")).into_iter().flatten().flatten();
    let mut names = boot.filter_map(|entry| entry.file_name().into_string().ok());
    let Some(version) = names.find_map(|name| Some(name.strip_prefix("vmlinuz-")?.to_owned()))
    else {
        let error = Error::new("the kernel's package", "it has no file /boot/vmlinuz-*");
        return Err(error.hint("name a package such as linux-image-amd64"));
    };
    let failed = format!("cannot install the kernel {version}");
    fs::rename(unpacked.join(format!("boot/vmlinuz-{version}")), vmlinuz).about(&failed)?;
    let modules = root.join("lib/modules").join(&version);
    fs::create_dir_all(&modules).about(&failed)?;
    for place in ["lib/modules", "usr/lib/modules"] {
        let from = unpacked.join(place).join(&version);
        if from.is_dir() {
            move_modules(&from, &modules).about(&failed)?;
        }
    }
    tool::run(DEPMOD.command().arg("-b").arg(root).arg(&version), &failed)?;
    Ok(modules)
}

/// Moves a tree of modules. They lose compression and signature, which an emulator is slow to undo.
fn move_modules(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let (source, name) = (entry.path(), entry.file_name().to_string_lossy().into_owned());
        if entry.file_type()?.is_dir() {
            move_modules(&source, &to.join(name))?;
            continue;
        }
        let (stem, module) = match name.rsplit_once(".ko") {
            Some((stem, "")) => (stem, fs::read(&source)?),
            Some((stem, ".xz")) => (stem, liblzma::decode_all(fs::File::open(&source)?)?),
            Some((stem, ".zst")) => (stem, zstd::decode_all(fs::File::open(&source)?)?),
            _ => {
                fs::rename(&source, to.join(&name))?;
                continue;
            }
        };
        fs::write(to.join(format!("{stem}.ko")), unsigned(&module).unwrap_or(&module))?;
    }
    Ok(())
}

fn unsigned(module: &[u8]) -> Option<&[u8]> {
    let (rest, trailer) = module.strip_suffix(SIGNED)?.split_last_chunk::<12>()?;
    let length = u32::from_be_bytes(*trailer.last_chunk()?);
    rest.get(..rest.len().checked_sub(length as usize)?)
}
