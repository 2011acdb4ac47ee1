//! All names that this node can answer, as one immutable value that is replaced as a whole.
//!
//! Each network has its own names. Answers only come from the client's networks because the others
//! are never searched: there is no filter that could be forgotten.

mod update;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;

use ipnet::IpNet;
use rpds::RedBlackTreeMapSync;
use serde::{Deserialize, Serialize};
use siphasher::sip::SipHasher24;

pub use self::update::ZonesUpdate;
use crate::codec::name;
use crate::ports::ListedService;

/// Names of one network, as input for [`Zones::new`].
#[derive(Clone, Debug, Default)]
pub struct NetworkNames {
    /// Key used by [`crate::DnsClient::networks`]; unique, and never visible to users.
    pub key: String,
    /// Name of the network, as in `<name>.<network>`.
    pub name: String,
    /// Address ranges of the network, whose reverse zones we answer.
    pub subnets: Vec<IpNet>,
    /// Addresses of each name (`web`, `tasks.web`, `ab12cd34ef56`), without the name of the
    /// network.
    pub names: BTreeMap<String, Vec<IpAddr>>,
    /// Further addresses of names, of members that are not ready yet. Only their
    /// [peers](crate::DnsClient::peers) get them.
    pub starting: BTreeMap<String, Vec<IpAddr>>,
    /// Canonical `<name>.<network>` of each address.
    pub reverse: BTreeMap<IpAddr, String>,
    /// Names of services and of ready members, which later zones reuse.
    pub shared: SharedNames,
    /// Services with named ports and tasks, by each of their names in lower case. The names of the
    /// ports themselves are among the other names, without addresses.
    pub listed: BTreeMap<String, Vec<Arc<ListedService>>>,
}

/// Returns the key of a name that only the members of a stack see. No question can ask for the key
/// itself, because a space in a name is escaped.
pub fn in_stack(stack: &str, name: &str) -> String {
    format!("{stack} {name}").to_ascii_lowercase()
}

/// Takes the place of the stack in the keys of aliases that every other holder of the name precedes.
pub const LAST_RESORT: &str = "~";

/// Returns the key of a container's host name, for the members of a stack or for all clients.
pub fn host_key(stack: Option<&str>, name: &str) -> String {
    in_stack(stack.unwrap_or_default(), &format!("host {name}"))
}

/// Whether the node has received a complete set of names since it started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Synced {
    /// Missing names may still arrive: they are answered with SERVFAIL, never NXDOMAIN.
    #[default]
    NotYet,
    /// Missing names do not exist.
    Complete,
}

/// Single labels in use anywhere in the cluster, as keyed hashes. Queries for them are not
/// forwarded for containers that cannot see them, and nodes do not learn names of networks that
/// they are not on.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct RemoteNameFilter {
    key: [u8; 16],
    hashes: Arc<BTreeSet<u64>>,
}

impl RemoteNameFilter {
    /// Creates a filter; `hashes` are [`remote_name_hash`] values of the same key.
    pub fn new(key: [u8; 16], hashes: Arc<BTreeSet<u64>>) -> Self {
        Self { key, hashes }
    }

    /// Returns whether this label, in lower case, is in use somewhere.
    pub fn contains(&self, label: &str) -> bool {
        !self.hashes.is_empty() && self.hashes.contains(&remote_name_hash(&self.key, label))
    }
}

/// Returns the SipHash-2-4 of the label with ASCII letters in lower case, under a key that all
/// nodes of the cluster share. The key prevents a dictionary search for the labels.
pub fn remote_name_hash(key: &[u8; 16], label: &str) -> u64 {
    SipHasher24::new_with_key(key).hash(label.to_ascii_lowercase().as_bytes())
}

/// All data of the resolver. Immutable and cheap to read.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Zones {
    networks: BTreeMap<String, Network>,
    subnets: BTreeSet<IpNet>,
    pub(crate) remote_names: RemoteNameFilter,
    pub(crate) synced: Synced,
    pub(crate) unreached: BTreeSet<IpAddr>,
}

impl Zones {
    /// Creates the zones. Names are converted to lower case; invalid DNS names (a label of more
    /// than 63 bytes, or 255 in total) are left out, because no client could query them.
    pub fn new(
        networks: impl IntoIterator<Item = NetworkNames>,
        remote_names: RemoteNameFilter,
        synced: Synced,
    ) -> Self {
        let networks: BTreeMap<_, _> =
            networks.into_iter().map(|names| (names.key.clone(), Network::new(names))).collect();
        let subnets = networks.values().flat_map(|network| network.subnets.clone()).collect();
        Self { networks, subnets, remote_names, synced, unreached: BTreeSet::new() }
    }

    /// Sets the addresses that answers list last.
    #[must_use]
    pub fn with_unreached(self, unreached: BTreeSet<IpAddr>) -> Self {
        Self { unreached, ..self }
    }

    /// Returns the network with this key, if this node has its names.
    pub(crate) fn network(&self, key: &str) -> Option<&Network> {
        self.networks.get(key)
    }

    /// Returns whether the prefix is inside a range of any network of the cluster.
    pub(crate) fn covers(&self, prefix: IpNet) -> bool {
        self.subnets.iter().any(|subnet| subnet.contains(&prefix))
    }
}

/// One network, in the form used for answers.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Network {
    pub(crate) name: String,
    pub(crate) subnets: Vec<IpNet>,
    /// A name that is in both tables has all its addresses in this one.
    own: Names,
    shared: SharedNames,
    /// All addresses of the names that have starting members.
    with_starting: Names,
    pub(crate) listed: BTreeMap<String, Vec<Arc<ListedService>>>,
}

/// Names and their reverse records, in the form used for answers.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Names {
    addresses: BTreeMap<String, Addresses>,
    pointers: BTreeMap<IpAddr, Vec<u8>>,
}

/// Addresses of one name by family, without duplicates.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Addresses {
    pub(crate) v4: Vec<Ipv4Addr>,
    pub(crate) v6: Vec<Ipv6Addr>,
}

impl Names {
    fn new(
        names: impl IntoIterator<Item = (String, Vec<IpAddr>)>,
        reverse: impl IntoIterator<Item = (IpAddr, String)>,
    ) -> Self {
        let mut addresses: BTreeMap<String, Addresses> = BTreeMap::new();
        for (mut name, more) in names {
            name.make_ascii_lowercase();
            addresses.entry(name).or_default().extend(more);
        }
        let pointers = reverse
            .into_iter()
            .filter_map(|(address, name)| Some((address, name::encode(&name)?)))
            .collect();
        Self { addresses, pointers }
    }

    /// Adds to each name the addresses that it has in another table.
    fn merge<'a>(&mut self, other: impl Fn(&str) -> Option<&'a Addresses>) {
        for (name, addresses) in &mut self.addresses {
            if let Some(Addresses { v4, v6 }) = other(name) {
                let v6 = v6.iter().copied().map(IpAddr::V6);
                addresses.extend(v4.iter().copied().map(IpAddr::V4).chain(v6));
            }
        }
    }
}

/// Names that are changed one by one. Copies share their memory.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SharedNames {
    names: RedBlackTreeMapSync<String, SharedName>,
    /// The canonical names of each address, in order. The last one is answered.
    pointers: RedBlackTreeMapSync<IpAddr, Vec<Vec<u8>>>,
}

#[derive(Clone, Copy, Debug)]
pub enum NameHolder {
    Service,
    Member,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct SharedName {
    addresses: Addresses,
    /// Each address once more for every further holder that has it, in order.
    repeated: Vec<IpAddr>,
    /// Numbers by [`NameHolder`].
    holders: [u32; 2],
}

impl SharedNames {
    /// Adds a holder of a name, or removes one that was added with the same addresses. The name exists
    /// until its last holder is removed.
    pub fn set(&mut self, holder: NameHolder, name: &str, addresses: &[IpAddr], holds: bool) {
        let name = name.to_ascii_lowercase();
        let mut entry = self.names.get(&name).cloned().unwrap_or_default();
        let count = &mut entry.holders[holder as usize];
        *count = if holds { *count + 1 } else { count.saturating_sub(1) };
        if entry.holders == [0; 2] {
            self.names.remove_mut(&name);
            return;
        }
        let SharedName { addresses: Addresses { v4, v6 }, repeated, .. } = &mut entry;
        for &address in addresses {
            let is_repeated = match address {
                _ if !holds => repeated.binary_search(&address).is_ok(),
                IpAddr::V4(it) => v4.binary_search(&it).is_ok(),
                IpAddr::V6(it) => v6.binary_search(&it).is_ok(),
            };
            match address {
                _ if is_repeated => set_sorted(repeated, address, holds),
                IpAddr::V4(it) => set_sorted(v4, it, holds),
                IpAddr::V6(it) => set_sorted(v6, it, holds),
            }
        }
        self.names.insert_mut(name, entry);
    }

    /// Adds or removes a canonical name of an address.
    pub fn set_reverse(&mut self, address: IpAddr, name: &str, holds: bool) {
        let Some(name) = name::encode(name) else { return };
        let mut names = self.pointers.get(&address).cloned().unwrap_or_default();
        set_sorted(&mut names, name, holds);
        match names.is_empty() {
            true => _ = self.pointers.remove_mut(&address),
            false => self.pointers.insert_mut(address, names),
        }
    }

    /// Returns whether a name, in lower case, has such a holder.
    pub fn has(&self, holder: NameHolder, name: &str) -> bool {
        self.names.get(name).is_some_and(|it| it.holders[holder as usize] > 0)
    }

    fn addresses(&self, name: &str) -> Option<&Addresses> {
        self.names.get(name).map(|it| &it.addresses)
    }
}

/// Adds or removes one copy of a value.
fn set_sorted<T: Ord>(list: &mut Vec<T>, value: T, adds: bool) {
    match (list.binary_search(&value), adds) {
        (Ok(at) | Err(at), true) => list.insert(at, value),
        (Ok(at), false) => _ = list.remove(at),
        (Err(_), false) => {}
    }
}

impl Network {
    fn new(input: NetworkNames) -> Self {
        let (mut own, shared) = (Names::new(input.names, input.reverse), input.shared);
        own.merge(|name| shared.addresses(name));
        let mut with_starting = Names::new(input.starting, []);
        with_starting.merge(|name| own.addresses.get(name).or_else(|| shared.addresses(name)));
        let name = input.name.to_ascii_lowercase();
        Self { name, subnets: input.subnets, own, shared, with_starting, listed: input.listed }
    }

    pub(crate) fn addresses(&self, name: &str) -> Option<&Addresses> {
        self.own.addresses.get(name).or_else(|| self.shared.addresses(name))
    }

    pub(crate) fn addresses_with_starting(&self, name: &str) -> Option<&Addresses> {
        self.with_starting.addresses.get(name).or_else(|| self.addresses(name))
    }

    pub(crate) fn has_service(&self, name: &str) -> bool {
        self.shared.has(NameHolder::Service, name)
    }

    /// Returns the canonical name of an address, in wire form.
    pub(crate) fn pointer(&self, address: IpAddr) -> Option<&[u8]> {
        let pointer = self.own.pointers.get(&address);
        pointer.or_else(|| self.shared.pointers.get(&address)?.last()).map(Vec::as_slice)
    }
}

impl Addresses {
    fn extend(&mut self, addresses: impl IntoIterator<Item = IpAddr>) {
        for address in addresses {
            match address {
                IpAddr::V4(v4) => self.v4.push(v4),
                IpAddr::V6(v6) => self.v6.push(v6),
            }
        }
        self.v4.sort_unstable();
        self.v4.dedup();
        self.v6.sort_unstable();
        self.v6.dedup();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_in_both_tables_has_the_addresses_of_both() {
        let [first, second] = [1, 2].map(|host| Ipv4Addr::new(10, 0, 0, host));
        let entry = |name: &str, address: Ipv4Addr| (name.to_owned(), vec![address.into()]);
        let mut shared = SharedNames::default();
        ["Web", "db"]
            .iter()
            .for_each(|name| shared.set(NameHolder::Service, name, &[second.into()], true));
        let network = Network::new(NetworkNames {
            names: [entry("web", first)].into(),
            shared,
            ..NetworkNames::default()
        });
        assert_eq!(network.addresses("web").unwrap().v4, [first, second]);
        assert_eq!(network.addresses("db").unwrap().v4, [second]);
    }
}
