//! Weft as a network plugin of other container runtimes. Each plugin translates its protocol to
//! calls of the attachment API.

#![forbid(unsafe_code)]

pub mod cni;
mod daemon;
pub mod docker;
pub mod netavark;
pub mod program;

use weft_client::Error;

/// Maximum size of a request in bytes.
const REQUEST_MAX: usize = 4 << 20;

/// Returns an error with its hint, for protocols that have one field for both.
fn message(error: &Error) -> String {
    error.hint().map_or_else(|| error.to_string(), |hint| format!("{error} (hint: {hint})"))
}

fn no_ports() -> Error {
    Error::unsupported("weft", "published ports")
        .or_hint("publish them on a bridge network of the container's runtime")
}
