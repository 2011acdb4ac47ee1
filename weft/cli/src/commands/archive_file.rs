//! Archives on the client's side: files that appear only when they are complete, and uploads.

use std::{
    ffi::OsString,
    fs::{self, File, OpenOptions},
    io::{self, Read},
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
};

use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;

/// Bytes of an archive per message. gRPC implementations accept 4 MiB by default.
const PART_BYTES: u64 = 1024 * 1024;
/// Maximum number of queued messages.
const QUEUE: usize = 4;

/// Returns the parts of an archive, and the error of reading it. After an error the parts never
/// end, or the daemon would take them for the whole archive.
pub(super) fn upload(
    mut input: impl Read + Send + 'static,
) -> (ReceiverStream<Vec<u8>>, oneshot::Receiver<io::Error>) {
    let ((to_daemon, parts), (report, failure)) = (mpsc::channel(QUEUE), oneshot::channel());
    std::thread::spawn(move || {
        loop {
            let mut data = Vec::new();
            if let Err(error) = input.by_ref().take(PART_BYTES).read_to_end(&mut data) {
                // The command may have ended.
                let _ = report.send(error);
                return std::mem::forget(to_daemon);
            }
            if data.is_empty() || to_daemon.blocking_send(data).is_err() {
                return;
            }
        }
    });
    (ReceiverStream::new(parts), failure)
}

/// Devices and pipes are written to. Regular files are replaced at the end, and get the mode 0600.
pub(super) struct OutputFile {
    pub file: File,
    /// The temporary and the final path of a regular file.
    paths: Option<(PathBuf, PathBuf)>,
}

impl OutputFile {
    pub(super) fn create(target: &Path) -> io::Result<Self> {
        if fs::metadata(target).is_ok_and(|found| !found.is_file()) {
            return Ok(Self { file: OpenOptions::new().write(true).open(target)?, paths: None });
        }
        // The link must not be replaced when the standard output is a file.
        let is_descriptor = target == Path::new("/dev/stdout") || target.starts_with("/dev/fd");
        let target = if is_descriptor { fs::canonicalize(target)? } else { target.to_owned() };
        let mut name = OsString::from(".");
        name.push(target.file_name().unwrap_or_default());
        name.push(format!(".{:08x}", rand::random::<u32>()));
        let path = target.with_file_name(name);
        let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path)?;
        Ok(Self { file, paths: Some((path, target)) })
    }

    pub(super) fn is_regular(&self) -> bool {
        self.paths.is_some()
    }

    /// Replaces the former file. After a power cut, one of the two is there, and whole.
    pub(super) fn finish(&self) -> io::Result<()> {
        let Some((unfinished, target)) = &self.paths else { return Ok(()) };
        self.file.sync_all()?;
        rename_synced(unfinished, target)
    }
}

pub(super) fn rename_synced(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    // A directory may be unreadable, or on a file system that cannot sync one.
    let _ = File::open(to.with_file_name(".")).and_then(|directory| directory.sync_all());
    Ok(())
}

impl Drop for OutputFile {
    fn drop(&mut self) {
        if let Some((unfinished, _)) = &self.paths {
            // A complete file has another name.
            let _ = fs::remove_file(unfinished);
        }
    }
}
