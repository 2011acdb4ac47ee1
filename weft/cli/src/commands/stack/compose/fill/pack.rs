//! Reads a directory as the archive of a volume.

use std::{
    collections::BTreeMap,
    fs,
    io::{self, BufRead as _, BufReader, PipeReader, Read},
    os::unix::fs::MetadataExt as _,
    path::Path,
    thread::JoinHandle,
};

use weft_worker_transfer::{
    Progress,
    archive::{self, Compression, Manifest},
    measure,
};

use crate::{
    commands::stack::compose::mounts::Directory,
    error::{CliError, Result},
};

pub(super) fn start(
    directory: &Directory,
    labels: BTreeMap<String, String>,
) -> Result<Box<dyn Read + Send>> {
    let unreadable = |error: io::Error| {
        CliError::refused(&directory.shown, error)
            .or_hint("run the command as a user who can read all its files")
    };
    let path = directory.path.canonicalize().map_err(unreadable)?;
    let changed = last_change(&path).map_err(unreadable)?;
    let size =
        measure(&path, &Progress::default()).map_err(io::Error::other).map_err(unreadable)?;
    // Under another name than the volume's, a node keeps any files that it has there.
    let manifest = Manifest::new(format!("{}.local", directory.volume), labels, size);
    let (bytes, output) = io::pipe()?;
    let writer = std::thread::spawn(move || {
        archive::write(
            &path,
            &std::env::temp_dir(),
            &manifest,
            Compression::Zstd,
            output,
            &Progress::default(),
        )
        .map_err(io::Error::other)?;
        match last_change(&path)? == changed {
            true => Ok(()),
            false => Err(io::Error::other(
                "files have changed during the copy; stop the program that writes them",
            )),
        }
    });
    Ok(Box::new(Archive { bytes: BufReader::new(bytes), writer: Some(writer) }))
}

/// Holds back its last byte until the writer has succeeded: a node takes any archive that is whole.
struct Archive {
    bytes: BufReader<PipeReader>,
    writer: Option<JoinHandle<io::Result<()>>>,
}

impl Read for Archive {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.bytes.read(buffer)?;
        if self.bytes.fill_buf()?.is_empty()
            && let Some(writer) = self.writer.take()
        {
            writer.join().map_err(|_| io::Error::other("the archive is incomplete"))??;
        }
        Ok(count)
    }
}

fn last_change(root: &Path) -> io::Result<(i64, i64)> {
    let mut last = (0, 0);
    let mut open = vec![root.to_owned()];
    while let Some(path) = open.pop() {
        let found = path.symlink_metadata()?;
        last = last.max((found.ctime(), found.ctime_nsec()));
        if found.is_dir() {
            for entry in fs::read_dir(&path)? {
                open.push(entry?.path());
            }
        }
    }
    Ok(last)
}
