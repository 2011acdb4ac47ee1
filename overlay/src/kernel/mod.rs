//! All IO of this crate: the interface to a kernel, and the Linux implementation.
//!
//! **Architecture invariant:** nothing outside this folder opens a netlink socket, speaks nftables, enters
//! a namespace or writes a kernel parameter.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use crate::dataplane::NetnsRef;
use crate::kernel::state::{KernelState, Op, Set};

pub use checkup::available::wireguard_available;
pub use events::{HostEvents, Reported};

pub mod checkup;
pub(crate) mod codec;
pub(crate) mod conntrack;
pub mod engine;
mod events;
mod family;
pub mod fault;
pub mod firewall;
pub mod forwarding;
#[doc(hidden)]
pub mod fuzzing;
mod indexes;
pub mod lab;
pub mod links;
pub mod linux;
pub mod moved;
mod netlink;
pub(crate) mod netns;
pub(crate) mod nft;
pub mod ovs;
pub mod probe;
pub(crate) mod queue;
pub(crate) mod route;
pub mod router;
pub(crate) mod socket;
pub mod state;
pub(crate) mod sys;
pub(crate) mod sysctl;
pub(crate) mod tap;
pub mod traffic;
pub(crate) mod uapi;
pub mod watch;
pub(crate) mod wireguard;

/// A kernel with links, routes and tables: Linux, or the [fake](crate::fake).
pub trait Kernel {
    /// Observes objects, and changes nothing.
    fn observe(&mut self, look: &Look) -> Observation;

    /// Executes `ops` in order, and continues after failures; returns one result for each.
    fn execute(&mut self, ops: &[Op]) -> Vec<Result<(), KernelError>>;

    /// Closes every sandbox that is not in `wanted`.
    fn release(&mut self, wanted: &BTreeMap<String, NetnsRef>);

    fn held(&self) -> Vec<String>;

    /// Opens the queue in which a sandbox's packets wait for VIPs that are loaded on demand.
    /// Returns whether it is open.
    fn open_queue(&mut self, _key: &str, _netns: &NetnsRef) -> bool {
        false
    }
}

#[derive(Clone, Debug, Default)]
pub struct Look {
    /// Objects to observe in the host's own namespace, if any.
    pub host: Option<HostLook>,
    /// Objects to observe in each sandbox.
    pub sandboxes: BTreeMap<String, SandboxLook>,
}

#[derive(Clone, Debug, Default)]
pub struct HostLook {
    /// Our tunnel endpoint, used to find the MTU of the path to the other nodes.
    pub vtep: Option<IpAddr>,
    /// The tunnel endpoints of all nodes.
    pub members: BTreeSet<IpAddr>,
    /// Links that are ours if they exist, although their names are not derived.
    pub links: BTreeSet<String>,
    /// Kernel parameters to read, below /proc/sys.
    pub sysctls: BTreeSet<String>,
    /// Desired Open vSwitch bridges.
    pub switches: BTreeSet<String>,
    /// Kernel parameters of the tunnel's namespace to read, if it exists.
    pub tunnel: BTreeSet<String>,
    /// Whether to query Open vSwitch and routes even if nothing seems to have changed.
    pub thorough: bool,
    /// If set, the look has no facts, and of the host only what these events name and what
    /// [is always read](state::Key::is_always_read).
    pub events: Option<HostEvents>,
}

#[derive(Clone, Debug)]
pub struct SandboxLook {
    /// Location of the sandbox's namespace. `None`: observe it only if it is still open.
    pub netns: Option<NetnsRef>,
    /// Interfaces that are ours if they exist.
    pub links: BTreeSet<String>,
    /// Kernel parameters to read, below /proc/sys.
    pub sysctls: BTreeSet<String>,
    /// Sets whose elements the caller knows, and that are not read.
    pub known_sets: &'static [Set],
}

#[derive(Debug, Default)]
pub struct Observation {
    /// Our objects. A namespace that could not be observed is absent.
    pub state: KernelState,
    /// The objects that [`HostLook::events`] names.
    pub reported: Reported,
    /// Facts that the desired state depends on; set if the host was observed.
    pub facts: Facts,
    /// Error of the query to Open vSwitch, if it failed.
    pub switch_error: Option<KernelError>,
    /// Why namespaces are absent: the host (`None`) or a sandbox.
    pub errors: BTreeMap<Option<String>, KernelError>,
}

/// Facts about the host that the kernel objects depend on, besides the desired state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Facts {
    /// MTU of the path to the other nodes, in bytes. `None` if there is no path.
    pub underlay_mtu: Option<u32>,
    pub big_tcp: crate::big_tcp::BigTcp,
    /// Whether another firewall hooks forwarded packets. Bridged frames must then keep passing
    /// through it if they did before (Docker and Kubernetes need that).
    pub foreign_forward: bool,
    /// Whether the kernel has no IPv6 support.
    pub no_ipv6: bool,
    /// Highest group ID that a range from 0 may have, if a user namespace limits it.
    pub last_group: Option<i32>,
    /// State of IPv4 and IPv6 forwarding.
    pub forwarding: [forwarding::Forwarding; 2],
    /// Whether the host has a device of another container engine or hypervisor.
    pub other_engine: bool,
    /// Whether we have taken bridged frames away from other firewalls of IPv4 and IPv6.
    pub bridge_filter_disabled: [bool; 2],
    /// Priority of the first IPv4 routing rule of another program.
    pub first_foreign_rule: Option<u32>,
    /// Whether another firewall needs a rule that accepts our forwarded packets, for IPv4 or for
    /// both families.
    pub iptables_accept4: bool,
    /// The same for IPv6.
    pub iptables_accept6: bool,
    /// Whether another firewall drops forwarded packets by default and offers no chain for an
    /// exception.
    pub foreign_drop: bool,
}

#[derive(Clone, Debug, thiserror::Error, PartialEq, Eq)]
pub enum KernelError {
    /// A system call or netlink request failed.
    #[error("{what}: {}", std::io::Error::from_raw_os_error(*errno))]
    Refused {
        what: String,
        /// Positive error number.
        errno: i32,
    },
    /// The file is not the network namespace of a sandbox.
    #[error("{path} is {what}")]
    NotASandbox {
        path: String,
        /// Description of the file that was found.
        what: &'static str,
    },
    /// A table changed during every attempt to read it.
    #[error("{what} kept changing while it was read ({tries} attempts)")]
    Unstable {
        /// Table that was read.
        what: &'static str,
        tries: u32,
    },
    /// The kernel was built without a feature.
    #[error("this kernel has no {what} ({option})")]
    Missing { what: &'static str, option: &'static str },
    /// A device already has a user, and does not allow others.
    #[error("{name} is in use and cannot be shared: a passthru network has one member")]
    InUse { name: String },
    /// A device cannot be created because an existing one, not ours, conflicts with it.
    #[error("device {name} conflicts: {why}; if it is unused, run: ip link del {name}")]
    Conflict { name: String, why: String },
    /// An operation refers to a link that does not exist.
    #[error("link {name} not found")]
    NoLink { name: String },
    #[error("sandbox {key} is not open")]
    NoSandbox { key: String },
    #[error("the tunnel's network namespace is not open")]
    NoTunnel,
    /// The userspace WireGuard engine did not answer, or rejected the request.
    #[error("{message}")]
    Engine { message: String },
    /// Our own nftables rules are broken.
    #[error("nftables: {message}")]
    Nft { message: String },
    /// A program of legacy iptables failed.
    #[error("{message}")]
    Iptables { message: String },
    /// Open vSwitch did not answer, or rejected the request.
    #[error("{message}")]
    Switch { message: String },
    /// The operation is invalid for its object; a bug in the planner.
    #[error("invalid operation: {op}")]
    InvalidOperation { op: String },
}

impl KernelError {
    pub(crate) fn io(what: impl Into<String>, error: &std::io::Error) -> Self {
        Self::Refused { what: what.into(), errno: error.raw_os_error().unwrap_or(libc::EIO) }
    }

    pub(crate) fn errno(what: impl Into<String>, errno: i32) -> Self {
        Self::Refused { what: what.into(), errno }
    }
}
