//! Test lab: hosts in network namespaces on one virtual switch, each with its own daemon, and
//! network faults between them, made of the parts of `weft lab`. The scenario tests in `tests/tests/` use it.
//!
//! Tests use the command line and check what a user can see. The lab does not depend on the
//! internals of the product.
#![forbid(unsafe_code)]

mod lab;
pub mod sim;

pub use lab::{
    Lab, TIMEOUT,
    command::{Output, built, nginx, previous_binary, profile_directory, python, weft_binary},
    container::Container,
    docker::Docker,
    host::Host,
    netns::{enter, inside, try_inside},
    pebble::Pebble,
    registry::{ARCHITECTURE, MockRegistry, Registry},
    request::requests,
    servers::Laptop,
    site::Site,
    snapshot::Snapshot,
    teardown,
    wait::{eventually, stays},
    webhook::{Alert, Webhook},
};
pub use weft_lab::{Cgroups, Nat};

/// Returns whether tests use more seeds, rounds and time (`make soak`).
pub fn soak() -> bool {
    std::env::var_os("WEFT_SOAK").is_some_and(|value| value == "1")
}

/// Returns the number in an environment variable, such as a seed.
pub fn setting(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{name} must be a number, not {text:?}")))
}
