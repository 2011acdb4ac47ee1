//! The cluster as Docker's `Swarm`.
//!
//! Some settings only tune Swarm. They are stored and shown, because tools compare them with what
//! they have set, and have no effect.

use serde_json::{Map, Value};
use weft_proto::v1::{self, SwarmTuning};

use super::{
    meta::{Meta, nanoseconds, nonzero_span},
    node::TlsInfo,
};
use crate::{
    object::Labels,
    objects,
    protobuf::ProtoDuration,
    read::{self, Read},
};

objects! {
    pub struct Swarm {
        "ID" id: String,
        "" meta: Meta [flatten],
        "Spec" spec: SwarmSpec,
        "TLSInfo" tls: TlsInfo,
        "RootRotationInProgress" is_rotating_root: bool,
        "DataPathPort" data_path_port: u32,
        "DefaultAddrPool" default_address_pools: Vec<String>,
        "SubnetSize" subnet_size: u32,
        "JoinTokens" join_tokens: Option<JoinTokens> [omitempty],
    }

    pub struct JoinTokens {
        "Worker" worker: String,
        "Manager" manager: String,
    }

    pub struct SwarmSpec: Read {
        "Name" name: String,
        "Labels" labels: Labels,
        "Orchestration" orchestration: Orchestration,
        "EncryptionConfig" encryption: EncryptionConfig,
        "CAConfig" ca: CaConfig,
        "" overlays: Overlays [flatten],
        "Dispatcher" dispatcher: Dispatcher [omitempty],
        "Raft" raft: Raft [omitempty],
    }

    pub struct Orchestration: Read {
        "TaskHistoryRetentionLimit" task_history_limit: Option<u32>,
    }

    pub struct EncryptionConfig: Read {
        "AutoLockManagers" autolock: Option<bool>,
    }

    pub struct CaConfig: Read {
        "NodeCertExpiry" cert_expiry: u64,
        "ExternalCAs" external: Vec<ExternalCa> [omitempty],
        "SigningCACert" certificate: String [omitempty],
        "SigningCAKey" key: String [omitempty],
        "ForceRotate" force_rotate: u64 [omitempty],
    }

    pub struct ExternalCa: Read {
        "Protocol" protocol: String,
        "URL" url: String,
        "Options" options: Option<Labels>,
        "CACert" certificate: String,
    }

    /// Settings that only Weft has.
    pub struct Overlays: Read {
        "EncryptOverlays" encrypt: Option<bool> [omitempty unsupported],
        "KeyRotation" key_rotation: Option<u64> [omitempty unsupported],
        "WireguardPort" wireguard_port: Option<u32> [omitempty unsupported],
        "ACMEDirectory" acme_directory: String [omitempty unsupported],
        "TrustedProxies" trusted_proxies: Vec<String> [omitempty unsupported],
        "ProxyProtocol" proxy_protocol: Vec<String> [omitempty unsupported],
        "AllowFaults" allow_faults: Option<bool> [omitempty unsupported],
    }

    pub struct Dispatcher: Read {
        "HeartbeatPeriod" heartbeat_period: u64,
    }

    pub struct Raft: Read {
        "ElectionTick" election: u64,
        "HeartbeatTick" heartbeat: u64,
        "KeepOldSnapshots" old_snapshots: u64,
        "LogEntriesForSlowFollowers" log_entries: u64,
        "SnapshotInterval" snapshot_interval: u64,
    }
}

/// The names under which the settings for tuning are stored, apart from the [`numbers`].
const NAME: &str = "Name";
const LABELS: &str = "Labels";

/// Returns each number for tuning with its stored name and Swarm's default.
fn numbers(spec: &mut SwarmSpec) -> [(&'static str, &mut u64, u64); 6] {
    let Dispatcher { heartbeat_period } = &mut spec.dispatcher;
    let Raft { election, heartbeat, old_snapshots, log_entries, snapshot_interval } =
        &mut spec.raft;
    [
        ("Dispatcher.HeartbeatPeriod", heartbeat_period, 5_000_000_000),
        ("Raft.ElectionTick", election, 10),
        ("Raft.HeartbeatTick", heartbeat, 1),
        ("Raft.KeepOldSnapshots", old_snapshots, 0),
        ("Raft.LogEntriesForSlowFollowers", log_entries, 500),
        ("Raft.SnapshotInterval", snapshot_interval, 10_000),
    ]
}

impl Swarm {
    /// Converts a cluster without the settings for tuning.
    pub fn new(answer: &v1::InspectClusterResponse) -> Self {
        let v1::Cluster { id, meta, spec, root_certificate } =
            answer.cluster.clone().unwrap_or_default();
        let v1::ClusterSpec {
            default_address_pools,
            subnet_size,
            data_path_port,
            node_certificate_expiry,
            task_history_limit,
            encrypt_overlays,
            wireguard_port,
            key_rotation,
            autolock,
            swarm_tuning: _,
            daemon_grace_period: _,
            acme_directory,
            trusted_proxies,
            proxy_protocol,
            acme_ca: _,
            allow_faults,
        } = spec.unwrap_or_default();
        Self {
            id,
            meta: Meta::new(meta.as_ref()),
            spec: SwarmSpec {
                name: "default".into(),
                labels: Labels::new(),
                orchestration: Orchestration { task_history_limit: Some(task_history_limit) },
                encryption: EncryptionConfig { autolock: Some(autolock) },
                ca: CaConfig {
                    cert_expiry: nanoseconds(node_certificate_expiry),
                    ..Default::default()
                },
                overlays: Overlays {
                    encrypt: Some(encrypt_overlays),
                    key_rotation: Some(nanoseconds(key_rotation)),
                    wireguard_port: Some(wireguard_port),
                    allow_faults: Some(allow_faults),
                    acme_directory,
                    trusted_proxies,
                    proxy_protocol,
                },
                dispatcher: Dispatcher::default(),
                raft: Raft::default(),
            },
            tls: TlsInfo { trust_root: root_certificate },
            is_rotating_root: answer.root_rotation.is_some(),
            data_path_port,
            default_address_pools,
            subnet_size,
            join_tokens: None,
        }
    }

    /// Converts a cluster with the settings for tuning.
    pub fn for_api(answer: &v1::InspectClusterResponse) -> Self {
        fn stored<T: Read>(tuning: Option<&SwarmTuning>, name: &str) -> Option<T> {
            read::answer(serde_json::from_str(tuning?.values.get(name)?).ok()?).0
        }
        let tuning = answer.cluster.as_ref().and_then(|it| it.spec.as_ref()?.swarm_tuning.as_ref());
        let mut swarm = Self::new(answer);
        for (name, number, default) in numbers(&mut swarm.spec) {
            *number = stored(tuning, name).unwrap_or(default);
        }
        swarm.spec.name = stored(tuning, NAME).unwrap_or(swarm.spec.name);
        swarm.spec.labels = stored(tuning, LABELS).unwrap_or_default();
        swarm
    }
}

/// The settings of a request, which go to different calls.
pub struct Settings {
    pub task_history_limit: Option<u32>,
    pub cert_expiry: Option<ProtoDuration>,
    pub autolock: Option<bool>,
    /// Certificate and key of the next root; both are empty if the cluster creates them.
    pub next_root: Option<(String, String)>,
    pub tuning: SwarmTuning,
}

impl SwarmSpec {
    pub fn into_settings(mut self, report: &mut crate::report::Report) -> Settings {
        let mut tuning = SwarmTuning::default();
        // Clients send back what they have read, so defaults are left out.
        let mut store = |name: &str, value: Value, default: Value| {
            if value != default && value != 0 && value != "" {
                tuning.values.insert(name.to_owned(), value.to_string());
            }
        };
        for (name, number, default) in numbers(&mut self) {
            store(name, (*number).into(), default.into());
        }
        let Self {
            name,
            labels,
            orchestration: Orchestration { task_history_limit },
            encryption: EncryptionConfig { autolock },
            ca: CaConfig { cert_expiry, external, certificate, key, force_rotate },
            overlays: _,
            dispatcher: _,
            raft: _,
        } = self;
        store(NAME, name.into(), "default".into());
        store(LABELS, labels.into_iter().collect(), Map::new().into());
        if !external.is_empty() {
            report.refuse(
                "CAConfig.ExternalCAs",
                "Weft signs all certificates itself; give it your root with --ca-cert",
            );
        }
        let next_root = (force_rotate > 0 || !key.is_empty()).then_some((certificate, key));
        let cert_expiry = nonzero_span(Some(cert_expiry));
        Settings { task_history_limit, cert_expiry, autolock, next_root, tuning }
    }
}

/// Returns the warning about the settings for tuning. Name and labels are notes in Swarm, too.
pub fn warning(tuning: &SwarmTuning) -> Option<String> {
    let names = tuning.values.keys().map(String::as_str);
    let names: Vec<_> = names.filter(|name| !matches!(*name, NAME | LABELS)).collect();
    (!names.is_empty())
        .then(|| format!("these settings of Swarm have no effect: {}", names.join(", ")))
}
