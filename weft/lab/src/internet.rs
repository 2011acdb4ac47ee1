//! The way from the switch to the network of the lab's machine. slirp4netns makes the connections with
//! ordinary sockets, so the machine needs no link, route or firewall rule for it.

use std::{
    fs::{self, File},
    io::Read as _,
    net::Ipv4Addr,
    process::Stdio,
};

use ipnet::Ipv4Net;
use weft_overlay::kernel::lab::Chain;

use crate::{
    error::{About as _, Error, Result},
    lab::Lab,
    namespaces,
    plan::MTU,
    segment::Segment,
    site::UPLINK,
};

pub(crate) const SUBNET: Ipv4Net = Ipv4Net::new_assert(Ipv4Addr::new(198, 18, 255, 0), 24);
/// slirp4netns passes the queries for this address of its subnet to the machine's name server.
pub(crate) const NAME_SERVER: Ipv4Addr = Ipv4Addr::new(198, 18, 255, 3);
const WHAT: &str = "cannot connect the lab with `internet`";

pub(crate) fn connect(lab: &Lab, switch: Segment) -> Result {
    let subnet = SUBNET.to_string();
    let pid = switch.pid.to_string();
    // slirp4netns ignores the segment size that a node announces.
    let mtu = lab.plan.nodes.iter().filter_map(|node| node.mtu).min().unwrap_or(MTU).to_string();
    // It prints its settings to standard output, so the sign that it is ready needs another descriptor.
    let script = r#"exec slirp4netns --ready-fd=3 "$@" 3>&1 >/dev/null"#;
    let argv = [
        "/bin/sh",
        "-c",
        script,
        "sh",
        "--configure",
        "--disable-host-loopback",
        "--mtu",
        &mtu,
        "--cidr",
        &subnet,
        &pid,
        UPLINK,
    ];
    let log = lab.dir().join("internet.log");
    let mut command = namespaces::detached_on_machine(
        &lab.helper,
        &lab.cgroups.child("internet").create()?,
        &argv,
    );
    let child = command
        .stdout(Stdio::piped())
        .stderr(File::create(&log).about(WHAT)?)
        .spawn()
        .about(WHAT)?;
    if child.stdout.is_none_or(|mut ready| ready.read_exact(&mut [0]).is_err()) {
        let said = fs::read_to_string(log).unwrap_or_default();
        let why = said.lines().next().unwrap_or("slirp4netns has ended");
        return Err(
            Error::new(WHAT, why).hint("it needs /dev/net/tun, and: apt-get install slirp4netns")
        );
    }
    Ok(switch.network()?.install(&[Chain::SamePorts])?)
}
