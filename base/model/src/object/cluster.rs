//! The cluster's settings and join tokens.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::Arc,
    time::Duration,
};

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use super::Meta;
use crate::{
    id::ClusterId,
    root::{FormerRoot, RootRotation, Secret},
    schema::is_default,
    spec::Role,
    time::Time,
    tunnel::WIREGUARD_PORT,
};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterSpec {
    /// Pools for automatically chosen subnets.
    pub pools: Vec<IpNet>,
    /// Prefix length of automatically chosen subnets.
    pub subnet_size: u8,
    pub data_path_port: u16,
    pub certificate_expiry: Duration,
    /// Number of ended tasks kept per slot, including the current one.
    pub task_history_limit: u32,
    #[serde(default)]
    pub encrypt_overlays: bool,
    /// First UDP port of WireGuard.
    #[serde(default = "wireguard_port")]
    pub wireguard_port: u16,
    /// Age at which a node's WireGuard key is replaced; `None` disables automatic rotation.
    #[serde(default)]
    pub key_rotation: Option<Duration>,
    /// Key that unlocks managers when their daemon starts; `None` disables locking.
    #[serde(default, skip_serializing_if = "is_default")]
    pub autolock: Option<SecretKey>,
    /// Settings of Docker's clients that only tune Swarm; they have no effect.
    #[serde(default, skip_serializing_if = "is_default")]
    pub swarm_tuning: BTreeMap<String, String>,
    /// Whether a missing ingress network is left to the user, who has removed it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub manual_ingress: bool,
    /// URL of the authority for the certificates of routes; `None`: Let's Encrypt.
    #[serde(default, skip_serializing_if = "is_default")]
    pub acme_directory: Option<String>,
    /// PEM certificates to trust for that URL, besides those of the host.
    #[serde(default, skip_serializing_if = "is_default")]
    pub acme_ca: Option<String>,
    /// Proxies in front of the routes, which tell the address of the client.
    #[serde(default, skip_serializing_if = "is_default")]
    pub trusted_proxies: Vec<IpNet>,
    /// Load balancers that begin their connections to the routes with the PROXY protocol.
    #[serde(default, skip_serializing_if = "is_default")]
    pub proxy_protocol: Vec<IpNet>,
    /// Whether administrators may add faults.
    #[serde(default, skip_serializing_if = "is_default")]
    pub allow_faults: bool,
    /// Whether new tasks use the encrypted ingress network, because the plain one does not reach
    /// some node. The leader sets it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub encrypt_ingress: bool,
    /// See [`ClusterSpec::daemon_grace`].
    #[serde(default, skip_serializing_if = "is_default")]
    pub daemon_grace_period: Option<Duration>,
}

/// Default of [`ClusterSpec::daemon_grace`].
pub const DAEMON_GRACE: Duration = Duration::from_secs(5 * 60);

impl ClusterSpec {
    /// Returns how long the tasks of a stopped daemon keep their traffic and their slots.
    pub fn daemon_grace(&self) -> Duration {
        self.daemon_grace_period.unwrap_or(DAEMON_GRACE)
    }
}

fn wireguard_port() -> u16 {
    WIREGUARD_PORT
}

impl Default for ClusterSpec {
    fn default() -> Self {
        Self {
            pools: vec!["10.0.0.0/8".parse().expect("a prefix")],
            subnet_size: 24,
            data_path_port: 4789,
            certificate_expiry: Duration::from_secs(24 * 3600),
            task_history_limit: 5,
            encrypt_overlays: false,
            wireguard_port: WIREGUARD_PORT,
            key_rotation: Some(Duration::from_secs(24 * 3600)),
            autolock: None,
            swarm_tuning: BTreeMap::new(),
            manual_ingress: false,
            acme_directory: None,
            acme_ca: None,
            trusted_proxies: Vec::new(),
            proxy_protocol: Vec::new(),
            allow_faults: false,
            encrypt_ingress: false,
            daemon_grace_period: None,
        }
    }
}

/// An encryption key. Its `Debug` output does not reveal it.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecretKey(pub [u8; 32]);

impl fmt::Debug for SecretKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SecretKey(..)")
    }
}

/// A join token in addition to the permanent ones.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExtraToken {
    /// Secret presented by the joining node.
    pub secret: Secret,
    /// Role of the joining node.
    pub role: Role,
    pub expires: Option<Time>,
    /// Remaining number of uses.
    pub uses: Option<u32>,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tokens {
    /// Permanent token for workers.
    pub worker: Secret,
    /// Permanent token for managers.
    pub manager: Secret,
    pub extra: Vec<ExtraToken>,
}

impl fmt::Debug for ExtraToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ExtraToken").field("role", &self.role).finish_non_exhaustive()
    }
}

impl fmt::Debug for Tokens {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tokens").field("extra", &self.extra).finish_non_exhaustive()
    }
}

/// Hides the root's key.
impl fmt::Debug for Cluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { id, meta, spec, .. } = self;
        let mut fields = f.debug_struct("Cluster");
        fields.field("id", id).field("meta", meta).field("spec", spec).finish_non_exhaustive()
    }
}

/// The cluster; there is exactly one.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cluster {
    /// Also the name in its certificates.
    pub id: ClusterId,
    pub meta: Meta,
    pub spec: ClusterSpec,
    pub tokens: Tokens,
    /// Root certificate in PEM.
    pub root_certificate: String,
    /// Private key of the root certificate in PEM.
    pub root_key: String,
    /// Number of the next node; never decreases.
    pub next_number: u64,
    /// Most recently assigned VNI.
    pub last_vni: Option<u32>,
    /// Replacement of the root certificate in progress.
    #[serde(default, skip_serializing_if = "is_default")]
    pub root_rotation: Option<Arc<RootRotation>>,
    /// Replaced root certificates, the most recent last.
    #[serde(default, skip_serializing_if = "is_default")]
    pub former_roots: Vec<FormerRoot>,
    /// Level of the release that has created the cluster, if that has recorded it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub founded: crate::schema::Level,
    /// Times of the backups that removed nodes have made, which are still expected.
    #[serde(default, skip_serializing_if = "is_default")]
    pub former_backups: BTreeMap<String, BTreeSet<Time>>,
    /// Whether the key that backups get from the root certificate has been shown to an administrator.
    #[serde(default, skip_serializing_if = "is_default")]
    pub backup_key_is_saved: bool,
}
