//! Creates an image from the changes of a container.

use std::io::{self, BufWriter};
use std::path::Path;
use std::thread;

use super::Trees;
use crate::{
    config::{History, ImageConfig},
    digest::Digest,
    name::ImageName,
    store::{Error, Hold, NewImage, Store},
};

/// Description of the new image.
pub struct Commit {
    /// Config of the new image, with the layers and the history of the container's image.
    pub config: ImageConfig,
    /// The step that the new layer stands for.
    pub step: History,
    pub name: Option<ImageName>,
}

impl Store {
    /// Adds an image with the changes as its top layer, and returns its ID. Blocks.
    pub fn commit_changes(&self, trees: &Trees, commit: Commit) -> Result<Digest, Error> {
        let Commit { mut config, step, name } = commit;
        // Docker refuses an image whose history lacks some of its layers.
        let described = config.history.iter().filter(|step| !step.empty_layer).count();
        let missing = config.rootfs.diff_ids.len().saturating_sub(described);
        config.history.extend(vec![History::default(); missing]);
        config.created.clone_from(&step.created);
        config.history.push(step);
        let platform = config.platform();
        (config.os, config.architecture) = (platform.os, platform.architecture);
        config.rootfs.kind = "layers".to_owned();
        let (layer, _hold) = self.unpack_changes(trees)?;
        config.rootfs.diff_ids.push(layer);
        let config = serde_json::to_vec(&config).map_err(Error::Config)?;
        self.commit(&NewImage { config: &config, manifest: None, names: name.as_slice() })
    }

    fn unpack_changes(&self, trees: &Trees) -> Result<(Digest, Hold<'_>), Error> {
        let failed = || Error::io("read the container's", Path::new("/"));
        let (reader, writer) = io::pipe().map_err(failed())?;
        thread::scope(|scope| {
            let packer = scope.spawn(|| trees.pack(BufWriter::new(writer)));
            let layer = self.unpack_unknown(reader);
            match packer.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)) {
                // The pipe breaks if the layer cannot be unpacked.
                Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(failed()(error)),
                _ => layer,
            }
        })
    }
}
