//! Nebula on all hosts of a lab, with punching. The first host is its lighthouse and relay.

use std::{fs, process::Child};

use serde_json::json;
use weft_tests::{Lab, eventually};

use super::end::End;
use crate::cluster::{PATIENCE, spawn_logged};

/// Routers that forward the ports of a cluster forward this one, which Weft leaves unused here.
const PORT: u16 = 51_851;
const FIRST: &str = "100.100.0.1";

pub struct Nebula {
    pub ends: Vec<End>,
    programs: Vec<Child>,
}

impl Nebula {
    pub fn start(lab: &Lab) -> Self {
        let dir = lab.dir().join("nebula");
        fs::create_dir(&dir).expect("the lab's directory can be written");
        let cert = |args: &str| lab.host(1).sh(&format!("cd {dir:?}; nebula-cert {args}")).ok();
        cert("ca -name bench");
        let mut nebula = Self { ends: Vec::new(), programs: Vec::new() };
        for (n, host) in (1..).zip(lab.hosts()) {
            let address = format!("100.100.0.{n}");
            cert(&format!("sign -name n{n} -ip {address}/24"));
            let file = |end: &str| dir.join(format!("n{n}.{end}")).display().to_string();
            let all = json!([{ "port": "any", "proto": "any", "host": "any" }]);
            let first = Vec::from_iter((n != 1).then_some(FIRST));
            let config = json!({
                "pki": { "ca": dir.join("ca.crt"), "cert": file("crt"), "key": file("key") },
                "static_host_map": { FIRST: [format!("{}:{PORT}", lab.host(1).ip())] },
                "lighthouse": {
                    "am_lighthouse": n == 1,
                    "hosts": first,
                    "local_allow_list": { "interfaces": { "eth0": true } },
                },
                "relay": { "am_relay": n == 1, "relays": first },
                "punchy": { "punch": true, "respond": true },
                "listen": { "host": "0.0.0.0", "port": PORT },
                "tun": { "dev": "nebula0", "mtu": 1400 },
                "firewall": { "outbound": all, "inbound": all },
            });
            fs::write(file("yml"), config.to_string()).expect("the directory can be written");
            nebula.programs.push(spawn_logged(host, &["nebula", "-config", &file("yml")]));
            eventually("Nebula runs", PATIENCE, || host.sh("ip route | grep nebula0").text());
            nebula.ends.push(End { pid: host.holder(), address });
        }
        nebula
    }
}

impl Drop for Nebula {
    fn drop(&mut self) {
        for program in &mut self.programs {
            let _ = program.kill();
            let _ = program.wait();
        }
    }
}
