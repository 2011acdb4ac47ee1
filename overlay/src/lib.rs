//! Data plane of a node: bridges, VXLAN devices, veths, routes and nftables, kept in the desired
//! state.
//!
//! Observe, plan, apply. [`Dataplane`] is the desired state in terms of networks and sandboxes.
//! [`compile`](compile::compile) turns it into a [`KernelState`], the kernel objects that implement
//! it. The kernel is observed as a [`KernelState`] too. [`plan`](plan::plan) compares the two and
//! returns ordered [`Op`]s. A [`Kernel`] executes them and decides nothing. [`Reconciler`] combines
//! the three steps.
//!
//! **Architecture invariant:** only `kernel/` opens a netlink socket, speaks nftables or writes a sysctl.
//! Everything else is a pure function over ordered maps.
//! The kinds of objects are in [`kernel::state`].

#![deny(unsafe_code)]

pub mod big_tcp;
pub mod compile;
pub mod dataplane;
pub mod fake;
pub mod kernel;
mod mac;
pub mod mtu;
pub mod names;
pub mod plan;
pub mod reconcile;

pub use dataplane::{
    Allowed, BalancedPort, Bridge, Dataplane, HostPolicy, Ingress, IngressNetwork, Ipvlan,
    IpvlanMode, Kind, Macvlan, MacvlanMode, NetnsRef, Network, NetworkKey, Opening, Overlay, Ovs,
    Plain, PointToPointEnd, PointToPointLink, Port, Protocol, Publish, Remote, Sandbox, SilentTask,
    Subnet, Tunnel, Underlay, Vips, WireguardBackend,
};
pub use kernel::state::{KernelState, Netns, Object, Op, Verb};
pub use kernel::{Kernel, linux::LinuxKernel};
pub use names::{Mac, mac_for};
pub use reconcile::{
    Changes, Completeness, FOREIGN_DROP_HINT, Failure, KernelReconciler, Reconciler,
    ReconcilerError, Report, Scope,
};
pub use weft_wireguard as wireguard;
