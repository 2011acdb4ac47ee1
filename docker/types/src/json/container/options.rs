//! The fields of `HostConfig` for logs, resources and shared namespaces.

use serde_json::{Value, json};
use weft_model::spec::LogDriver;
use weft_proto::v1;

use crate::values::run::RUNTIME;

pub(super) fn host_config(spec: &v1::ContainerSpec) -> Vec<(&'static str, Value)> {
    [log(spec), resources(spec), sharing(spec)].concat()
}

fn log(spec: &v1::ContainerSpec) -> Vec<(&'static str, Value)> {
    let log = spec.log.clone().unwrap_or_default();
    let driver = if log.driver.is_empty() { LogDriver::default().word() } else { &log.driver };
    vec![("LogConfig", json!({"Type": driver, "Config": log.options}))]
}

fn resources(spec: &v1::ContainerSpec) -> Vec<(&'static str, Value)> {
    let options = spec.cgroup.clone().unwrap_or_default();
    let swap = match options.memory_swap {
        0 => spec.limits.unwrap_or_default().memory_bytes.saturating_mul(2).into(),
        given => given.into(),
    };
    vec![
        ("MemorySwap", swap),
        ("MemoryReservation", options.memory_reservation.into()),
        ("CpuShares", options.cpu_shares.into()),
        ("CpuQuota", options.cpu_quota.into()),
        ("CpuPeriod", options.cpu_period.into()),
        ("CpusetCpus", options.cpuset_cpus.into()),
    ]
}

fn sharing(spec: &v1::ContainerSpec) -> Vec<(&'static str, Value)> {
    let request = |count: i32, ids: Option<&[String]>| json!([{"Driver": "", "Count": count, "DeviceIDs": ids, "Capabilities": [["gpu"]]}]);
    let gpus = match &spec.gpus[..] {
        [] => Value::Null,
        [all] if all == "all" => request(-1, None),
        ids => request(0, Some(ids)),
    };
    let ipc = if spec.ipc_mode.is_empty() { "private" } else { &spec.ipc_mode };
    vec![
        ("PidMode", spec.pid_mode.clone().into()),
        ("IpcMode", ipc.into()),
        ("DeviceRequests", gpus),
        ("OomScoreAdj", spec.oom_score_adj.into()),
        ("UsernsMode", "".into()),
        ("Runtime", RUNTIME.into()),
    ]
}
