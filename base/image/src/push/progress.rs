//! Progress of a push.

use std::fmt;

use crate::digest::Digest;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PushEvent {
    /// Diff ID; Docker shows its first 12 digits.
    pub layer: Digest,
    pub state: PushState,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PushState {
    Preparing,
    /// Progress in bytes of the uncompressed layer.
    Pushing {
        current: u64,
        total: u64,
    },
    Pushed,
    LayerExists,
    /// The registry took the layer from another of its repositories.
    Mounted,
}

/// Formats the state as Docker does.
impl fmt::Display for PushState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            PushState::Preparing => "Preparing",
            PushState::Pushing { .. } => "Pushing",
            PushState::Pushed => "Pushed",
            PushState::LayerExists => "Layer already exists",
            PushState::Mounted => "Mounted from another repository",
        })
    }
}
