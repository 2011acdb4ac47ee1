//! Operating system helpers that Weft's processes share: [`mod@file`] replaces files, [`text`] decodes them,
//! [`disk`] measures file systems, [`confine`] gives up root, and [`task`] starts work in the background.

#![forbid(unsafe_code)]

#[cfg(target_os = "linux")]
pub mod confine;
pub mod disk;
pub mod file;
pub mod task;
pub mod text;
