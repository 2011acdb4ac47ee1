//! Container images: names, registries, layers and the local store.
//!
//! Nothing here knows about Weft's clusters or containers. On other systems than Linux, the crate has
//! only what a client needs: no store.

#![cfg_attr(not(target_os = "linux"), allow(dead_code, unused_imports))]

pub mod archive;
pub mod auth;
#[cfg(target_os = "linux")]
pub mod changes;
pub mod compression;
pub mod config;
pub mod copy;
pub mod digest;
#[doc(hidden)]
#[cfg(target_os = "linux")]
pub mod fuzzing;
pub mod json;
pub mod manifest;
pub mod name;
pub mod platform;
#[cfg(target_os = "linux")]
pub mod plugin;
#[cfg(target_os = "linux")]
pub mod pull;
#[cfg(target_os = "linux")]
pub mod push;
pub mod registry;
#[cfg(target_os = "linux")]
pub mod rootfs;
#[cfg(target_os = "linux")]
pub mod store;
pub mod tar;
mod text;
#[cfg(target_os = "linux")]
pub mod user_namespace;
