//! Layers of the store. Each is unpacked once and named by the digest of its archive.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File};
use std::io::{self, BufRead, BufWriter, Read, Write};
use std::os::fd::OwnedFd;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread;

use nix::sched::{CloneFlags, unshare};
use nix::sys::stat::{Mode, umask};
use serde::{Deserialize, Serialize};

use super::{Error, Store, read_if_exists, write};
use crate::compression::decompress;
use crate::digest::{Digest, Hasher};
use crate::tar::{self, attributes::IMPLIED_MODE, recipe, unpack};

/// Size in bytes of the buffers between the thread that decompresses and the one that writes files.
const BUFFER: usize = 1 << 18;
const BUFFERS: usize = 8;

/// Properties of a layer, stored in `layer.json`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Layer {
    /// Length of the uncompressed archive in bytes.
    pub archive_size: u64,
    /// Total size of all files in bytes.
    pub size: u64,
    pub entries: u64,
    /// Boot ID of the machine when the layer was unpacked. Until an image has the layer, it may not
    /// be synced to the disk.
    pub(super) boot: String,
}

/// Protects layers from removal until it is dropped.
#[must_use]
#[derive(Debug)]
pub struct Hold<'a> {
    store: &'a Store,
    layers: Vec<Digest>,
}

impl Drop for Hold<'_> {
    fn drop(&mut self) {
        let mut state = self.store.state();
        for layer in &self.layers {
            if let Some(count) = state.held.get_mut(layer) {
                *count -= 1;
                if *count == 0 {
                    state.held.remove(layer);
                }
            }
        }
    }
}

impl Store {
    pub fn has_layer(&self, diff_id: &Digest) -> bool {
        self.layer_dir(diff_id).exists()
    }

    /// Returns the diff IDs of all layers, including those of images that are not complete.
    pub fn layers(&self) -> Result<Vec<Digest>, Error> {
        Ok(self.entries("layers")?.into_iter().map(|(diff_id, _)| diff_id).collect())
    }

    pub fn layer(&self, diff_id: &Digest) -> Result<Layer, Error> {
        let path = self.layer_dir(diff_id).join("layer.json");
        let json = read_if_exists(&path)?.ok_or(Error::MissingLayer(*diff_id))?;
        serde_json::from_slice(&json)
            .map_err(|error| Error::Damaged { layer: *diff_id, reason: error.to_string() })
    }

    /// Protects layers from removal, including those not unpacked yet. Call this before the first
    /// [`Store::has_layer`] of an image, and drop the result after [`Store::commit`].
    pub fn hold(&self, diff_ids: &[Digest]) -> Hold<'_> {
        let mut state = self.state();
        diff_ids.iter().for_each(|layer| *state.held.entry(*layer).or_default() += 1);
        Hold { store: self, layers: diff_ids.to_vec() }
    }

    /// Unpacks a layer from a plain or compressed archive in one pass.
    ///
    /// Blocks. Reads nothing if the store already has the layer. Concurrent calls for the same
    /// layer are safe: each unpacks, and one result is kept.
    ///
    /// # Errors
    /// `WrongDigest` if the archive is another layer, which is not kept.
    pub fn unpack(&self, diff_id: &Digest, archive: impl Read) -> Result<Layer, Error> {
        if self.has_layer(diff_id) {
            return self.layer(diff_id);
        }
        self.unpack_expecting(Some(diff_id), archive).map(|(_, layer, _)| layer)
    }

    /// Unpacks a layer whose diff ID is not known, so that the caller could not hold it before.
    pub(crate) fn unpack_unknown(&self, archive: impl Read) -> Result<(Digest, Hold<'_>), Error> {
        self.unpack_expecting(None, archive).map(|(diff_id, _, hold)| (diff_id, hold))
    }

    fn unpack_expecting(
        &self,
        expected: Option<&Digest>,
        archive: impl Read,
    ) -> Result<(Digest, Layer, Hold<'_>), Error> {
        let new = self.new_dir("layers")?;
        let path = |name: &str| new.0.join(name);
        let files = path("files");
        let made = DirBuilder::new().create(&files).and_then(|()| {
            // The umask of this process may have removed permissions.
            fs::set_permissions(&files, fs::Permissions::from_mode(IMPLIED_MODE))?;
            Ok((File::open(&files)?, File::create(path("recipe"))?))
        });
        let (root, recipe) = made.map_err(Error::io("create", &files))?;
        let (root, recipe, kept) = (OwnedFd::from(root), BufWriter::new(recipe), path("kept"));
        let (sender, receiver) = sync_channel(BUFFERS);
        let limits = tar::Limits { reserve: (self.reserve.0)(), ..self.limits };
        let (digest, unpacked) = thread::scope(|scope| {
            let unpacker = scope.spawn(move || {
                clear_thread_umask().map_err(tar::Error::Read)?;
                let buffers = Buffers { next: receiver, now: io::Cursor::default() };
                unpack::unpack(buffers, recipe, &root, &kept, limits)
            });
            let digest = read_ahead(archive, sender);
            (digest, unpacker.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
        });
        let unpacked = unpacked.map_err(|source| {
            let layer = expected.map_or_else(|| "of the archive".to_owned(), Digest::to_string);
            Error::Unpack { layer, source }
        })?;
        if let Some(expected) = expected.filter(|expected| **expected != digest) {
            return Err(Error::WrongDigest { expected: *expected, found: digest });
        }
        let unpack::Unpacked { archive_size, size, entries, implied } = unpacked;
        let layer = Layer { archive_size, size, entries, boot: boot_id() };
        let implied: Vec<u8> =
            implied.into_iter().flat_map(|path| [path, vec![0]].concat()).collect();
        write(&path("implied"), &implied)?;
        write(&path("layer.json"), &serde_json::to_vec(&layer).map_err(Error::Config)?)?;
        let (to, hold) = (self.layer_dir(&digest), self.hold(&[digest]));
        match fs::rename(&new.0, &to) {
            // A concurrent call was first.
            Err(_) if self.has_layer(&digest) => {}
            renamed => renamed.map_err(Error::io("create layer", &to))?,
        }
        Ok((digest, layer, hold))
    }

    /// Writes the original archive of a layer, uncompressed, and checks all files of the layer.
    ///
    /// # Errors
    /// `Damaged` if the files have changed. The output is invalid then.
    pub fn write_layer(&self, diff_id: &Digest, output: &mut impl Write) -> Result<(), Error> {
        let dir = self.layer_dir(diff_id);
        let open = |name| File::open(dir.join(name)).map_err(Error::io("open", &dir.join(name)));
        self.layer(diff_id)?;
        let (recipe, files) = (open("recipe")?, OwnedFd::from(open("files")?));
        let mut output = Output { output, hasher: Hasher::default(), failed: false };
        let rebuilt = recipe::rebuild(recipe, &files, &dir.join("kept"), &mut output);
        match rebuilt {
            Err(error) if output.failed => Err(Error::io("write layer", &dir)(error)),
            Err(error) => Err(Error::Damaged { layer: *diff_id, reason: error.to_string() }),
            Ok(()) if output.hasher.finish() == *diff_id => Ok(()),
            Ok(()) => {
                let reason = "the content of a file has changed".to_owned();
                Err(Error::Damaged { layer: *diff_id, reason })
            }
        }
    }

    pub(crate) fn layer_dir(&self, diff_id: &Digest) -> PathBuf {
        self.dir.join("layers").join(diff_id.hex())
    }

    pub(super) fn implied(&self, diff_id: &Digest) -> Result<BTreeSet<Vec<u8>>, Error> {
        let path = self.layer_dir(diff_id).join("implied");
        let list = fs::read(&path).map_err(Error::io("read", &path))?;
        let paths =
            list.strip_suffix(&[0]).into_iter().flat_map(|list| list.split(|byte| *byte == 0));
        Ok(paths.map(<[u8]>::to_vec).collect())
    }
}

/// Returns the kernel's boot ID, which is different after each boot.
pub(super) fn boot_id() -> String {
    let id = fs::read_to_string("/proc/sys/kernel/random/boot_id");
    id.unwrap_or_default().trim().to_owned()
}

/// Sets the umask of this thread to 0, without changing that of other threads.
fn clear_thread_umask() -> io::Result<()> {
    unshare(CloneFlags::CLONE_FS)?;
    umask(Mode::empty());
    Ok(())
}

/// Decompresses and hashes an archive for the unpacking thread. The digest is only valid if that
/// thread succeeds.
fn read_ahead(archive: impl Read, unpacker: SyncSender<io::Result<Vec<u8>>>) -> Digest {
    let mut hasher = Hasher::default();
    let read = || -> io::Result<()> {
        let mut archive = decompress(archive)?;
        loop {
            let mut buffer = Vec::with_capacity(BUFFER);
            archive.by_ref().take(BUFFER as u64).read_to_end(&mut buffer)?;
            hasher.update(&buffer);
            // The unpacking thread stops listening after an error.
            if buffer.is_empty() || unpacker.send(Ok(buffer)).is_err() {
                return Ok(());
            }
        }
    };
    if let Err(error) = read() {
        let _ = unpacker.send(Err(error));
    }
    hasher.finish()
}

struct Buffers {
    next: Receiver<io::Result<Vec<u8>>>,
    now: io::Cursor<Vec<u8>>,
}

impl Read for Buffers {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.now.fill_buf()?.is_empty() {
            match self.next.recv() {
                Ok(next) => self.now = io::Cursor::new(next?),
                Err(_) => return Ok(0),
            }
        }
        self.now.read(buffer)
    }
}

/// Writer that hashes its data, and records whether `output` has failed.
struct Output<'a, W> {
    output: &'a mut W,
    hasher: Hasher,
    failed: bool,
}

impl<W: Write> Write for Output<'_, W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = self.output.write(bytes).inspect_err(|_| self.failed = true)?;
        self.hasher.update(&bytes[..count]);
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.output.flush()
    }
}
