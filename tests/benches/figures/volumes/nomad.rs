//! Nomad on two hosts, with a task whose ephemeral disk migrates.

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use weft_tests::{Host, Lab, eventually};

use super::{WRITER, limit_links};
use crate::{cluster::PATIENCE, image, stats::Sample};

/// Returns the program that `deploy/bench.sh` installs.
pub fn program() -> Option<PathBuf> {
    Some(image::built().with_file_name("peers").join("nomad/bin/nomad")).filter(|it| it.exists())
}

pub fn stops(program: &Path, megabytes: usize) -> Sample {
    let home = tempfile::tempdir_in("/var/tmp").expect("a temporary directory");
    let (lab, dir) = (Lab::new("bench-nomad", 2), home.path().display());
    limit_links(&lab);
    let write =
        |name: &str, text: &str| fs::write(home.path().join(name), text).expect("a new file");
    let nomad = |n, line: &str| lab.host(n).sh(&format!("cd {dir}; ./nomad {line}"));
    write("writer.sh", WRITER);
    write("job.json", &job(home.path(), megabytes).to_string());
    lab.host(1).sh(&format!("cp {} {dir}; chown nobody {dir}", program.display())).ok();
    for (n, host) in [1, 2].map(|n| (n, lab.host(n))) {
        write(&format!("{n}.hcl"), &config(host, lab.host(1), home.path()));
        // As root, it would leave cgroups on this machine.
        let user = "setpriv --reuid 65534 --regid 65534 --clear-groups";
        let log = host.log().display().to_string();
        host.sh(&format!("cd {dir}; {user} ./nomad agent -config {n}.hcl >{log} 2>&1 &")).ok();
        eventually("Nomad is ready", PATIENCE, || {
            nomad(n, "node status -self -t {{.Status}}").is("ready")
        });
    }
    nomad(2, "node eligibility -self -disable").ok();
    nomad(1, "job run -detach -json job.json").ok();
    super::stops(&home.path().join("witness"), |from, to| {
        eventually("the drain is over", PATIENCE, || {
            nomad(to, "node eligibility -self -enable").text()
        });
        nomad(from, "node drain -self -enable -yes -detach").ok();
    })
}

/// Keeps Nomad from looking for clouds, Consul, Docker and updates.
fn config(host: &Host, server: &Host, home: &Path) -> String {
    let (name, ip, server, home) = (host.name(), host.ip(), server.ip(), home.display());
    let is_server = ip == server;
    format!(
        r#"name = "{name}"
        data_dir = "{home}/{name}/data"
        disable_update_check = true
        advertise {{ http = "{ip}" rpc = "{ip}" serf = "{ip}" }}
        consul {{ auto_advertise = false server_auto_join = false client_auto_join = false }}
        server {{ enabled = {is_server} bootstrap_expect = 1 }}
        plugin "raw_exec" {{ config {{ enabled = true }} }}
        client {{
          enabled = true
          servers = ["{server}"]
          network_interface = "eth0"
          cpu_total_compute = 2000
          gc_disk_usage_threshold = 100
          options {{
            "driver.allowlist" = "raw_exec"
            "fingerprint.allowlist" = "arch,cpu,host,memory,network,nomad,signal,storage"
          }}
        }}"#
    )
}

fn job(home: &Path, megabytes: usize) -> Value {
    let (script, log) = (home.join("writer.sh"), home.join("witness"));
    let args = json!([script, "${NOMAD_ALLOC_DIR}/data", megabytes.to_string(), log]);
    json!({"Job": {"ID": "db", "TaskGroups": [{
        "Name": "db",
        "EphemeralDisk": {"Migrate": true, "Sticky": true, "SizeMB": megabytes + 300},
        "Update": {"MinHealthyTime": 1},
        "Migrate": {"MinHealthyTime": 1},
        "Tasks": [{"Name": "db", "Driver": "raw_exec", "Config": {"command": "/bin/sh", "args": args}}],
    }]}})
}
