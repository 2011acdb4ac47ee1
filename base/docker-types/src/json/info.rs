//! The system information of a node, with Docker's keys where they exist.

mod text;

use std::collections::BTreeMap;

use serde_json::Value;
use weft_model::spec::LogDriver;
use weft_proto::v1;

pub use text::text;

use super::{image::STORAGE_DRIVER, network::DRIVERS};
use crate::{objects, protobuf::nanos, text::time::rfc3339, values::run::RUNTIME};

objects! {
    pub struct Info {
        "ServerVersion" server_version: String,
        "Name" name: String,
        "KernelVersion" kernel_version: String,
        "CgroupVersion" cgroup_version: String,
        "NCPU" cpus: u32,
        "MemTotal" memory: u64,
        "Containers" containers: u32,
        "ContainersRunning" running: u32,
        "ContainersStopped" stopped: u32,
        "WireGuard" wireguard: String,
        "WeftRootDir" state_dir: String,
        "WeftRunDir" run_dir: String,
        "Warnings" warnings: Vec<String>,
        "ContainersPaused" paused: u32,
        "Images" images: u32,
        "OperatingSystem" operating_system: String,
        "OSType" os_type: &'static str,
        "Architecture" architecture: String,
        "SystemTime" system_time: String,
        "Labels" labels: Vec<String>,
        "DockerRootDir" docker_root_dir: String,
        "Driver" driver: &'static str,
        "DriverStatus" driver_status: Vec<()>,
        "LoggingDriver" logging_driver: String,
        "CgroupDriver" cgroup_driver: &'static str,
        "Plugins" plugins: Plugins,
        "IndexServerAddress" index_server: &'static str,
        "RegistryConfig" registries: Registries,
        "Runtimes" runtimes: BTreeMap<&'static str, Runtime>,
        "DefaultRuntime" default_runtime: &'static str,
        "InitBinary" init_binary: &'static str,
        "SecurityOptions" security_options: Vec<&'static str>,
        "LiveRestoreEnabled" live_restore: bool,
        "ExperimentalBuild" experimental: bool,
        /// Docker's name for `cluster`.
        "Swarm" swarm: Membership,
        "Cluster" cluster: Membership,
        "Raft" raft: Option<Raft> [omitempty],
        "DataPath" data_path: Option<DataPath> [omitempty],
        /// Only the Engine API has this and `debug`.
        "ID" id: Option<String> [omitempty],
        "Debug" debug: Option<bool> [omitempty],
    }

    pub struct Plugins {
        "Volume" volume: Vec<String>,
        "Network" network: Vec<String>,
        "Log" log: Vec<&'static str>,
    }

    pub struct Registries {
        "Mirrors" mirrors: Vec<String>,
        "InsecureRegistryCIDRs" insecure: Vec<String>,
    }

    pub struct Runtime { "path" path: &'static str }

    pub struct Membership {
        "NodeID" node_id: String,
        "NodeAddr" node_addr: String,
        "DataPathAddr" data_path_addr: String,
        "LocalNodeState" state: &'static str,
        "ControlAvailable" is_manager: bool,
        "Error" error: String,
        "RemoteManagers" remote_managers: Vec<Manager>,
        "Managers" managers: u32,
        "Nodes" nodes: u32,
        /// [`Cluster`], or in the Engine API the whole swarm.
        "Cluster" cluster: Value,
        "CertificateExpiresAt" certificate_expires_at: String,
    }

    pub struct Manager {
        "NodeID" node_id: Option<String> [omitempty],
        "Addr" addr: String,
    }

    pub struct Cluster {
        "ID" id: String,
        "DefaultAddrPool" address_pools: Vec<String>,
        "SubnetSize" subnet_size: u32,
        "DataPathPort" data_path_port: u32,
        "TaskHistoryRetentionLimit" task_history_limit: u32,
        "EncryptOverlays" encrypt_overlays: bool,
        "KeyRotation" key_rotation: i64,
        "WireguardPort" wireguard_port: u32,
        "Spec" spec: ClusterSpec,
    }

    pub struct ClusterSpec { "EncryptionConfig" encryption: Encryption }
    pub struct Encryption { "AutoLockManagers" autolock: bool }

    pub struct Raft {
        "Term" term: u64,
        "LastLog" last_log: u64,
        "Committed" committed: u64,
        "Applied" applied: u64,
        "Snapshot" snapshot: u64,
        "Leader" leader: String,
        "Voters" voters: Vec<String>,
        "Learners" learners: Vec<String>,
    }

    pub struct DataPath {
        "Networks" networks: u32,
        "Attachments" attachments: u32,
        "AppliedRevision" applied_revision: u64,
        "Errors" errors: Vec<String>,
        "Repairs" repairs: u64,
    }
}

impl Info {
    pub fn new(info: v1::InfoResponse) -> Self {
        let membership = membership(&info);
        let apparmor = (info.apparmor == "weft-default").then_some("name=apparmor");
        let security =
            apparmor.into_iter().chain(["name=seccomp,profile=builtin", "name=cgroupns"]);
        let cidrs = info.insecure_registries.iter().filter(|one| one.contains('/'));
        Self {
            plugins: plugins(&info),
            labels: labels(&info),
            stopped: stopped(&info),
            server_version: info.version,
            name: info.hostname,
            kernel_version: info.kernel_version,
            cgroup_version: info.cgroup_version,
            cpus: info.cpus,
            memory: info.memory_bytes,
            containers: info.containers,
            running: info.containers_running,
            wireguard: info.wireguard,
            state_dir: info.state_dir.clone(),
            run_dir: info.run_dir,
            warnings: info.warnings,
            paused: info.containers_paused,
            images: info.images,
            operating_system: info.operating_system,
            os_type: "linux",
            architecture: info.architecture,
            system_time: rfc3339(info.system_time.as_ref()),
            docker_root_dir: info.state_dir,
            driver: STORAGE_DRIVER,
            logging_driver: info.log_driver,
            cgroup_driver: "cgroupfs",
            index_server: "https://index.docker.io/v1/",
            registries: Registries {
                mirrors: info.registry_mirrors,
                insecure: cidrs.cloned().collect(),
            },
            runtimes: [(RUNTIME, Runtime { path: "weft" })].into(),
            default_runtime: RUNTIME,
            init_binary: "weft-init",
            security_options: security.collect(),
            live_restore: true,
            swarm: membership.clone(),
            cluster: membership,
            raft: info.raft.map(|raft| Raft {
                term: raft.term,
                last_log: raft.last_log,
                committed: raft.committed,
                applied: raft.applied,
                snapshot: raft.snapshot,
                leader: raft.leader,
                voters: raft.voters,
                learners: raft.learners,
            }),
            data_path: info.data_path.map(|path| DataPath {
                networks: path.networks,
                attachments: path.attachments,
                applied_revision: path.applied_revision,
                errors: path.errors,
                repairs: path.repairs,
            }),
            ..Self::default()
        }
    }
}

fn membership(info: &v1::InfoResponse) -> Membership {
    let spec = info.cluster.clone().unwrap_or_default();
    let cluster = Cluster {
        id: info.cluster_id.clone(),
        address_pools: spec.default_address_pools,
        subnet_size: spec.subnet_size,
        data_path_port: spec.data_path_port,
        task_history_limit: spec.task_history_limit,
        encrypt_overlays: spec.encrypt_overlays,
        key_rotation: i64::try_from(nanos(spec.key_rotation.as_ref())).unwrap_or(i64::MAX),
        wireguard_port: spec.wireguard_port,
        spec: ClusterSpec { encryption: Encryption { autolock: spec.autolock } },
    };
    let managers = info.managers.iter().map(|addr| Manager { node_id: None, addr: addr.clone() });
    Membership {
        node_id: info.node_id.clone(),
        node_addr: info.node_addr.clone(),
        data_path_addr: info.data_path_addr.clone(),
        state: state(info),
        is_manager: info.is_manager,
        error: info.session_error.clone(),
        remote_managers: managers.collect(),
        managers: info.manager_count,
        nodes: info.node_count,
        cluster: cluster.into(),
        certificate_expires_at: rfc3339(info.certificate_expires_at.as_ref()),
    }
}

/// Returns the cluster state of the node, as in Docker.
fn state(info: &v1::InfoResponse) -> &'static str {
    match (info.locked, info.cluster_active) {
        (true, _) => "locked",
        (false, true) => "active",
        (false, false) => "inactive",
    }
}

fn stopped(info: &v1::InfoResponse) -> u32 {
    info.containers.saturating_sub(info.containers_running + info.containers_paused)
}

fn labels(info: &v1::InfoResponse) -> Vec<String> {
    info.labels.iter().map(|(key, value)| format!("{key}={value}")).collect()
}

fn plugins(info: &v1::InfoResponse) -> Plugins {
    Plugins {
        volume: [&["local".to_owned()], &info.volume_plugins[..]].concat(),
        network: [&DRIVERS.map(String::from), &info.network_plugins[..]].concat(),
        log: LogDriver::ALL.map(LogDriver::word).into(),
    }
}
