//! The read-only web page of a cluster. It is a client of the gRPC API, so `weft ui` and a manager
//! serve the same code.
//!
//! Reading order: `site` answers the requests. `source` reads the cluster through a `cache`, `pages`
//! turn that into the blocks of a `view`, and the script in `assets` draws them.

#![forbid(unsafe_code)]

mod address;
mod cache;
pub mod http;
mod logs;
mod owner;
mod pages;
mod site;
mod source;
mod view;

pub use site::{Audience, Web};
