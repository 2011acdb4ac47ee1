//! Contents of the three files that a container's C library uses for name resolution.
//!
//! The files have to be written in place (they are bind-mounted, so a rename would not be visible),
//! and only as long as the user has not edited them.

mod hosts;
mod resolv_conf;

pub use hosts::{HostEntry, hosts};
pub use resolv_conf::{
    Overrides, PUBLIC_V4, RESOLVER, ResolvConf, is_stub, upstreams_from_resolv_conf,
};

/// Whether the container's namespace has IPv6.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ipv6 {
    Enabled,
    Disabled,
}

/// Returns whether a word is safe in these files. They have no quoting, so a space starts the next
/// word, a line end the next line and `#` a comment.
fn is_word(word: &str) -> bool {
    !word.is_empty()
        && !word.starts_with(['#', ';'])
        && !word.contains(|c: char| c.is_whitespace() || c.is_control() || c == '#')
}
