//! Checks of the file to which a backup is written.

use std::{fs::File, io::Read as _, path::Path};

use serde::Deserialize as _;
use weft_image::compression::decompress;

/// Length of the header of a tar entry. The first entry of a backup is its manifest.
const HEADER: usize = 512;
const MANIFEST_MAX: u64 = 1 << 20;

fn manifest(path: &Path) -> Option<serde_json::Value> {
    let mut archive = File::open(path).and_then(decompress).ok()?.take(MANIFEST_MAX);
    archive.read_exact(&mut [0; HEADER]).ok()?;
    serde_json::Value::deserialize(&mut serde_json::Deserializer::from_reader(archive)).ok()
}

pub(super) fn is_backup_of(path: &Path, volume: &str) -> bool {
    manifest(path).is_some_and(|manifest| manifest["name"] == volume)
}

/// Copies a backup that an empty one is about to replace, and returns the path of the copy.
pub(super) fn keep(path: &Path) -> std::io::Result<std::path::PathBuf> {
    let mut kept = path.as_os_str().to_owned();
    kept.push(".before-empty");
    let mut copy = crate::commands::archive_file::OutputFile::create(Path::new(&kept))?;
    std::io::copy(&mut File::open(path)?, &mut copy.file)?;
    copy.finish()?;
    Ok(kept.into())
}

/// Returns whether replacing a file loses nothing: it is missing, empty, or a backup without files.
pub(super) fn holds_nothing(path: &Path) -> bool {
    let files = || manifest(path)?["size"]["files"].as_u64();
    match path.metadata() {
        Ok(found) => !found.is_file() || found.len() == 0 || files() == Some(0),
        Err(error) => error.kind() == std::io::ErrorKind::NotFound,
    }
}

/// Returns a warning if the ending of a file promises another format than the archive has.
pub(super) fn misleading_name(path: &Path, uncompressed: bool) -> Option<String> {
    let ending = path.extension()?.to_str()?.to_ascii_lowercase();
    let misleads = match ending.as_str() {
        "gz" | "tgz" | "xz" | "txz" | "bz2" | "tbz2" | "lz4" | "zip" | "7z" => true,
        "zst" | "tzst" => uncompressed,
        _ => false,
    };
    let (format, right) = if uncompressed {
        ("not compressed", ".tar")
    } else {
        ("compressed with zstd", ".tar.zst")
    };
    misleads.then(|| {
        format!("the archive is {format}, so its name should end in {right}, not in .{ending}")
    })
}
