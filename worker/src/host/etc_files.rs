//! Name resolution files of containers that share the host's network.

use std::fs;

use weft_dns::files::{HostEntry, Overrides};

use super::resolv_conf::HostConf;

const HOSTS: &str = "/etc/hosts";

pub(crate) fn hostname() -> String {
    nix::unistd::gethostname().unwrap_or_default().to_string_lossy().into_owned()
}

/// Returns the contents of resolv.conf, with the container's own settings.
pub(crate) fn resolv_conf(host: &HostConf, overrides: &Overrides) -> String {
    match *overrides == Overrides::default() {
        true => host.text().to_owned(),
        false => host.with(overrides).in_host_network(),
    }
}

/// Returns the host's hosts file with additional entries.
pub(crate) fn hosts(more: &[HostEntry]) -> String {
    let mut text = fs::read_to_string(HOSTS).unwrap_or_default();
    if !text.is_empty() && !text.ends_with('\n') {
        text.push('\n');
    }
    for HostEntry { address, names } in more {
        text.push_str(&format!("{address}\t{}\n", names.join(" ")));
    }
    text
}
