//! Links of a host, for callers that check whether one can be used before they create anything on
//! it.

use std::collections::BTreeMap;

use super::{KernelError, route::link, socket::Socket};
use crate::names::ALIAS_PREFIX;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HostLink {
    /// Kind, as in `ip -d link`: `bridge`, `veth`, `vxlan`; empty for a physical device.
    pub kind: String,
    /// Whether Weft created it.
    pub ours: bool,
}

/// Returns the links of the calling thread's network namespace, by name.
pub fn host_links() -> Result<BTreeMap<String, HostLink>, KernelError> {
    let links = link::dump(&mut Socket::open(libc::NETLINK_ROUTE)?)?;
    let described = links.into_iter().map(|link| {
        let ours = link.alias.starts_with(ALIAS_PREFIX);
        (link.name, HostLink { kind: link.kind, ours })
    });
    Ok(described.collect())
}

/// Returns the names of the links that we have created in the calling thread's namespace.
pub fn own_devices() -> Result<Vec<String>, KernelError> {
    let links = link::dump(&mut Socket::open(libc::NETLINK_ROUTE)?)?.into_iter();
    Ok(links.filter(|link| link.alias.starts_with(ALIAS_PREFIX)).map(|link| link.name).collect())
}
