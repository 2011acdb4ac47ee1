//! What several of Weft's processes need from the operating system: [`mod@file`] replaces files, and
//! [`confine`] gives up root.

#![forbid(unsafe_code)]

#[cfg(target_os = "linux")]
pub mod confine;
pub mod file;
