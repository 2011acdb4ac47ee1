//! The protocol is standard WireGuard around standard VXLAN: a node can use another WireGuard
//! implementation, with the kernel's VXLAN device on top.

use std::{
    io::Write,
    process::{Command, Stdio},
};

use weft_wireguard::Key;

use crate::lab::{Host, PORT, TAP, VNI, World, flow, key, mac, tunnel, wait_until};
use crate::space::Process;

const FLOW: usize = 4 << 20;
/// Characters of base64.
const ALPHABET: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";

/// Returns a key in the format of `wg`: base64 of 32 bytes.
fn base64(key: &Key) -> String {
    let mut bits = Vec::from(key.0);
    bits.push(0);
    let groups = bits.chunks(3).map(|it| u32::from_be_bytes([0, it[0], it[1], it[2]]));
    let digits = groups.flat_map(|group| [18, 12, 6, 0].map(|shift| group >> shift & 63));
    let mut text: String = digits.map(|digit| char::from(ALPHABET[digit as usize])).collect();
    text.replace_range(43.., "=");
    text
}

/// Starts another WireGuard implementation on the second node.
fn start(host: &Host, peer: &Key) -> Process {
    let device = format!("wt{}", std::process::id());
    let mut command = Command::new("wireguard-go");
    command.args(["--foreground", &device]).stderr(Stdio::null());
    command.env("WG_I_PREFER_BUGGY_USERSPACE_TO_POLISHED_KMOD", "1");
    let foreign = host.host.spawn(command);
    wait_until("its device is there", || host.host.try_sh(&format!("wg show {device}")).is_ok());
    let mut secret = tempfile::NamedTempFile::new().unwrap();
    writeln!(secret, "{}", base64(&key(2, 0))).unwrap();
    let file = secret.path().display();
    let [_, _, _, ours] = tunnel(2, 0);
    let [_, _, _, theirs] = tunnel(1, 0);
    let public = base64(&peer.public());
    host.host.sh(&format!(
        "wg set {device} private-key {file} listen-port {PORT} \
             peer {public} endpoint 10.99.0.1:{PORT} allowed-ips 100.64.0.{theirs}/32
         ip address add 100.64.0.{ours}/32 dev {device}
         ip link set {device} mtu 1440 up
         ip route add 100.64.0.{theirs}/32 dev {device}"
    ));
    host.host.sh(&vxlan(ours, theirs));
    foreign
}

fn vxlan(ours: u8, theirs: u8) -> String {
    let to = mac(1).map(|byte| format!("{byte:02x}")).join(":");
    format!(
        "ip link delete {TAP}
         ip link add vx0 type vxlan id {VNI} dstport 4789 local 100.64.0.{ours} nolearning
         ip link set vx0 master br0 mtu 1390 addrgenmode none up
         bridge fdb append 00:00:00:00:00:00 dev vx0 dst 100.64.0.{theirs}
         bridge fdb append {to} dev vx0 dst 100.64.0.{theirs}"
    )
}

#[test]
fn interoperates_with_wireguard_go_and_kernel_vxlan() {
    let mut world = World::without_engines(2, 1);
    world.hosts[0].start();
    let [a, b] = &world.hosts[..] else { unreachable!() };
    let _foreign = start(b, &key(1, 0));
    a.client().set(world.config(1)).unwrap();
    wait_until("it answers", || a.guest.pings(&b.inner()));
    wait_until("and over IPv6", || b.guest.pings(&a.inner6()));
    flow(a, b, &b.inner(), 5001, FLOW).join().unwrap();
    flow(b, a, &a.inner(), 5001, FLOW).join().unwrap();
    assert!(a.status().peers[&2].received > FLOW as u64);
}
