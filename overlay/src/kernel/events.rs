//! Notifications about single members of the host's networks. Each of our own changes causes
//! some, which the kernel does not mark as ours, so they are judged by their contents.

use std::collections::{BTreeMap, BTreeSet};

use super::codec::Received;
use super::state::{Key, LinkOrder, Object, neighbour};
use super::uapi::*;
use super::{KernelError, indexes::Indexes, route::link, socket::Socket};
use crate::names;

/// Beyond this, reading the whole host is cheaper.
const ENTRIES_MAX: usize = 4096;
/// Offset of `rtm_type` in `struct rtmsg`.
const ROUTE_TYPE: usize = 7;

/// The present state of some objects; `None` for one that does not exist.
pub type Reported = BTreeMap<Key, Option<Object>>;

#[derive(Clone, Debug, Default)]
pub struct HostEvents {
    /// The ports of sandboxes, and their bridges.
    links: BTreeSet<(LinkOrder, String)>,
    /// Messages about FDB entries and neighbours, with whether the entry exists.
    entries: Vec<(Vec<u8>, bool)>,
}

impl HostEvents {
    /// Returns `false` if the message may stand for changes of other objects.
    pub(super) fn add(&mut self, message: &Received<'_>) -> bool {
        match message.kind {
            RTM_NEWLINK | libc::RTM_DELLINK => {
                let Some(link) = link::parse(message.body) else { return false };
                let is_port = names::is_veth(&link.name);
                // A bridge that goes down loses its routes without a notification.
                let is_alone = is_port || link.is_our_bridge() && link.up;
                let order = if is_port { LinkOrder::Second } else { LinkOrder::First };
                self.links.insert((order, link.name));
                is_alone
            }
            RTM_NEWNEIGH | libc::RTM_DELNEIGH => {
                self.entries.push((message.body.to_vec(), message.kind == RTM_NEWNEIGH));
                self.entries.len() < ENTRIES_MAX
            }
            // Kernel parameters are read in any case.
            RTM_NEWNETCONF | RTM_DELNETCONF => true,
            // Every link with IPv6 has such a route.
            RTM_NEWROUTE | libc::RTM_DELROUTE => {
                message.body.get(ROUTE_TYPE) == Some(&libc::RTN_MULTICAST)
            }
            _ => false,
        }
    }

    pub(super) fn read(
        &self,
        socket: &mut Socket,
        indexes: &Indexes,
    ) -> Result<Reported, KernelError> {
        let mut reported = Reported::new();
        for (body, exists) in &self.entries {
            let entry = neighbour::notified(body, indexes);
            reported.extend(entry.map(|(key, object)| (key, object.filter(|_| *exists))));
        }
        for (order, name) in &self.links {
            let link = link::read_in_host(socket, name, indexes)?;
            reported.insert(
                Key::Link(*order, name.clone()),
                link.map(|it| Object::Link(name.clone(), it)),
            );
        }
        Ok(reported)
    }
}
