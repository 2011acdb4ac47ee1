//! Baseline of the data path: a bridge, a veth pair and a VXLAN device on each of two hosts,
//! created only with `ip` and `bridge`. Learning is off, one static entry leads to the other side,
//! and the outer UDP checksum is disabled, because it halves the throughput.

use weft_tests::{Host, Lab};

use crate::netns::Netns;

/// UDP port of the VXLAN device. The cluster uses others.
const PORT: u16 = 4790;
const VNI: u32 = 77;
/// MTU inside VXLAN over IPv4: 1500 bytes less 50 bytes of headers (RFC 7348, section 5).
const MTU: u32 = 1450;

/// Two hosts, each with a network namespace: 10.77.0.1 and 10.77.0.2.
pub struct ManualOverlay {
    namespaces: Vec<Netns>,
    _lab: Lab,
}

impl ManualOverlay {
    pub fn new(name: &str) -> Self {
        let lab = Lab::new(name, 2);
        let namespaces = (1..=2).map(|n| namespace(lab.host(n), n, 3 - n)).collect();
        Self { namespaces, _lab: lab }
    }

    /// Returns a process in the namespace of a host.
    pub fn pid(&self, n: usize) -> u32 {
        self.namespaces[n - 1].pid()
    }
}

fn namespace(host: &Host, own: usize, other: usize) -> Netns {
    let netns = Netns::new(host);
    let pid = netns.pid();
    let mac = |n: usize| format!("02:00:00:00:77:{n:02x}");
    host.sh(&format!(
        "ip link add br77 mtu {MTU} type bridge; ip link set br77 up
         ip link add vx77 mtu {MTU} type vxlan id {VNI} dstport {PORT} local 10.99.0.{own} nolearning noudpcsum
         ip link set vx77 master br77 up; bridge link set dev vx77 learning off
         ip link add vh77 mtu {MTU} type veth peer name eth0 mtu {MTU} address {own_mac} netns {pid}
         ip link set vh77 master br77 up
         bridge fdb append 00:00:00:00:00:00 dev vx77 dst 10.99.0.{other}
         bridge fdb add {other_mac} dev vx77 master static
         bridge fdb add {other_mac} dev vx77 self dst 10.99.0.{other}
         nsenter -t {pid} -n ip addr add 10.77.0.{own}/24 dev eth0
         nsenter -t {pid} -n ip link set eth0 up",
        own_mac = mac(own),
        other_mac = mac(other),
    ))
    .ok();
    netns
}
