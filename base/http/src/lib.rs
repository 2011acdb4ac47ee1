//! What Weft's HTTP clients share: a [`tunnel()`] through a proxy, and [`retry_after()`].

#![forbid(unsafe_code)]

mod retry_after;
mod tunnel;

pub use retry_after::retry_after;
pub use tunnel::{TunnelError, tunnel};
