//! The plugin `driver.py` on one host, and the files in which it keeps its books.

use std::{fs, path::PathBuf};

use weft_tests::{Host, Lab, TIMEOUT, eventually};

pub const SCRIPT: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/tests/scenarios/network_drivers/driver.py");
const SOCKET: &str = "/run/docker/plugins/mesh.sock";

pub struct Driver<'a> {
    host: &'a Host,
    pub directory: PathBuf,
}

impl<'a> Driver<'a> {
    /// Prepares the directory of the driver on host `n`.
    pub fn new(lab: &'a Lab, n: usize) -> Self {
        let directory = lab.dir().join(format!("driver{n}"));
        fs::create_dir_all(&directory).expect("the lab's directory can be written");
        Self { host: lab.host(n), directory }
    }

    /// Starts the driver as the plugin `mesh`, on a socket that only its host sees.
    pub fn on_socket(lab: &'a Lab, n: usize) -> Self {
        let driver = Self::new(lab, n);
        driver.host.sh("mount -t tmpfs none /run && mkdir -p /run/docker/plugins").ok();
        driver.start();
        driver
    }

    /// Starts a process that knows nothing.
    pub fn start(&self) {
        let directory = self.directory.display();
        let command = format!("python3 {SCRIPT} {SOCKET} {directory} >{directory}/log 2>&1");
        self.host.sh(&format!("rm -f {SOCKET}; {command} & echo $! >{directory}/pid")).ok();
        let listens = format!("ss -Hxl src {SOCKET} | grep . && test -S {SOCKET}");
        eventually("the driver listens", TIMEOUT, || self.host.sh(&listens).text());
    }

    pub fn kill(&self) {
        self.host.sh(&format!("kill -9 {}", self.read("pid").trim())).ok();
        self.write("held", "");
    }

    /// Hides the socket or shows it again. The driver keeps its state.
    pub fn set_away(&self, away: bool) {
        let (from, to) = if away { (SOCKET, "/run/away") } else { ("/run/away", SOCKET) };
        self.host.sh(&format!("mv {from} {to}")).ok();
    }

    pub fn read(&self, name: &str) -> String {
        fs::read_to_string(self.directory.join(name)).unwrap_or_default()
    }

    pub fn write(&self, name: &str, text: &str) {
        fs::write(self.directory.join(name), text).expect("the lab's directory can be written");
    }

    /// Waits for a call whose line has all of these parts.
    #[track_caller]
    pub fn is_called(&self, parts: &[&str]) {
        eventually(&format!("the driver is called with {parts:?}"), TIMEOUT, || {
            let calls = self.read("calls");
            let found = calls.lines().any(|line| parts.iter().all(|part| line.contains(part)));
            if found { Ok(()) } else { Err(calls) }
        });
    }

    /// Waits until the driver has resources of exactly these kinds, in alphabetical order, and
    /// checks that all calls were in order.
    #[track_caller]
    pub fn holds(&self, kinds: &str) {
        eventually(&format!("the driver holds {kinds:?}"), TIMEOUT, || {
            let held = self.read("held");
            let found: Vec<_> = held.lines().filter_map(|line| line.split(' ').next()).collect();
            if found.join(" ") == kinds { Ok(()) } else { Err(held.clone()) }
        });
        assert_eq!(self.read("wrong"), "", "{}", self.read("calls"));
    }
}
