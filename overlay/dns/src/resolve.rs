//! Decides how a question is answered for one client. Pure.
//!
//! Guarantee: networks that the client is not on do not affect its answers. Only the client's own
//! networks are searched. Of all others, only two things are used: their address ranges, whose
//! reverse names do not exist for the client, and labels in use elsewhere, which do not exist for
//! it either. The services of its own stack hide others of their name, wherever they are.

mod srv;

use std::{
    borrow::Cow,
    net::{Ipv4Addr, Ipv6Addr},
};

pub use self::srv::{Target, Targets};
use crate::{
    codec::{CLASS_IN, rtype},
    dns_client::{DnsClient, Outside},
    ports,
    reverse::{self, Reverse},
    zone::{Addresses, LAST_RESORT, Network, Synced, Zones, host_key, in_stack},
};

/// The first label of the names that list every task of a service.
const TASKS: &str = "tasks";
/// Length of a node's short ID, which is the slot of a global service's task.
const NODE_DIGITS: usize = 12;

/// A question, with its name in the form of [`crate::codec::name::text`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Question<'q> {
    pub name: &'q str,
    pub rtype: u16,
    pub class: u16,
}

/// How a question is answered. The order of records is chosen when they are written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Resolution<'z> {
    V4(&'z [Ipv4Addr]),
    V6(&'z [Ipv6Addr]),
    /// The tasks behind a named port.
    Tasks(Targets<'z>),
    /// Name of an address, in wire form.
    Pointer(&'z [u8]),
    /// The minimal answer to ANY (RFC 8482 section 4.2).
    Minimal,
    /// The name exists, but has no records of this type.
    NoData,
    NxDomain,
    /// Not a name of the cluster: forward the query to the client's upstream servers.
    Forward,
    Refuse,
    /// Unknown at the moment: the names of the cluster are incomplete, or there is no upstream
    /// server.
    ServFail,
}

pub fn resolve<'z>(
    zones: &'z Zones,
    dns_client: &'z DnsClient,
    question: &Question<'_>,
) -> Resolution<'z> {
    let meta = (rtype::META_FIRST..=rtype::META_LAST).contains(&question.rtype);
    if question.class != CLASS_IN || meta || question.rtype == rtype::OPT {
        return Resolution::Refuse;
    }
    let view = View::new(zones, dns_client);
    let finding = match reverse::parse(question.name) {
        Some(reverse) => view.reverse(reverse, question.rtype),
        None => view.forward(question.name, question.rtype),
    };
    view.conclude(finding, question)
}

/// Returns whether a name belongs to a service or container of the client, so that nothing outside
/// may stand in for it.
pub(crate) fn is_claimed(zones: &Zones, dns_client: &DnsClient, name: &str) -> bool {
    let (view, name) = (View::new(zones, dns_client), subject_of(name));
    view.member(name, rtype::A).is_some()
        || (!view.is_network(name)
            && matches!(view.unknown(name), Finding::Exists | Finding::Missing))
}

/// Result of searching the zones, before the rules for forwarding are applied.
#[derive(Clone)]
enum Finding<'z> {
    Addresses(Resolution<'z>),
    Exists,
    /// Would be a name of the cluster, but does not exist.
    Missing,
    /// Below the name of a network, but not the name of a member.
    Unclaimed,
    /// Hidden from this client, and not forwarded.
    Hidden,
    External,
}

/// A name on one network, as the members of a stack or as all clients see it.
#[derive(Clone, Copy)]
struct Place<'z, 'n> {
    network: &'z Network,
    stack: Option<&'n str>,
    name: &'n str,
}

impl Place<'_, '_> {
    /// Returns the key that a name has in the tables of this place.
    fn key<'k>(&self, name: &'k str) -> Cow<'k, str> {
        self.stack.map_or(name.into(), |stack| in_stack(stack, name).into())
    }
}

/// The zones as one client sees them.
#[derive(Clone, Copy)]
struct View<'z> {
    zones: &'z Zones,
    dns_client: &'z DnsClient,
    synced: Synced,
}

impl<'z> View<'z> {
    /// If the names of a network are missing, the view is incomplete for this client only.
    fn new(zones: &'z Zones, dns_client: &'z DnsClient) -> Self {
        let complete = dns_client.networks.iter().all(|key| zones.network(key).is_some());
        let synced = if complete { zones.synced } else { Synced::NotYet };
        Self { zones, dns_client, synced }
    }

    /// Returns the client's networks, in search order.
    fn networks(&self) -> impl Iterator<Item = &'z Network> + use<'z> {
        let zones = self.zones;
        self.dns_client.networks.iter().filter_map(move |key| zones.network(key))
    }

    fn is_network(&self, name: &str) -> bool {
        self.networks().any(|network| network.name == name)
    }

    /// Returns each way to read a name as `member.network`.
    fn qualified<'n>(&self, name: &'n str) -> impl Iterator<Item = (&'z Network, &'n str)> {
        splits(name).flat_map(|(member, suffix)| {
            let named = self.networks().filter(move |network| network.name == suffix);
            named.map(move |network| (network, member))
        })
    }

    fn forward(&self, name: &str, rtype: u16) -> Finding<'z> {
        match ports::split(name) {
            Some((labels, subject)) if !self.dns_client.links.contains_key(name) => {
                self.about(labels, subject, rtype)
            }
            _ => self.member(name, rtype).unwrap_or_else(|| self.unknown(name)),
        }
    }

    /// Searches the client's own names first, then its networks, then the host names on them.
    fn member(&self, name: &str, rtype: u16) -> Option<Finding<'z>> {
        if let Some(linked) = self.dns_client.links.get(name) {
            return Some(records(&linked.v4, &linked.v6, rtype).unwrap_or(Finding::Exists));
        }
        let pick = |_: Place<'z, '_>, it: &'z Addresses| records(&it.v4, &it.v6, rtype);
        self.search(name, &pick, &Finding::Exists).or_else(|| self.host(name, rtype))
    }

    /// Searches the host names of containers. One with a dot may be that of a real host.
    fn host(&self, name: &str, rtype: u16) -> Option<Finding<'z>> {
        if !is_label(name) || name == "localhost" || self.is_network(name) {
            return None;
        }
        let stack = self.dns_client.stack.as_deref();
        let pick = |_: Place<'z, '_>, it: &'z Addresses| records(&it.v4, &it.v6, rtype);
        let found = [self.dns_client.service.as_deref(), stack]
            .into_iter()
            .filter(Option::is_some)
            .chain([None])
            .find_map(|stack| {
                let key = host_key(stack, name);
                self.first(self.networks().map(|network| (network, key.as_str())), None, &pick)
            })?;
        Some(found.unwrap_or(Finding::Exists))
    }

    /// Searches the whole name on every network, then each way to split it into `name.network`. The
    /// client's stack comes before the other members of the networks.
    fn search(
        &self,
        name: &str,
        pick: &impl Fn(Place<'z, '_>, &'z Addresses) -> Option<Finding<'z>>,
        otherwise: &Finding<'z>,
    ) -> Option<Finding<'z>> {
        let whole = || self.networks().map(|network| (network, name));
        let stack = self.dns_client.stack.as_deref();
        let found = stack
            .and_then(|_| self.first(whole(), stack, pick))
            .or_else(|| self.is_of_stack(service_of(name)).then_some(Some(Finding::Missing)))
            .or_else(|| self.first(whole(), None, pick))
            .or_else(|| stack.and_then(|_| self.first(self.qualified(name), stack, pick)))
            .or_else(|| self.first(self.qualified(name), None, pick))
            .or_else(|| self.first(whole().chain(self.qualified(name)), Some(LAST_RESORT), pick))?;
        Some(found.unwrap_or_else(|| otherwise.clone()))
    }

    /// Returns the first result of `pick` among the places that have the name; `None` if none has it.
    fn first<'n>(
        &self,
        places: impl Iterator<Item = (&'z Network, &'n str)>,
        stack: Option<&str>,
        pick: &impl Fn(Place<'z, '_>, &'z Addresses) -> Option<Finding<'z>>,
    ) -> Option<Option<Finding<'z>>> {
        let places = places.map(|(network, name)| Place { network, stack, name });
        let mut found = places.filter_map(|it| Some((it, self.addresses(it)?))).peekable();
        found.peek()?;
        Some(found.find_map(|(place, addresses)| pick(place, addresses)))
    }

    fn addresses(&self, place: Place<'z, '_>) -> Option<&'z Addresses> {
        let key = place.key(place.name);
        match self.dns_client.peers.contains(place.name) {
            true => place.network.addresses_with_starting(&key),
            false => place.network.addresses(&key),
        }
    }

    /// Returns whether this is the short name of a service of the client's stack, on any network.
    fn is_of_stack(&self, name: &str) -> bool {
        let is_used = |stack| self.zones.remote_names.contains(&in_stack(stack, name));
        is_label(name) && self.dns_client.stack.as_deref().is_some_and(is_used)
    }

    /// Returns whether this is a service's name with a search domain that `ndots` makes the client
    /// try before the name itself.
    fn precedes_service(&self, name: &str) -> bool {
        let ndots = usize::from(self.dns_client.ndots.unwrap_or(0));
        let mut searched = splits(name).take(ndots);
        searched.any(|(short, domain)| {
            self.dns_client.search.iter().any(|search| search == domain) && self.is_service(short)
        })
    }

    fn is_service(&self, name: &str) -> bool {
        let mut places = self.networks().map(|network| (network, name)).chain(self.qualified(name));
        self.is_of_stack(service_of(name))
            || places.any(|(network, name)| {
                network.has_service(service_of(name))
                    || network.has_service(&in_stack(LAST_RESORT, service_of(name)))
            })
    }

    /// Handles a name that is not on any of the client's networks.
    fn unknown(&self, name: &str) -> Finding<'z> {
        if self.is_network(name) {
            return Finding::Exists;
        }
        if is_tasks(name) || self.is_slot_of_known(name) || self.precedes_service(name) {
            return Finding::Missing;
        }
        // Networks may have the name of a top-level domain (`dev`), so other names below one may be
        // real hosts. Until all names have arrived, any of them may still be a member's.
        let mut members = splits(name).filter(|(_, suffix)| self.is_network(suffix)).peekable();
        if members.peek().is_some() {
            let ours = self.synced == Synced::NotYet || members.any(|(member, _)| is_tasks(member));
            return if ours { Finding::Missing } else { Finding::Unclaimed };
        }
        if is_label(name) && self.zones.remote_names.contains(name) {
            return Finding::Hidden;
        }
        Finding::External
    }

    /// Returns whether this is the name of a slot that a known service does not have.
    fn is_slot_of_known(&self, name: &str) -> bool {
        service_of_slot(name).is_some_and(|service| {
            self.networks().any(|network| network.addresses(service).is_some())
        })
    }

    fn reverse(&self, reverse: Reverse, rtype: u16) -> Finding<'z> {
        let prefix = reverse.prefix;
        if let Some(address) = reverse.address() {
            match self.networks().find_map(|network| network.pointer(address)) {
                Some(name) if matches!(rtype, rtype::PTR | rtype::ANY) => {
                    return Finding::Addresses(Resolution::Pointer(name));
                }
                Some(_) => return Finding::Exists,
                None => {}
            }
        }
        let within = |network: &Network| network.subnets.iter().any(|own| own.contains(&prefix));
        let empty = prefix.prefix_len() < prefix.max_prefix_len() && !reverse.has_rest;
        match self.networks().any(within) {
            true if empty => Finding::Exists,
            true => Finding::Missing,
            false if self.zones.covers(prefix) => Finding::Hidden,
            false => Finding::External,
        }
    }

    /// Turns a finding into an answer. Hidden and external names are distinguished only at the very
    /// end, so that clients cannot tell them apart without an upstream server.
    fn conclude(&self, finding: Finding<'z>, question: &Question<'_>) -> Resolution<'z> {
        let any = question.rtype == rtype::ANY;
        let label = is_label(question.name);
        let may_arrive = self.synced == Synced::NotYet && is_label(subject_of(question.name));
        match finding {
            Finding::Addresses(_) | Finding::Exists if any => Resolution::Minimal,
            Finding::Addresses(found) => found,
            Finding::Exists => Resolution::NoData,
            Finding::Missing if self.synced == Synced::NotYet => Resolution::ServFail,
            Finding::Missing => Resolution::NxDomain,
            Finding::Unclaimed
                if self.dns_client.outside == Outside::Closed
                    || self.dns_client.upstreams.servers.is_empty() =>
            {
                Resolution::NxDomain
            }
            Finding::Unclaimed if any => Resolution::Minimal,
            Finding::Unclaimed => Resolution::Forward,
            Finding::Hidden | Finding::External if may_arrive => Resolution::ServFail,
            Finding::Hidden | Finding::External if self.dns_client.outside == Outside::Closed => {
                Resolution::NxDomain
            }
            // The client retries with its search list; until then nothing is forwarded.
            Finding::Hidden | Finding::External
                if label && self.dns_client.ndots.is_some_and(|ndots| ndots > 0) =>
            {
                Resolution::NoData
            }
            Finding::Hidden | Finding::External if self.dns_client.upstreams.servers.is_empty() => {
                Resolution::ServFail
            }
            Finding::Hidden | Finding::External if any => Resolution::Minimal,
            Finding::Hidden => Resolution::NxDomain,
            Finding::External => Resolution::Forward,
        }
    }
}

/// Returns the addresses of the type that is asked for, if there are any.
fn records<'z>(v4: &'z [Ipv4Addr], v6: &'z [Ipv6Addr], rtype: u16) -> Option<Finding<'z>> {
    match rtype {
        rtype::A if !v4.is_empty() => Some(Finding::Addresses(Resolution::V4(v4))),
        rtype::AAAA if !v6.is_empty() => Some(Finding::Addresses(Resolution::V6(v6))),
        _ => None,
    }
}

/// Returns `db` for `_peer._tcp.db`, or else the name itself.
fn subject_of(name: &str) -> &str {
    ports::split(name).map_or(name, |(_, subject)| subject)
}

/// Returns the service of `tasks.<service>` or of a slot's name, or else the name itself.
fn service_of(name: &str) -> &str {
    match name.split_once('.') {
        Some((TASKS, service)) => service,
        _ => service_of_slot(name).unwrap_or(name),
    }
}

/// Returns the service of `<slot>.<service>` or `<service>.<slot>`.
fn service_of_slot(name: &str) -> Option<&str> {
    let is_slot = |label: &str| match label.len() {
        NODE_DIGITS => label.bytes().all(|byte| byte.is_ascii_hexdigit()),
        _ => label.bytes().all(|byte| byte.is_ascii_digit()),
    };
    let (first, last) = (name.split_once('.')?, name.rsplit_once('.')?);
    is_slot(first.0).then_some(first.1).or_else(|| is_slot(last.1).then_some(last.0))
}

/// Returns each way to split a name at a dot, with the shortest first part first.
fn splits(name: &str) -> impl Iterator<Item = (&str, &str)> {
    name.match_indices('.').map(|(at, _)| (&name[..at], &name[at + 1..]))
}

fn is_label(name: &str) -> bool {
    !name.is_empty() && !name.contains('.')
}

/// Returns whether this is `tasks.<service>`. A longer name may be a real host
/// (`tasks.google.com`).
fn is_tasks(name: &str) -> bool {
    name.split_once('.').is_some_and(|(first, service)| first == TASKS && is_label(service))
}
