//! Progress of a pull.

use std::fmt;

use crate::digest::Digest;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LayerEvent {
    /// Digest of the compressed layer; Docker shows its first 12 digits.
    pub layer: Digest,
    pub state: LayerState,
}

/// State of a layer, in chronological order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LayerState {
    AlreadyExists,
    PullingFsLayer,
    /// Other layers are downloaded first.
    Waiting,
    /// The layer is downloaded and unpacked at the same time.
    Downloading {
        current: u64,
        total: u64,
    },
    DownloadComplete,
    PullComplete,
}

/// Formats the state as Docker does.
impl fmt::Display for LayerState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            LayerState::AlreadyExists => "Already exists",
            LayerState::PullingFsLayer => "Pulling fs layer",
            LayerState::Waiting => "Waiting",
            LayerState::Downloading { .. } => "Downloading",
            LayerState::DownloadComplete => "Download complete",
            LayerState::PullComplete => "Pull complete",
        })
    }
}
