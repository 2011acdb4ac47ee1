//! Fuzz targets: one function for each parser of untrusted input. A target panics when the parser
//! breaks a guarantee: results are in range, values remain the same after encoding and decoding,
//! and rejected input changes nothing.
//!
//! The fuzzer (`make fuzz`) calls them, as well as the test `corpus` in tests/tests, which replays
//! `corpus/` without the dependencies of the fuzzer.

mod cluster;
mod command_line;
mod dns;
mod image;
mod kernel;
mod lab;
mod node;
mod requests;
mod schedule;
pub mod state;
mod volume;
mod wire;

/// Function that accepts any bytes and returns if all guarantees hold.
pub type Target = fn(&[u8]);

pub const ALL: &[(&str, Target)] = &[
    ("dns_query", dns::query),
    ("dns_relay", dns::relay),
    ("dns_names", dns::names),
    ("resolv_conf", dns::resolv_conf),
    ("wire_frame", wire::frame),
    ("wire_merge", wire::merge),
    ("wire_receive", wire::receive),
    ("wire_messages", wire::messages),
    ("wire_relay", weft_wireguard::fuzzing::relay),
    ("wire_gateway", weft_wireguard::gateway::fuzzing::run),
    ("wire_stream", wire::stream),
    ("edge_request", |bytes| _ = weft_edge::fuzzing::client_sends(bytes)),
    ("dhcp", requests::dhcp),
    ("docker_request", requests::docker),
    ("image_layer", image::layer),
    ("image_archive", image::archive),
    ("image_recipe", image::recipe),
    ("image_texts", image::texts),
    ("volume_copy", volume::copy),
    ("volume_archive", volume::archive),
    ("netlink", kernel::netlink),
    ("ovs", kernel::switches),
    ("proc", kernel::proc),
    ("raft_messages", cluster::raft_messages),
    ("raft_files", cluster::raft_files),
    ("raft_pieces", cluster::raft_pieces),
    ("session", cluster::session),
    ("specs", cluster::specs),
    ("schedule", schedule::times),
    ("certificates", cluster::certificates),
    ("tokens", cluster::tokens),
    ("state", state::log),
    ("node_log", node::log),
    ("node_files", node::files),
    ("shim", node::shim),
    ("values", command_line::values),
    ("weft_toml", command_line::weft_toml),
    ("lab_file", lab::file),
    ("template", command_line::template),
];

pub fn find(name: &str) -> Option<Target> {
    ALL.iter().find(|(known, _)| *known == name).map(|(_, target)| *target)
}

/// Splits an input into `N` texts; see [`parts`].
fn texts<const N: usize>(bytes: &[u8]) -> Option<[&str; N]> {
    let mut all = [""; N];
    let mut parts = parts(bytes);
    for text in &mut all {
        *text = std::str::from_utf8(parts.next().unwrap_or_default()).ok()?;
    }
    Some(all)
}

/// Splits an input at the byte 0xff, which UTF-8 does not contain.
fn parts(bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    bytes.split(|byte| *byte == 0xff)
}
