//! The files that a state directory had before the first daemon used it. A reset keeps them, although
//! their directories have names such as `images` or `volumes`.

use std::{
    collections::BTreeSet,
    ffi::OsStr,
    fs, io,
    os::unix::ffi::OsStrExt as _,
    path::{Path, PathBuf},
};

use anyhow::Context as _;

use crate::lock;

/// Has their paths, each with a NUL at its end.
pub const FILE: &str = "foreign-files";

/// Notes the entries of these subdirectories, unless the directory has ever been locked.
pub fn record(state_dir: &Path, names: &[&str]) -> anyhow::Result<()> {
    if state_dir.join(lock::FILE).exists() {
        return Ok(());
    }
    write_list(state_dir, names)
        .with_context(|| format!("cannot list the files in {}", state_dir.display()))
}

fn write_list(state_dir: &Path, names: &[&str]) -> io::Result<()> {
    let mut list = Vec::new();
    for name in names.iter().filter(|name| state_dir.join(name).is_dir()) {
        for entry in fs::read_dir(state_dir.join(name))? {
            list.extend(Path::new(name).join(entry?.file_name()).as_os_str().as_bytes());
            list.push(0);
        }
    }
    if list.is_empty() {
        return Ok(());
    }
    weft_proto::file::replace(&state_dir.join(FILE), &list)
}

/// Returns the paths of the entries that were noted.
pub fn recorded(state_dir: &Path) -> io::Result<BTreeSet<PathBuf>> {
    let list = match fs::read(state_dir.join(FILE)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        list => list?,
    };
    let paths = list.split(|byte| *byte == 0).filter(|path| !path.is_empty());
    Ok(paths.map(|path| state_dir.join(OsStr::from_bytes(path))).collect())
}
