//! The text of `weft info`.

use weft_proto::v1;

use super::{labels, plugins, state, stopped};
use crate::{
    protobuf::{ProtoDuration, nanos},
    text::{
        escape::one_line,
        time::{go_duration, rfc3339},
    },
};

/// `weft info` as indented `Name: value` lines.
pub fn text(info: &v1::InfoResponse) -> String {
    let mut text = Lines(String::new());
    text.line(0, "Server Version", &info.version);
    text.line(0, "Name", &info.hostname);
    text.line(0, "Containers", info.containers);
    text.line(1, "Running", info.containers_running);
    if info.containers_paused > 0 {
        text.line(1, "Paused", info.containers_paused);
    }
    text.line(1, "Stopped", stopped(info));
    text.line(0, "Cluster", state(info));
    if info.cluster_active {
        cluster_lines(&mut text, info);
    }
    if let Some(raft) = &info.raft {
        raft_lines(&mut text, raft);
    }
    if let Some(path) = &info.data_path {
        text.line(0, "Data Path", if path.errors.is_empty() { "healthy" } else { "failing" });
        text.line(1, "Networks", path.networks);
        text.line(1, "Attachments", path.attachments);
        text.line(1, "Applied Revision", path.applied_revision);
        text.line(1, "Repairs", path.repairs);
        for error in &path.errors {
            text.line(1, "Error", error);
        }
    }
    if !info.wireguard.is_empty() {
        text.line(0, "WireGuard", &info.wireguard);
    }
    if !info.log_driver.is_empty() {
        text.line(0, "Images", info.images);
        text.line(0, "Logging Driver", &info.log_driver);
        text.line(0, "Volume Drivers", plugins(info).volume.join(" "));
        text.line(0, "Network Drivers", plugins(info).network.join(" "));
        text.line(0, "Operating System", &info.operating_system);
        text.line(0, "Architecture", &info.architecture);
    }
    for (name, list) in [
        ("Labels", &labels(info)),
        ("Registry Mirrors", &info.registry_mirrors),
        ("Insecure Registries", &info.insecure_registries),
    ] {
        if !list.is_empty() {
            text.line(0, name, list.join(", "));
        }
    }
    text.line(0, "Kernel Version", &info.kernel_version);
    text.line(0, "Cgroup Version", &info.cgroup_version);
    if !info.apparmor.is_empty() {
        text.line(0, "AppArmor", &info.apparmor);
    }
    text.line(0, "CPUs", info.cpus);
    text.line(0, "Total Memory", gibibytes(info.memory_bytes));
    text.line(0, "Weft Root Dir", &info.state_dir);
    text.line(0, "Weft Run Dir", &info.run_dir);
    for warning in &info.warnings {
        text.line(0, "WARNING", warning);
    }
    text.0
}

fn cluster_lines(text: &mut Lines, info: &v1::InfoResponse) {
    text.line(1, "NodeID", &info.node_id);
    if !info.session_error.is_empty() {
        text.line(1, "Error", &info.session_error);
    }
    text.line(1, "Is Manager", info.is_manager);
    text.line(1, "ClusterID", &info.cluster_id);
    text.line(1, "Managers", info.manager_count);
    text.line(1, "Nodes", info.node_count);
    if let Some(cluster) = &info.cluster {
        text.line(1, "Default Address Pool", cluster.default_address_pools.join("  "));
        text.line(1, "SubnetSize", cluster.subnet_size);
        text.line(1, "Data Path Port", cluster.data_path_port);
        text.line(1, "Encrypt Overlays", cluster.encrypt_overlays);
        text.line(1, "WireGuard Port", cluster.wireguard_port);
        text.line(1, "Key Rotation", rotation(cluster.key_rotation.as_ref()));
        text.line(1, "Autolock Managers", cluster.autolock);
        if !cluster.trusted_proxies.is_empty() {
            text.line(1, "Trusted Proxies", cluster.trusted_proxies.join(", "));
        }
        if !cluster.proxy_protocol.is_empty() {
            text.line(1, "PROXY Protocol", cluster.proxy_protocol.join(", "));
        }
        if !cluster.acme_directory.is_empty() {
            text.line(1, "ACME Directory", &cluster.acme_directory);
        }
        text.head(1, "Orchestration");
        text.line(2, "Task History Retention Limit", cluster.task_history_limit);
        if let Some(period) = &cluster.daemon_grace_period {
            text.line(2, "Daemon Grace Period", go_duration(nanos(Some(period))));
        }
    }
    text.line(1, "Node Address", &info.node_addr);
    text.line(1, "Data Path Address", &info.data_path_addr);
    text.head(1, "Manager Addresses");
    for manager in &info.managers {
        text.item(2, manager);
    }
    if info.certificate_expires_at.is_some() {
        text.line(1, "Certificate Expires", rfc3339(info.certificate_expires_at.as_ref()));
    }
}

/// Formats the key rotation period; zero means disabled.
fn rotation(period: Option<&ProtoDuration>) -> String {
    match nanos(period) {
        0 => "never".to_owned(),
        period => go_duration(period),
    }
}

fn raft_lines(text: &mut Lines, raft: &v1::RaftHealth) {
    text.line(0, "Raft", if raft.leader.is_empty() { "no leader" } else { "healthy" });
    text.line(1, "Leader", &raft.leader);
    text.line(1, "Term", raft.term);
    text.line(1, "Last Log", raft.last_log);
    text.line(1, "Committed", raft.committed);
    text.line(1, "Applied", raft.applied);
    text.line(1, "Snapshot", raft.snapshot);
    text.line(1, "Voters", raft.voters.join(" "));
    if !raft.learners.is_empty() {
        text.line(1, "Learners", raft.learners.join(" "));
    }
}

fn gibibytes(bytes: u64) -> String {
    format!("{:.2}GiB", bytes as f64 / f64::from(1u32 << 30))
}

struct Lines(String);

impl Lines {
    fn line(&mut self, indent: usize, name: &str, value: impl ToString) {
        let value = one_line(&value.to_string());
        self.0.push_str(&format!("{}{name}: {value}\n", " ".repeat(indent)));
    }

    fn head(&mut self, indent: usize, name: &str) {
        self.0.push_str(&format!("{}{name}:\n", " ".repeat(indent)));
    }

    fn item(&mut self, indent: usize, value: &str) {
        self.0.push_str(&format!("{}{}\n", " ".repeat(indent), one_line(value)));
    }
}
