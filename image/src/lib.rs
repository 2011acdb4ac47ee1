//! Container images: names, registries, layers and the local store.
//!
//! Nothing here knows about Weft's clusters or containers.

pub mod archive;
pub mod auth;
pub mod changes;
pub mod compression;
pub mod config;
pub mod copy;
pub mod digest;
#[doc(hidden)]
pub mod fuzzing;
pub mod json;
pub mod manifest;
pub mod name;
pub mod platform;
pub mod plugin;
pub mod pull;
pub mod push;
pub mod registry;
pub mod rootfs;
pub mod store;
pub mod tar;
mod text;
pub mod user_namespace;
