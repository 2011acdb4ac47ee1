//! Test environment of network namespaces: hosts on one switch, and sandboxes on the hosts.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use weft_overlay::*;

pub use crate::space::{PATIENCE, Process, Space, wait_until as until};

impl Space {
    /// Returns whether `target` answers. Waits long enough for one lost packet on a busy machine,
    /// because neighbour discovery retries only after a second.
    pub fn reaches(&self, target: &str) -> bool {
        (0..3).any(|_| self.pings(target))
    }

    /// Serves TCP, and sends every client `name` and the address that it connects from.
    pub fn serve_tcp(&self, address: &str, name: &str) {
        let address: SocketAddr = address.parse().unwrap();
        let name = name.to_owned();
        let listener = self.run(move || TcpListener::bind(address).unwrap());
        std::thread::spawn(move || {
            use std::io::Write;
            for stream in listener.incoming() {
                let Ok(mut stream) = stream else { return };
                let peer = stream.peer_addr().unwrap().ip().to_canonical();
                let _ = write!(stream, "{name} {peer}");
            }
        });
    }

    /// Returns the answer of a TCP server. Waits long enough for one lost packet on a busy machine.
    pub fn ask_tcp(&self, address: &str) -> std::io::Result<String> {
        self.connect(address, Duration::from_secs(3))
    }

    /// Returns whether a TCP connection succeeds; for tests that expect it to fail.
    pub fn tcp_passes(&self, address: &str) -> bool {
        self.connect(address, Duration::from_millis(600)).is_ok()
    }

    fn connect(&self, address: &str, patience: Duration) -> std::io::Result<String> {
        let address: SocketAddr = address.parse().unwrap();
        self.run(move || {
            use std::io::Read;
            let mut stream = TcpStream::connect_timeout(&address, patience)?;
            stream.set_read_timeout(Some(Duration::from_secs(2)))?;
            let mut text = String::new();
            stream.read_to_string(&mut text)?;
            Ok(text)
        })
    }

    /// Answers each UDP packet with `name`.
    pub fn serve_udp(&self, address: &str, name: &str) {
        let (socket, name) = (self.udp(address), name.to_owned());
        socket.set_read_timeout(None).unwrap();
        std::thread::spawn(move || {
            let mut buffer = [0; 1500];
            while let Ok((_, peer)) = socket.recv_from(&mut buffer) {
                let _ = socket.send_to(name.as_bytes(), peer);
            }
        });
    }

    pub fn udp(&self, bind: &str) -> UdpSocket {
        let bind: SocketAddr = bind.parse().unwrap();
        let socket = self.run(move || UdpSocket::bind(bind).unwrap());
        socket.set_read_timeout(Some(Duration::from_millis(500))).unwrap();
        socket
    }

    /// Sets whether bridged frames pass the hooks of IPv4 and IPv6.
    pub fn set_br_netfilter(&self, value: u8) {
        let dir = "/proc/sys/net/bridge";
        assert!(self.try_sh(&format!("test -d {dir}")).is_ok(), "br_netfilter is not loaded");
        self.sh(&format!("cd {dir}; echo {value} | tee bridge-nf-call-ip*tables"));
    }
}

pub fn ask_udp(socket: &UdpSocket, address: &str) -> std::io::Result<String> {
    let mut buffer = [0; 1500];
    socket.send_to(b"?", address)?;
    let length = socket.recv(&mut buffer)?;
    Ok(String::from_utf8_lossy(&buffer[..length]).into_owned())
}

/// A node: its namespace, its reconciler, and its desired state.
pub struct Node {
    pub run: tempfile::TempDir,
    pub space: Space,
    pub reconciler: Reconciler,
    pub desired: Dataplane,
    pub runtime: tokio::runtime::Runtime,
}

impl Node {
    pub fn new(space: Space, run: tempfile::TempDir) -> Self {
        let path = run.path().to_owned();
        let reconciler = space.run(move || Reconciler::new(&path).unwrap());
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        Self { run, space, reconciler, desired: Dataplane::default(), runtime }
    }

    /// Runs a shell command in the namespace of the tunnel.
    pub fn inside(&self, command: &str) -> String {
        let path = self.run.path().join("tunnel");
        self.space.sh(&format!("nsenter --net={} sh -ec '{command}'", path.display()))
    }

    pub fn look(&self, completeness: Completeness, scope: Scope) -> Report {
        let desired = Arc::new(self.desired.clone());
        self.runtime.block_on(self.reconciler.reconcile(desired, completeness, scope)).unwrap()
    }

    pub fn look_fully(&self) -> Report {
        self.look(Completeness::Complete, Scope::Full)
    }

    pub fn look_at_changes(&self) -> Report {
        self.look(Completeness::Complete, Scope::Changed([].into()))
    }

    /// Reconciles fully and expects success.
    pub fn settle(&self) -> Report {
        let report = self.look_fully();
        assert!(report.is_settled(), "{:#?} {:#?}", texts(&report.failed), report.unreachable);
        let left = texts(&self.look_fully().executed);
        assert!(left.is_empty(), "a second look still plans {left:#?}");
        report
    }

    /// Removes all networks and sandboxes.
    pub fn tear_down(&mut self) {
        self.desired.networks.clear();
        self.desired.sandboxes.clear();
        self.settle();
    }

    /// Replaces the reconciler, as a restart of the daemon does.
    pub fn restart(self) -> Self {
        drop((self.reconciler, self.runtime));
        Self { desired: self.desired, ..Self::new(self.space, self.run) }
    }
}

/// Returns the remote part of an unencrypted overlay network.
pub fn overlay(desired: &mut Dataplane, vni: u32) -> &mut Plain {
    let network = desired.networks.get_mut(&NetworkKey::Vni(vni)).unwrap();
    match network.kind.overlay_mut() {
        Some(Overlay::Plain(plain)) => plain,
        other => panic!("{other:?}"),
    }
}

/// Hosts on one switch that reach each other; node `n` has 192.0.2.n and 2001:db8::n.
pub struct Lab {
    pub nodes: Vec<Node>,
    pub switch: Space,
}

pub const VNI: u32 = 65536;

/// Subnets of a network, each with its gateway.
pub type Subnets<'a> = &'a [(&'a str, &'a str)];
pub const ONE: Subnets<'_> = &[("10.1.0.0/24", "10.1.0.1"), ("fd01::/64", "fd01::1")];
pub const ONE_V4: Subnets<'_> = &[ONE[0]];
pub const TWO: Subnets<'_> = &[("10.2.0.0/24", "10.2.0.1"), ("fd02::/64", "fd02::1")];

pub fn texts(all: &[impl ToString]) -> Vec<String> {
    all.iter().map(ToString::to_string).collect()
}

pub fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}

impl Lab {
    pub fn new(count: usize, v6: bool) -> Self {
        let switch = Space::new();
        switch.sh("ip link add sw0 type bridge mcast_snooping 0; ip link set sw0 up");
        let nodes: Vec<Node> = (1..=count)
            .map(|n| Node::new(plug(&switch, n), tempfile::tempdir().unwrap()))
            .collect();
        let mut lab = Self { nodes, switch };
        let vtep =
            |n: usize| if v6 { ip(&format!("2001:db8::{n}")) } else { ip(&format!("192.0.2.{n}")) };
        let members: BTreeSet<IpAddr> = (1..=count).map(vtep).collect();
        for (index, node) in lab.nodes.iter_mut().enumerate() {
            let members = members.clone();
            node.desired.underlay = Some(Underlay {
                hosts: Default::default(),
                vtep: vtep(index + 1),
                port: 4789,
                members,
            });
        }
        lab
    }

    /// Returns a node without a cluster.
    pub fn alone() -> Self {
        let mut lab = Self::new(1, false);
        lab.nodes[0].desired.underlay = None;
        lab
    }

    /// Returns nodes that have the network [`VNI`].
    pub fn with_overlay(count: usize, subnets: Subnets<'_>) -> Self {
        let mut lab = Self::new(count, false);
        lab.network(VNI, subnets, false);
        lab
    }

    /// Returns two nodes with a container each on the network [`VNI`].
    pub fn pair(v6: bool) -> (Self, Space, Space) {
        let mut lab = Self::new(2, v6);
        lab.network(VNI, ONE, false);
        let a = lab.attach(0, "a", &[(VNI, &["10.1.0.2/24", "fd01::2/64"])]);
        let b = lab.attach(1, "b", &[(VNI, &["10.1.0.3/24", "fd01::3/64"])]);
        (lab, a, b)
    }

    /// Adds machine 9 to the switch, with a server called `out` on port 80.
    pub fn outside(&self) -> Space {
        let outside = plug(&self.switch, 9);
        outside.serve_tcp("[::]:80", "out");
        outside
    }

    /// Gives sandbox `a` of node 0 a VIP.
    pub fn set_vip(&mut self, vip: &str, backends: &[&str]) {
        let vips = &mut self.nodes[0].desired.sandboxes.get_mut("a").unwrap().vips;
        Arc::make_mut(vips).insert(ip(vip), backends.iter().map(|backend| ip(backend)).collect());
    }

    pub fn network(&mut self, vni: u32, subnets: Subnets<'_>, internal: bool) {
        for node in &mut self.nodes {
            let subnets = subnets.iter().map(subnet).collect();
            let id = format!("net{vni}");
            let underlay = node.desired.underlay.clone().unwrap();
            let peers =
                underlay.members.into_iter().filter(|member| *member != underlay.vtep).collect();
            let kind = Kind::Overlay(Overlay::Plain(Plain { peers, ..Plain::default() }));
            let network = Network { id, subnets, internal, mtu: None, kind };
            node.desired.networks.insert(NetworkKey::Vni(vni), network);
        }
    }

    /// Attaches a new sandbox on node `on`, and announces it to all others.
    pub fn attach(&mut self, on: usize, key: &str, ports: &[(u32, &[&str])]) -> Space {
        let vtep = self.nodes[on].desired.underlay.as_ref().unwrap().vtep;
        let mut attachments = BTreeMap::new();
        for (number, (vni, addresses)) in ports.iter().enumerate() {
            let port = port(&format!("eth{number}"), addresses, 0);
            let addresses = port.addresses.iter().map(|net| net.addr()).collect();
            let remote = Remote { addresses, mac: port.mac, vtep };
            for other in (0..self.nodes.len()).filter(|other| *other != on) {
                overlay(&mut self.nodes[other].desired, *vni).remotes.insert(remote.clone());
            }
            attachments.insert(NetworkKey::Vni(*vni), port);
        }
        self.sandbox(on, key, attachments)
    }

    fn sandbox(&mut self, on: usize, key: &str, attachments: BTreeMap<NetworkKey, Port>) -> Space {
        let space = Space::new();
        let netns = NetnsRef(space.path.clone().into());
        let sandbox = Sandbox { netns, attachments, vips: Default::default(), dns_port: None };
        self.nodes[on].desired.sandboxes.insert(key.to_owned(), sandbox);
        space
    }

    /// Attaches a new sandbox to networks of node 0, with interface, addresses and rank on each.
    pub fn join(&mut self, key: &str, ports: &[(NetworkKey, &str, &[&str], u32)]) -> Space {
        let ports = ports.iter().map(|(on, name, own, rank)| (*on, port(name, own, *rank)));
        self.sandbox(0, key, ports.collect())
    }

    /// Adds a local network to node 0.
    pub fn local(&mut self, number: u8, subnets: Subnets<'_>, kind: Kind) -> NetworkKey {
        let (id, subnets) = (format!("local{number}"), subnets.iter().map(subnet).collect());
        let network = Network { id, subnets, internal: false, mtu: None, kind };
        self.nodes[0].desired.networks.insert(local(number), network);
        local(number)
    }

    pub fn settle(&self) {
        self.nodes.iter().for_each(|node| drop(node.settle()));
    }
}

fn subnet((cidr, gateway): &(&str, &str)) -> Subnet {
    Subnet { cidr: cidr.parse().unwrap(), gateway: ip(gateway) }
}

pub fn local(number: u8) -> NetworkKey {
    NetworkKey::Local([0, 0, 0, 0, 0, number])
}

pub fn bridge(device: &str) -> Bridge {
    let device = device.to_owned();
    Bridge { device, owned: true, icc: true, masquerade: true, openings: BTreeSet::new() }
}

pub fn port(ifname: &str, addresses: &[&str], rank: u32) -> Port {
    let addresses: Vec<ipnet::IpNet> = addresses.iter().map(|a| a.parse().unwrap()).collect();
    let mac = mac_for(addresses.iter().map(|net| net.addr()));
    Port { ifname: ifname.to_owned(), mac, addresses, default_gateway: true, rank }
}

/// Creates a namespace connected to the switch.
pub fn plug(switch: &Space, n: usize) -> Space {
    let space = Space::new();
    switch.sh(&format!(
        "ip link add p{n} type veth peer name up0 netns {}; ip link set p{n} master sw0 up",
        space.path
    ));
    space.sh(&format!(
        "ip link set up0 up; ip addr add 192.0.2.{n}/24 dev up0; ip addr add 2001:db8::{n}/64 dev up0 nodad"
    ));
    // Querying the link makes the kernel complete the change of its carrier.
    space.sh("ip link show up0");
    switch.sh(&format!("ip link show p{n}"));
    space
}
