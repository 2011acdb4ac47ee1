//! Kernel objects as values: one type for the desired and for the observed state.
//!
//! A [`KernelState`] maps each [`Netns`] (the host's namespace, or a sandbox's) to its objects,
//! each under the [`Key`] that identifies it in the kernel: two objects with one key cannot exist
//! together. Each kind of object implements `ObjectKind` in a file of this folder, and has one line
//! in `kinds!`.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;

use ipnet::IpNet;
use netlink_packet_wireguard::WireguardAttribute;
use rtnetlink::packet_route::RouteNetlinkMessage;

use super::{KernelError, codec::Message, indexes::Indexes, socket::Socket, uapi::NLM_F_CREATE};
use super::{nft::ruleset::Skeletons, wireguard::Device};
use crate::names::Mac;

pub(super) mod address;
mod flows;
mod forwarding;
mod link;
pub(super) mod neighbour;
mod objects;
pub(super) mod route;
pub(super) mod rule;
mod switch;
mod sysctl;
mod table;
mod tunnel;

pub use super::family::Family;
pub use super::nft::sets::{Element, Field, Integrity, Kind, Set, Table};
pub use flows::Flows;
pub use link::{Link, LinkKind, LinkOrder, PortFlags};
pub use neighbour::{Fdb, Neighbour};
pub use objects::{link, link_names, links, parameters, put, remove_link};
pub use route::{ProhibitRoute, Route};
pub use rule::{Rule, RuleAction, RuleMatch};
pub use switch::{Switch, SwitchPort};
pub use sysctl::Setting;
pub(crate) use sysctl::setting;
pub(crate) use tunnel::is_detour;
pub use tunnel::{Peer, Secret};

/// Behaviour of one kind of object, implemented for references to the fields of its variant of
/// [`Object`]: `&A` for one field, `(&A, &B)` for two. The defaults suit an object of rtnetlink
/// that is replaced in place.
pub(crate) trait ObjectKind<'a>: Copy + PartialEq {
    /// Label in metrics.
    const NAME: &'static str;
    const BACKEND: Backend = Backend::Route;
    /// Whether objects on a borrowed link are ours, instead of belonging to the link's owner.
    const OURS_ON_BORROWED_LINK: bool = false;

    fn key(self) -> Key;

    /// Writes the command that a person would type.
    fn print(self, verb: &Verb, f: &mut fmt::Formatter<'_>) -> fmt::Result;

    fn links(self) -> Vec<&'a str> {
        Vec::new()
    }

    fn is_satisfied_by(self, observed: Self) -> bool {
        self == observed
    }

    /// Returns how to replace an object with the same key that does not satisfy this one.
    fn update(self, _old: Self) -> Update {
        Update::Change
    }

    /// Returns whether an object that is not desired takes an operation of its own to remove.
    fn needs_removal(self, _wanted: &Objects) -> bool {
        true
    }

    /// Returns the request for [`Backend::Route`]. `index` is that of the last of the links.
    fn request(self, _verb: &Verb, _index: u32) -> Option<Message> {
        None
    }

    /// Returns the part of a transaction for [`Backend::Nft`].
    fn nft_changes(self, _verb: &Verb, _socket: &mut Socket, _own: &Skeletons) -> NftChanges {
        Ok(None)
    }

    /// Returns the attributes that [`Backend::Tunnel`] sets on the last of the links, a WireGuard
    /// device.
    fn device_changes(self, _verb: &Verb) -> Option<Vec<WireguardAttribute>> {
        None
    }

    /// Reads the objects of this kind in our nftables tables.
    fn observe_nft(_observer: &mut NftObserver<'_>) -> Result<(), KernelError> {
        Ok(())
    }

    /// Adds the objects of this kind that a WireGuard device has.
    fn observe_device(_link: &str, _device: &Device, _objects: &mut Objects) {}

    /// Reads the objects of this kind over rtnetlink.
    fn observe(_observer: &mut Observer<'_>) -> Result<(), KernelError> {
        Ok(())
    }

    /// Returns the error number with which the fake kernel refuses to write the object.
    /// `duplicate` is the existing object, if this one is added and its key is taken.
    fn refusal(self, _duplicate: Option<&Object>, _objects: &Objects) -> Option<i32> {
        None
    }
}

/// Declares [`Object`] and [`Key`], and the dispatch from a variant to its [`ObjectKind`].
macro_rules! kinds {
    ($($(#[$doc:meta])* $kind:ident $(($($field:ident: $type:ty),*))? $(by ($($key:ty),*))?;)*) => {
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub enum Object { $($(#[$doc])* $kind $(($($type),*))?,)* }

        /// Identifies an object within its namespace. Keys sort in the order of creation.
        #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Key { $($kind $(($($key),*))?,)* }

        /// Position of a kind in the order of creation.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub(crate) enum Rank { $($kind,)* }

        /// Calls a method of [`ObjectKind`] on the fields of an object.
        macro_rules! dispatch {
            ($object:ident.$method:ident $arguments:tt) => {
                match $object {
                    $(Object::$kind $(($($field),*))? => ($($($field),*)?).$method $arguments,)*
                }
            };
        }

        #[allow(unused_parens, reason = "a kind with one field")]
        impl Object {
            /// Returns the name of its kind. Related kinds share one.
            pub fn kind_name(&self) -> &'static str {
                match self { $(Self::$kind { .. } => <($($(&$type),*)?)>::NAME,)* }
            }

            pub(crate) fn backend(&self) -> Backend {
                match self { $(Self::$kind { .. } => <($($(&$type),*)?)>::BACKEND,)* }
            }

            pub(crate) fn is_ours_on_borrowed_link(&self) -> bool {
                match self { $(Self::$kind { .. } => <($($(&$type),*)?)>::OURS_ON_BORROWED_LINK,)* }
            }

            pub(crate) fn rank(&self) -> Rank {
                match self { $(Self::$kind { .. } => Rank::$kind,)* }
            }

            /// Returns how to replace `old`, or `None` if it satisfies this object.
            pub(crate) fn update(&self, old: &Object) -> Option<Update> {
                match self {
                    $(Self::$kind $(($($field),*))? => {
                        let new = ($($($field),*)?);
                        let Self::$kind $(($($field),*))? = old else {
                            return Some(Update::Change);
                        };
                        let old = ($($($field),*)?);
                        (!new.is_satisfied_by(old)).then(|| new.update(old))
                    })*
                }
            }

            /// Reads all objects of rtnetlink, except links.
            pub(super) fn observe(observer: &mut Observer<'_>) -> Result<(), KernelError> {
                $(<($($(&$type),*)?)>::observe(observer)?;)*
                Ok(())
            }

            pub(super) fn observe_nft(observer: &mut NftObserver<'_>) -> Result<(), KernelError> {
                $(<($($(&$type),*)?)>::observe_nft(observer)?;)*
                Ok(())
            }

            pub(super) fn observe_device(link: &str, device: &Device, objects: &mut Objects) {
                $(<($($(&$type),*)?)>::observe_device(link, device, objects);)*
            }
        }
    };
}

// Each kind with its fields and those of its key, in the order of creation: an object comes after
// those that it refers to.
kinds! {
    /// The tunnel's network namespace, [`Netns::Tunnel`], kept by a bind mount so that it outlives
    /// this process.
    Namespace;
    /// A table with all its chains, rules and empty sets.
    Table(table: Table, integrity: Integrity) by (Table);
    Element(element: Element) by (Set, Vec<Field>);
    /// A rule in each forward chain of another firewall that would refuse the packets that our own
    /// has marked. These are our only objects in tables of others, and have our name as a comment.
    ForwardAccept(family: Family, integrity: Integrity) by (Family);
    Rule(rule: Rule) by (Rule);
    ProhibitRoute(route: ProhibitRoute) by (u32, IpNet);
    Switch(switch: Switch) by (String);
    Link(name: String, link: Link) by (LinkOrder, String);
    SwitchPort(port: SwitchPort) by (String);
    Secret(secret: Secret) by (String);
    Peer(peer: Peer) by (String, weft_wireguard::Key);
    /// The record that forwarding was off before we enabled it. Its removal disables it again.
    Forwarding(family: Family) by (Family);
    /// A kernel parameter, by its path below /proc/sys.
    Sysctl(path: String, setting: Setting) by (String);
    Address(link: String, net: IpNet) by (String, IpNet);
    Fdb(entry: Fdb) by (String, Mac, Option<IpAddr>);
    Neighbour(neighbour: Neighbour) by (String, IpAddr);
    Route(route: Route) by (u32, IpNet);
    /// Configuration of the userspace WireGuard engine; after its devices.
    Wire(config: weft_wireguard::Config);
    /// Last, when the rules for these connections have already changed.
    Flows(flows: Flows) by (Flows);
}

impl Object {
    pub fn key(&self) -> Key {
        dispatch!(self.key())
    }

    /// Returns the links that this object cannot exist without, and is removed with.
    pub fn links(&self) -> Vec<&str> {
        dispatch!(self.links())
    }

    /// Returns whether this object is removed with a link of that name.
    pub fn rests_on(&self, name: &str) -> bool {
        self.links().contains(&name)
    }

    pub(crate) fn needs_removal(&self, wanted: &Objects) -> bool {
        dispatch!(self.needs_removal(wanted))
    }

    pub(super) fn request(&self, verb: &Verb, index: u32) -> Option<Message> {
        dispatch!(self.request(verb, index))
    }

    pub(super) fn nft_changes(
        &self,
        verb: &Verb,
        socket: &mut Socket,
        own: &Skeletons,
    ) -> NftChanges {
        dispatch!(self.nft_changes(verb, socket, own))
    }

    pub(super) fn device_changes(&self, verb: &Verb) -> Option<Vec<WireguardAttribute>> {
        dispatch!(self.device_changes(verb))
    }

    pub(crate) fn refusal(&self, duplicate: Option<&Object>, objects: &Objects) -> Option<i32> {
        dispatch!(self.refusal(duplicate, objects))
    }
}

impl Key {
    /// Returns whether an object of the host can change without a notification.
    pub fn is_always_read(&self) -> bool {
        matches!(self, Self::Namespace | Self::Sysctl(_) | Self::Wire)
    }
}

/// Interface of the kernel, or other program, that executes operations.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Backend {
    Route,
    Nft,
    Sysctl,
    Conntrack,
    Switch,
    Tunnel,
}

/// Way to replace an existing object.
pub(crate) enum Update {
    Change,
    /// Change it with this object, which leaves out what must not be set again.
    ChangeWith(Object),
    /// Add the desired object as if there were none.
    Add,
    /// Remove it, then add the desired object.
    Recreate,
}

/// Reads the objects of one namespace over rtnetlink.
pub(crate) struct Observer<'a> {
    pub(super) socket: &'a mut Socket,
    pub(super) netns: &'a Netns,
    pub(super) ours: &'a Indexes,
    pub(super) objects: &'a mut Objects,
}

impl Observer<'_> {
    /// Adds the objects that `parse` finds in the messages of type `answer` of a dump.
    fn dump(
        &mut self,
        what: &'static str,
        question: &RouteNetlinkMessage,
        answer: u16,
        parse: impl Fn(&[u8], &Indexes) -> Option<Object>,
    ) -> Result<(), KernelError> {
        let found = self.socket.dump(what, &Message::dump(question), |message, found| {
            if message.kind == answer {
                found.extend(parse(message.body, self.ours));
            }
        })?;
        found.into_iter().for_each(|object| put(self.objects, object));
        Ok(())
    }
}

/// Reads the nftables objects of one namespace.
pub(crate) struct NftObserver<'a> {
    pub(super) socket: &'a mut Socket,
    /// Our tables that belong in the namespace.
    pub(super) tables: &'a [Table],
    /// Sets that are not read.
    pub(super) known_sets: &'a [Set],
    pub(super) skeletons: &'a Skeletons,
    pub(super) objects: &'a mut Objects,
}

/// Messages of an nftables transaction, or `None` if the operation is invalid.
pub(crate) type NftChanges = Result<Option<Vec<Message>>, KernelError>;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Netns {
    /// The node's own namespace.
    Host,
    /// The namespace that has the encrypted link to the other nodes, and nothing else.
    Tunnel,
    Sandbox(String),
}

/// Objects of some namespaces. A namespace that is absent was not observed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KernelState {
    pub namespaces: BTreeMap<Netns, Objects>,
}

pub type Objects = BTreeMap<Key, Object>;

/// One change to a kernel, printed as the command that a person would type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Op {
    pub netns: Netns,
    pub verb: Verb,
    pub object: Object,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verb {
    Add,
    /// Create the host's end of a veth, with the other end inside a sandbox.
    AddPair {
        sandbox: String,
        name: String,
        /// Desired state of the inner end.
        inner: Link,
    },
    /// Update an existing object.
    Change,
    Remove,
}

impl Verb {
    /// Returns `remove` for a removal, and `write` for all other operations.
    fn either<T>(&self, write: T, remove: T) -> T {
        if *self == Verb::Remove { remove } else { write }
    }

    /// Returns the rtnetlink request that deletes an object, or creates it with these flags.
    fn request<M>(
        &self,
        message: M,
        [new, delete]: [fn(M) -> RouteNetlinkMessage; 2],
        flags: u16,
    ) -> Message {
        Message::request(&self.either(new, delete)(message), self.either(NLM_F_CREATE | flags, 0))
    }
}

/// The word of `ip` and `bridge`.
impl fmt::Display for Verb {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Verb::Add | Verb::AddPair { .. } => "add",
            Verb::Change => "replace",
            Verb::Remove => "del",
        })
    }
}

impl fmt::Display for Op {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.netns {
            Netns::Host => {}
            Netns::Tunnel => write!(f, "[the tunnel] ")?,
            Netns::Sandbox(key) => write!(f, "[{key}] ")?,
        }
        let Self { verb, object, .. } = self;
        dispatch!(object.print(verb, f))
    }
}

impl Op {
    pub fn add(netns: Netns, object: Object) -> Self {
        Self { netns, verb: Verb::Add, object }
    }

    pub fn change(netns: Netns, object: Object) -> Self {
        Self { netns, verb: Verb::Change, object }
    }

    pub fn remove(netns: Netns, object: Object) -> Self {
        Self { netns, verb: Verb::Remove, object }
    }
}

/// Returns whether an observed object matches a desired one.
pub fn satisfies(wanted: &Object, observed: &Object) -> bool {
    wanted.update(observed).is_none()
}
