//! The settings of a container, which a request sets and `inspect` shows. [`super::show`] and
//! [`super::create`] convert them.

use serde_json::{Map, Value};

use crate::{
    json::{
        mount::Mount,
        process::{HealthConfig, Ulimit},
    },
    object::Labels,
    objects,
    read::Ordered,
};

/// A set, which Go writes as `{"a": {}}`.
pub type Set = Map<String, Value>;

objects! {
    /// The settings that do not depend on the host.
    pub struct Config: Read {
        "Hostname" hostname: String,
        "User" user: String,
        /// The request to attach selects the streams.
        "AttachStdin" attach_stdin: bool [ignored],
        "AttachStdout" attach_stdout: bool [ignored],
        "AttachStderr" attach_stderr: bool [ignored],
        "StdinOnce" stdin_once: bool [ignored],
        "Domainname" domain_name: String [unsupported],
        /// The paths of anonymous volumes, which Compose carries over to a replacement.
        "Volumes" volumes: Option<Set>,
        "OnBuild" on_build: () [ignored],
        "StopTimeout" stop_timeout: Option<u64>,
        "Tty" tty: bool,
        "OpenStdin" open_stdin: bool,
        "Env" env: Vec<String>,
        "Cmd" cmd: Vec<String>,
        "Entrypoint" entrypoint: Option<Vec<String>>,
        "Image" image: String,
        "WorkingDir" working_dir: String,
        "Labels" labels: Labels,
        "ExposedPorts" exposed_ports: Set [omitempty],
        "StopSignal" stop_signal: String [omitempty],
        "Healthcheck" healthcheck: Option<HealthConfig> [omitempty],
    }

    pub struct HostConfig: Read {
        "Binds" binds: Vec<String>,
        "Mounts" mounts: Vec<Mount>,
        "NetworkMode" network_mode: String,
        "PortBindings" port_bindings: Ordered<Vec<PortBinding>>,
        "RestartPolicy" restart_policy: RestartPolicy,
        "AutoRemove" auto_remove: bool,
        "CapAdd" cap_add: Vec<String>,
        "CapDrop" cap_drop: Vec<String>,
        "Dns" dns: Vec<String>,
        "DnsOptions" dns_options: Vec<String>,
        "DnsSearch" dns_search: Vec<String>,
        "ExtraHosts" extra_hosts: Vec<String>,
        "Links" links: Vec<String>,
        "Privileged" privileged: bool,
        "PublishAllPorts" publish_all_ports: bool,
        "ReadonlyRootfs" readonly_rootfs: bool,
        "SecurityOpt" security_opt: Option<Vec<String>>,
        "Sysctls" sysctls: Labels,
        "Tmpfs" tmpfs: Ordered<String>,
        "Init" init: Option<bool>,
        "" limits: Limits [flatten],
        "GroupAdd" group_add: Vec<String>,
        "ShmSize" shm_size: u64,
        "Ulimits" ulimits: Vec<Ulimit>,
        "Devices" devices: Vec<Device>,
        "VolumesFrom" volumes_from: Vec<String>,
        "LogConfig" log_config: Option<LogConfig>,
        "" cgroup: Cgroup [flatten],
        "PidMode" pid_mode: String,
        "IpcMode" ipc_mode: String,
        "DeviceRequests" device_requests: Option<Vec<DeviceRequest>>,
        "OomScoreAdj" oom_score_adj: i32,
        "" fixed: Fixed [flatten],
    }

    pub struct Limits: Read {
        "Memory" memory: u64,
        "NanoCpus" nano_cpus: u64,
        "PidsLimit" pids_limit: Option<i64>,
    }

    pub struct Cgroup: Read {
        "MemorySwap" memory_swap: i64,
        "MemoryReservation" memory_reservation: u64,
        "CpuShares" cpu_shares: u64,
        "CpuQuota" cpu_quota: i64,
        "CpuPeriod" cpu_period: u64,
        "CpusetCpus" cpuset_cpus: String,
    }

    /// The settings that `inspect` shows alike for all containers. Programs expect them to exist.
    pub struct Fixed: Read {
        "UsernsMode" userns_mode: Value,
        "Runtime" runtime: Value,
        /// The client writes this file.
        "ContainerIDFile" container_id_file: String [ignored],
        /// The driver of the volumes that name none.
        "VolumeDriver" volume_driver: String,
        "Cgroup" cgroup: String [unsupported],
        "CgroupParent" cgroup_parent: String [unsupported],
        "UTSMode" uts_mode: String [unsupported],
        "Isolation" isolation: Value,
        "CpusetMems" cpuset_mems: String [unsupported],
        "BlkioWeight" blkio_weight: u16 [unsupported],
        "CpuRealtimePeriod" cpu_realtime_period: i64 [unsupported],
        "CpuRealtimeRuntime" cpu_realtime_runtime: i64 [unsupported],
        "CpuCount" cpu_count: i64 [unsupported],
        "CpuPercent" cpu_percent: i64 [unsupported],
        "BlkioWeightDevice" blkio_weight_device: Vec<()> [unsupported],
        "BlkioDeviceReadBps" blkio_read_bps: Vec<()> [unsupported],
        "BlkioDeviceWriteBps" blkio_write_bps: Vec<()> [unsupported],
        "BlkioDeviceReadIOps" blkio_read_iops: Vec<()> [unsupported],
        "BlkioDeviceWriteIOps" blkio_write_iops: Vec<()> [unsupported],
        "DeviceCgroupRules" device_cgroup_rules: () [unsupported],
        "MemorySwappiness" memory_swappiness: Option<i64>,
        "OomKillDisable" oom_kill_disable: () [unsupported],
        "CgroupnsMode" cgroupns_mode: Value,
        /// The client resizes the terminal after the start.
        "ConsoleSize" console_size: () [omitempty ignored],
        "MaskedPaths" masked_paths: Option<Vec<String>> [omitempty],
        "ReadonlyPaths" readonly_paths: Option<Vec<String>> [omitempty],
    }

    pub struct PortBinding: Read {
        "HostIp" host_ip: String,
        "HostPort" host_port: String,
    }

    pub struct RestartPolicy: Read {
        "Name" name: String,
        "MaximumRetryCount" maximum_retry_count: u32,
    }

    pub struct LogConfig: Read {
        "Type" driver: String,
        "Config" options: Labels,
    }

    pub struct Device: Read {
        "PathOnHost" on_host: String,
        "PathInContainer" in_container: String,
        "CgroupPermissions" permissions: String,
    }

    pub struct DeviceRequest: Read {
        "Driver" driver: String,
        /// Negative for all devices.
        "Count" count: i8,
        "DeviceIDs" ids: Option<Vec<String>>,
        "Capabilities" capabilities: Value,
    }
}
