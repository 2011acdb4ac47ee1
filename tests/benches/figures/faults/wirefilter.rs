//! VDE's wirefilter between two network namespaces, each with a TAP device on a VDE switch.
//! Connected by pipes instead, it deadlocks under a fast flow.

use std::process::{Child, Stdio};

use weft_tests::{Host, Lab, eventually};

use super::link::Link;
use crate::cluster::PATIENCE;

pub struct Wirefilter {
    _switches: [Program; 2],
    lab: Lab,
}

impl Wirefilter {
    pub fn new() -> Self {
        let lab = Lab::new("bench-wirefilter", 2);
        let switch = |n: usize| {
            let (host, sockets) = (lab.host(n), sockets(&lab, n));
            let script = "ip tuntap add w0 mode tap; ip link set w0 up";
            host.sh(&format!("{script}; ip addr add 10.35.0.{n}/24 dev w0")).ok();
            let switch = Program::start(host, &["vde_switch", "-s", &sockets, "-t", "w0"]);
            eventually("the switch listens", PATIENCE, || {
                host.sh(&format!("test -S {sockets}/ctl")).text()
            });
            switch
        };
        Self { _switches: [1, 2].map(switch), lab }
    }

    /// Measures the link while wirefilter runs with these options; `LR` is the link's direction.
    pub fn measure(&self, options: &[&str], measure: fn(&Link) -> f64) -> f64 {
        let (sender, receiver) = (self.lab.host(1).holder(), self.lab.host(2).holder());
        let ends = [1, 2].map(|n| sockets(&self.lab, n)).join(":");
        let argv = [&["wirefilter", "-v", &ends], options].concat();
        let _filter = Program::start(self.lab.host(1), &argv);
        measure(&Link { sender, receiver, address: [10, 35, 0, 2].into() })
    }
}

fn sockets(lab: &Lab, host: usize) -> String {
    format!("{}/vde{host}", lab.dir().display())
}

struct Program(Child);

impl Program {
    fn start(host: &Host, argv: &[&str]) -> Self {
        // VDE's programs end with their input.
        let mut command = host.command(argv);
        command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        Self(command.spawn().expect("the program runs"))
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
