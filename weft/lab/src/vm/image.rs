//! The cache of images. An image is a kernel, an initramfs, and a disk that no VM writes to.

use std::{
    env,
    fs::{self, File, TryLockError},
    path::{self, Path, PathBuf},
};

use sha2::{Digest, Sha256};

use super::{
    debian, initramfs, kernel,
    spec::{Kernel, Recipe},
    tool::{self, Tool},
};
use crate::error::{About as _, Result};

const CACHE_VARIABLE: &str = "WEFT_LAB_CACHE";
const CACHE: &str = "/var/cache/weft-lab";
/// Part of the name of each image. A change of the way to build them needs a new value.
const FORMAT: &str = "1";

/// The files of an image.
pub(super) const KERNEL: &str = "vmlinuz";
pub(super) const INITRAMFS: &str = "initramfs";
pub(super) const DISK: &str = "disk";

pub(super) const BUILD_TOOLS: &[Tool] =
    &[tool::MMDEBSTRAP, tool::UNSHARE, tool::APT, tool::DPKG_DEB, tool::DEPMOD];

/// Returns the directory of an image, which exists only if the image is complete.
pub(super) fn directory(recipe: &Recipe) -> Result<PathBuf> {
    let kernel = match &recipe.kernel {
        Kernel::Package(name) => name.clone().into_bytes(),
        Kernel::File(file) => fs::read(file).about(format!("cannot read {}", file.display()))?,
    };
    let packages = debian::packages(recipe).join(" ");
    let mut digest = Sha256::new();
    for part in [FORMAT.as_bytes(), initramfs::INIT.as_bytes(), packages.as_bytes(), &kernel] {
        digest.update(Sha256::digest(part));
    }
    let digest: String = digest.finalize()[..6].iter().map(|byte| format!("{byte:02x}")).collect();
    let cache = env::var_os(CACHE_VARIABLE).filter(|value| !value.is_empty());
    let cache = path::absolute(cache.unwrap_or(CACHE.into())).about(CACHE_VARIABLE)?;
    Ok(cache.join(format!("{}-{}-{digest}", recipe.system, recipe.arch.name())))
}

/// Builds an image unless the cache has it.
pub(super) fn ensure(recipe: &Recipe, progress: &mut dyn FnMut(&str)) -> Result {
    let (image, system) = (directory(recipe)?, recipe.system);
    if image.exists() {
        return Ok(());
    }
    let cache = image.parent().unwrap_or(&image);
    let failed = format!("cannot write to {}", cache.display());
    fs::create_dir_all(cache).about(&failed)?;
    let lock = File::create(cache.join("lock")).about(&failed)?;
    if let Err(TryLockError::WouldBlock) = lock.try_lock() {
        progress("Waiting for another lab that builds an image");
    }
    lock.lock().about(&failed)?;
    if image.exists() {
        return Ok(());
    }

    progress(&format!("Building the image {system} in {}, once", cache.display()));
    // One name for all images, so that the next build removes the remains of an interrupted one.
    let unfinished = cache.join("unfinished-image");
    let _ = fs::remove_dir_all(&unfinished);
    fs::create_dir(&unfinished).about(&failed)?;
    let built = build(recipe, &unfinished, &mut |step| progress(&format!("{system}: {step}")))
        .and_then(|()| fs::rename(&unfinished, &image).about(&failed));
    let _ = fs::remove_dir_all(&unfinished);
    built
}

fn build(recipe: &Recipe, into: &Path, progress: &mut dyn FnMut(&str)) -> Result {
    let work = into.join("work");
    let (root, unpacked) = (work.join("root"), work.join("kernel"));
    let failed = format!("cannot write to {}", into.display());
    fs::create_dir_all(&unpacked).about(&failed)?;
    progress("installing packages");
    debian::install(recipe, &root)?;
    progress("adding the kernel");
    debian::unpack_kernel(recipe, &root, &unpacked)?;
    let modules = kernel::install(&unpacked, &root, &into.join(KERNEL))?;
    progress("writing the disk");
    initramfs::write(&into.join(INITRAMFS), &root, &modules).about(&failed)?;
    debian::finish(recipe, &root).about(&failed)?;
    tool::make_disk(&root, &into.join(DISK), &[])?;
    fs::remove_dir_all(&work).about(&failed)?;
    for name in [KERNEL, INITRAMFS, DISK] {
        File::open(into.join(name)).and_then(|file| file.sync_all()).about(&failed)?;
    }
    Ok(())
}
