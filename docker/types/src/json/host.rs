//! Fields of `info` about the host and its container runtime.

use serde_json::{Value, json};
use weft_model::spec::LogDriver;
use weft_proto::v1;

use crate::{text::time::rfc3339, values::run::RUNTIME};

pub(super) fn labels(info: &v1::InfoResponse) -> Vec<String> {
    info.labels.iter().map(|(key, value)| format!("{key}={value}")).collect()
}

fn security_options(info: &v1::InfoResponse) -> Vec<&'static str> {
    let apparmor = (info.apparmor == "weft-default").then_some("name=apparmor");
    apparmor.into_iter().chain(["name=seccomp,profile=builtin", "name=cgroupns"]).collect()
}

pub(super) fn volume_drivers(info: &v1::InfoResponse) -> Vec<&str> {
    ["local"].into_iter().chain(info.volume_plugins.iter().map(String::as_str)).collect()
}

pub(super) fn network_drivers(info: &v1::InfoResponse) -> Vec<&str> {
    let plugins = info.network_plugins.iter().map(String::as_str);
    super::network::DRIVERS.into_iter().chain(plugins).collect()
}

pub(super) fn info(info: &v1::InfoResponse) -> Value {
    json!({
        "ContainersPaused": info.containers_paused,
        "Images": info.images,
        "OperatingSystem": info.operating_system,
        "OSType": "linux",
        "Architecture": info.architecture,
        "SystemTime": rfc3339(info.system_time.as_ref()),
        "Labels": labels(info),
        "DockerRootDir": info.state_dir,
        "Driver": "overlayfs",
        "DriverStatus": [],
        "LoggingDriver": info.log_driver,
        "CgroupDriver": "cgroupfs",
        "Plugins": {
            "Volume": volume_drivers(info),
            "Network": network_drivers(info),
            "Log": LogDriver::ALL.map(LogDriver::word),
        },
        "IndexServerAddress": "https://index.docker.io/v1/",
        "RegistryConfig": {
            "Mirrors": info.registry_mirrors,
            "InsecureRegistryCIDRs": Vec::from_iter(info.insecure_registries.iter().filter(|one| one.contains('/'))),
        },
        "Runtimes": {RUNTIME: {"path": "weft"}},
        "DefaultRuntime": RUNTIME,
        "InitBinary": "weft-init",
        "SecurityOptions": security_options(info),
        "LiveRestoreEnabled": true,
        "ExperimentalBuild": false,
    })
}
