//! Manually created node: the userspace WireGuard process, a bridge with its TAP device, and a
//! container.

use std::{
    collections::BTreeMap,
    fs,
    net::{IpAddr, Ipv4Addr},
    path::PathBuf,
    process::Child,
    time::Duration,
};

use weft_tests::{Host, Lab, eventually};
use weft_wireguard::{Client, Config, Identity, Key, Mac, Member, Network, PeerIdentity};

use crate::{
    cluster::{PATIENCE, home, spawn_logged},
    image,
    netns::Netns,
};

/// VXLAN network identifier of the only network.
pub const VNI: u32 = 65536;
/// MTU inside WireGuard, IP, UDP and VXLAN over IPv4, with 1,500 bytes outside.
const MTU: u32 = 1390;
const DEVICE: &str = "wt010000";
/// First UDP port of the first lane. Each lane has two ports, for two generations of keys.
const PORT: u16 = 51820;
/// First tunnel address of the cluster (RFC 6598).
const TUNNELS: u32 = 0x6440_0000;

/// Node `number` of the cluster, on the host with the same number.
pub struct Node<'a> {
    host: &'a Host,
    run_dir: PathBuf,
    number: u16,
    netns: Netns,
    engine: Child,
}

impl<'a> Node<'a> {
    /// Creates a node whose WireGuard process has no configuration.
    pub fn new(lab: &'a Lab, number: u16) -> Self {
        let host = lab.host(number.into());
        let run_dir = home(lab, host).join("wire");
        fs::create_dir(&run_dir).expect("the lab's directory can be written");
        let netns = Netns::new(host);
        let pid = netns.pid();
        host.sh(&format!(
            "ip link add wb mtu {MTU} type bridge; ip link set wb up
             ip tuntap add dev {DEVICE} mode tap multi_queue vnet_hdr
             ip link set {DEVICE} mtu {MTU} master wb up
             ip link add c0 mtu {MTU} type veth peer name eth0 mtu {MTU} address {mac} netns {pid}
             ip link set c0 master wb up
             nsenter -t {pid} -n ip addr add {address}/16 dev eth0
             nsenter -t {pid} -n ip link set eth0 up",
            mac = shown(mac(number)),
            address = address(number),
        ))
        .ok();
        let engine = start(host, &run_dir);
        Self { host, run_dir, number, netns, engine }
    }

    /// Configures the WireGuard process with other nodes, each with its endpoint and UDP ports.
    pub fn set(&self, lanes: u16, others: &[(u16, IpAddr, Vec<u16>)]) {
        let config = self.config(lanes, others);
        self.client().set(config).expect("the WireGuard process accepts the configuration");
    }

    fn config(&self, lanes: u16, others: &[(u16, IpAddr, Vec<u16>)]) -> Config {
        let identity = Identity {
            private_key: key(self.number),
            address: tunnel(self.number),
            ports: ports(lanes),
        };
        let node = |(number, endpoint, ports): &(u16, IpAddr, Vec<u16>)| {
            let identity = PeerIdentity {
                public_key: key(*number).public(),
                address: tunnel(*number),
                ports: ports.clone(),
            };
            let identities = vec![identity];
            (
                u64::from(*number),
                weft_wireguard::Node { endpoint: *endpoint, identities, keepalive: None },
            )
        };
        let member = |(number, ..): &(u16, IpAddr, Vec<u16>)| {
            let addresses = vec![address(*number).into()];
            (mac(*number), Member { node: (*number).into(), addresses })
        };
        let network =
            Network { device: DEVICE.to_owned(), members: others.iter().map(member).collect() };
        Config {
            identities: vec![identity],
            nodes: others.iter().map(node).collect(),
            networks: BTreeMap::from([(VNI, network)]),
            paths: None,
        }
    }

    fn client(&self) -> Client {
        eventually("the WireGuard process responds", PATIENCE, || {
            Client::connect(&self.run_dir).map_err(|error| error.to_string())
        })
    }

    /// Kills the WireGuard process and starts another one without a configuration.
    pub fn restart(&mut self) {
        self.end();
        self.engine = start(self.host, &self.run_dir);
    }

    fn end(&mut self) {
        let _ = self.engine.kill();
        let _ = self.engine.wait();
    }

    /// Returns the PID of the WireGuard process.
    pub fn pid(&self) -> i32 {
        self.engine.id().cast_signed()
    }

    /// Describes the state of the WireGuard process, for error messages.
    pub fn describe(&mut self) -> String {
        let status = Client::connect(&self.run_dir).and_then(|mut client| client.status());
        format!(
            "status of the WireGuard process: {status:?}, exit status: {:?}",
            self.engine.try_wait()
        )
    }

    /// Returns a process in the network namespace of the container.
    pub fn container_pid(&self) -> u32 {
        self.netns.pid()
    }

    /// Returns the processor time of all threads of the WireGuard process.
    pub fn cpu_time(&self) -> Duration {
        let tasks =
            fs::read_dir(format!("/proc/{}/task", self.pid())).expect("the WireGuard process runs");
        // The first number is the time on a processor in nanoseconds
        // (Documentation/scheduler/sched-stats.rst).
        let times = tasks.flatten().filter_map(|task| {
            let text = fs::read_to_string(task.path().join("schedstat")).ok()?;
            text.split(' ').next()?.parse::<u64>().ok()
        });
        Duration::from_nanos(times.sum())
    }
}

impl Drop for Node<'_> {
    fn drop(&mut self) {
        self.end();
    }
}

fn start(host: &Host, run_dir: &std::path::Path) -> Child {
    let argv = [image::release().display().to_string(), run_dir.display().to_string()];
    spawn_logged(host, &[&argv[0], "wire", "--run-dir", &argv[1]])
}

/// Returns the UDP ports for a number of lanes.
pub fn ports(lanes: u16) -> Vec<u16> {
    (0..lanes).map(|lane| PORT + 2 * lane).collect()
}

/// Returns the private key of a node.
pub fn key(number: u16) -> Key {
    let mut bytes = [1; 32];
    bytes[..2].copy_from_slice(&number.to_be_bytes());
    Key(bytes)
}

/// Returns the tunnel address of a node, for the first generation of its key.
pub fn tunnel(number: u16) -> Ipv4Addr {
    (TUNNELS + 2 * u32::from(number)).into()
}

/// Returns the address of the container on a node.
pub fn address(number: u16) -> Ipv4Addr {
    let [high, low] = number.to_be_bytes();
    [10, 73, high, low].into()
}

pub fn mac(number: u16) -> Mac {
    let [high, low] = number.to_be_bytes();
    [2, 0x42, 10, 73, high, low]
}

pub fn shown(mac: Mac) -> String {
    mac.map(|byte| format!("{byte:02x}")).join(":")
}
