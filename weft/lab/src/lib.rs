//! Test labs on one machine: nodes in namespaces with real daemons, in sites behind routers.
//!
//! Reading order: [`mod@file`] turns a lab file into a [`plan`], and `up` builds it. [`Lab`] is a
//! lab that exists, [`Node`] one of its nodes, and `directory` its files and its removal. Below
//! these are the parts, which the project's own tests use too: [`Site`] with its [`Nat`],
//! [`Segment`], [`Namespaces`] and [`Cgroups`]. [`helper`] is the entry of their processes.
//! [`vm`] has the nodes that are virtual machines.
//!
//! **Architecture invariant:** a lab consists of one directory, and of the processes in one cgroup.
//! Namespaces, mounts and links end with these processes.

#![forbid(unsafe_code)]

mod cgroups;
mod cluster;
mod cuts;
mod directory;
mod error;
pub mod file;
mod guardian;
pub mod helper;
mod images;
mod internet;
mod lab;
mod line;
mod mounts;
mod namespaces;
mod nat;
mod node;
pub mod plan;
mod process;
mod segment;
mod site;
mod up;
pub mod vm;

pub use cgroups::Cgroups;
pub use directory::{Directory, PARENT_VARIABLE};
pub use error::{Error, Result};
pub use guardian::Guardian;
pub use lab::Lab;
pub use mounts::Mount;
pub use namespaces::{Namespaces, Setup};
pub use nat::{Nat, cluster_ports};
pub use node::{Node, State};
pub use process::Helper;
pub use segment::Segment;
pub use site::{Layout, Site};
pub use up::Started;
