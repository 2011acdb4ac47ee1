//! Checks of a container's image.

use super::{Field, Invalid};

/// Prefix of a directory of the node that contains a root file system.
pub const ROOTFS: &str = "rootfs:";
/// Prefix of a directory of the node with an OCI layout.
pub const OCI_LAYOUT: &str = "oci:";
const NAME_MAX: usize = 1_024;

/// Accepts image names, `oci:DIR[:TAG]` and `rootfs:DIR`. The node reads names by all of Docker's
/// rules; the mistakes that people make are reported here.
pub(super) fn check_image(image: &str) -> Result<(), Invalid> {
    let invalid = |reason: &str| Err(Invalid::new(Field::Image, image, reason));
    if image.is_empty() {
        return Err(Invalid::new(Field::Image, image, "an image is required")
            .hint("for example nginx:1.27"));
    }
    if let Some(directory) = image.strip_prefix(ROOTFS) {
        if !directory.starts_with('/') || directory.contains(['\0', '\n']) {
            return invalid("rootfs:DIR needs an absolute path");
        }
        if directory.split('/').any(|part| part == "..") {
            return invalid("the path may not contain ..");
        }
        return Ok(());
    }
    if image.len() > NAME_MAX || image.contains(|c: char| c.is_control()) {
        return invalid("invalid reference format");
    }
    if image.starts_with(OCI_LAYOUT) {
        return Ok(());
    }
    if !image.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_.-/:@".contains(&byte)) {
        return invalid("invalid reference format");
    }
    let name = image.split('@').next().unwrap_or_default();
    let is_host = |part: &str| {
        part.contains(['.', ':'])
            || part == "localhost"
            || part.bytes().any(|b| b.is_ascii_uppercase())
    };
    let path = match name.split_once('/') {
        Some((host, path)) if is_host(host) => path,
        _ => name,
    };
    let repository = path.split(':').next().unwrap_or_default();
    if repository.is_empty() || repository.split('/').any(str::is_empty) {
        return invalid("invalid reference format");
    }
    if repository.bytes().any(|byte| byte.is_ascii_uppercase()) {
        return invalid("invalid reference format: the repository name must be lowercase");
    }
    Ok(())
}
