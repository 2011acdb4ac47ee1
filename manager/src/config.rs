//! Settings of a manager.

use std::{net::SocketAddr, path::PathBuf, sync::Arc, time::Duration};

use weft_identity::{Cipher, LiveIdentity};
use weft_model::{ClusterId, NodeId};
use weft_proto::allocator::Allocator;

use crate::{
    clock::{Clock, SystemClock},
    store::{LogLimits, Migrations, Timings},
};

/// How to start a manager. [`ManagerConfig::new`] sets the usual values.
#[derive(Clone)]
pub struct ManagerConfig {
    pub dir: PathBuf,
    pub node: NodeId,
    /// Number of this node in the cluster, also used as its Raft ID.
    pub number: u64,
    pub cluster: ClusterId,
    /// Address at which other managers reach this one.
    pub address: SocketAddr,
    /// Certificate and key that this manager presents.
    pub identity: LiveIdentity,
    /// Clock for times in commands and certificates.
    pub clock: Arc<dyn Clock>,
    /// Seed of all identifiers and election timeouts; must be new at each start.
    pub seed: [u8; 32],
    pub timings: ManagerTimings,
    pub limits: LogLimits,
    /// How to read what earlier releases have written; none by default.
    pub migrations: Migrations<weft_model::State>,
    /// Encryption of the store's files; off by default.
    pub cipher: Cipher,
    /// The plugins of this node; none by default.
    pub plugins: Option<Arc<dyn Allocator>>,
    pub audit: Option<Arc<crate::audit::AuditLog>>,
}

#[derive(Clone, Copy, Debug)]
pub struct ManagerTimings {
    pub raft: Timings,
    /// Interval between a worker's heartbeats.
    pub heartbeat: Duration,
    /// Time without a heartbeat after which a node's tasks are removed from load balancing and DNS.
    pub silent: Duration,
    /// Time without a heartbeat after which a node's tasks are replaced, unless its spec has one.
    pub down: Duration,
    /// Time for which changes are collected and handled together.
    pub debounce: Duration,
    /// Maximum time for which a call waits for a leader.
    pub leader_wait: Duration,
    /// Interval at which the Raft members are compared with the state even if nothing has changed.
    pub members: Duration,
    /// Time without a message after which a watch checks that it would still get one, and sends a
    /// bookmark if requested.
    pub bookmark: Duration,
    /// Past states stay in memory for at least this long, and for at most twice as long.
    pub history: Duration,
}

impl Default for ManagerTimings {
    fn default() -> Self {
        Self {
            raft: Timings::default(),
            heartbeat: Duration::from_secs(1),
            silent: Duration::from_secs(3),
            down: weft_model::spec::NodeSpec::DOWN_AFTER,
            debounce: Duration::from_millis(5),
            leader_wait: Duration::from_secs(2),
            members: Duration::from_millis(500),
            bookmark: Duration::from_secs(10),
            history: Duration::from_secs(3),
        }
    }
}

impl ManagerConfig {
    /// Creates a configuration with the system clock, a random seed and the default timings.
    pub fn new(
        dir: PathBuf,
        node: NodeId,
        number: u64,
        cluster: ClusterId,
        address: SocketAddr,
        identity: LiveIdentity,
    ) -> Self {
        Self {
            dir,
            node,
            number,
            cluster,
            address,
            identity,
            clock: Arc::new(SystemClock),
            seed: rand::random(),
            timings: ManagerTimings::default(),
            limits: LogLimits::default(),
            migrations: Migrations::default(),
            cipher: Cipher::default(),
            plugins: None,
            audit: None,
        }
    }
}
