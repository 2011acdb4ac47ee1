//! Settings of the built-in runtime.

use std::ffi::OsString;
use std::path::PathBuf;

use crate::Defaults;

/// Directories of the runtime, and the program that creates its containers.
#[derive(Clone, Debug)]
pub struct EmbeddedConfig {
    /// Directory for sockets and everything that ends with a reboot; containers are below
    /// `containers/`.
    pub run_dir: PathBuf,
    /// Directory for what is kept across reboots.
    pub state_dir: PathBuf,
    /// Further directories that no container may see.
    pub hidden: Vec<PathBuf>,
    /// Program that calls `helper::main`, and the arguments before the helper's own.
    pub helper: PathBuf,
    pub helper_args: Vec<OsString>,
    pub defaults: Defaults,
}

impl EmbeddedConfig {
    /// Uses this process's own program as the helper.
    pub fn new(run_dir: impl Into<PathBuf>, state_dir: impl Into<PathBuf>) -> Self {
        Self {
            run_dir: run_dir.into(),
            state_dir: state_dir.into(),
            hidden: Vec::new(),
            helper: "/proc/self/exe".into(),
            helper_args: Vec::new(),
            defaults: Defaults::default(),
        }
    }
}
