//! Test environment: nodes on one switch, each with an engine and one container on network [`VNI`].

use std::{
    collections::BTreeMap,
    io::{Read, Write},
    net::{IpAddr, SocketAddr, TcpListener, TcpStream, UdpSocket},
    os::unix::process::CommandExt,
    path::Path,
    process::Command,
    thread::{self, JoinHandle},
    time::Duration,
};

use boringtun::noise::{Tunn, TunnResult};
use nix::sys::signal::{SigSet, Signal};
use weft_wireguard::{
    Client, Config, Identity, Key, Mac, Member, Network, Node, PeerIdentity, Status,
};

use crate::space::{PATIENCE, Process};
pub use crate::space::{Space, wait_until};

/// The network that all containers are on.
pub const VNI: u32 = 65_536;
/// The network's TAP device on each node.
pub const TAP: &str = "wt010000";
/// Environment variable with the run directory of the engine's process.
pub const RUN_DIR: &str = "WEFT_WIRE_TEST_DIR";
/// Port of the first lane with a key of an even generation.
pub const PORT: u16 = 51_820;

impl Space {
    pub fn udp(&self, bind: &str) -> UdpSocket {
        let bind: SocketAddr = bind.parse().unwrap();
        let socket = self.run(move || UdpSocket::bind(bind).unwrap());
        socket.set_read_timeout(Some(Duration::from_millis(200))).unwrap();
        socket
    }
}

/// A node with its host, its container and its engine.
pub struct Host {
    pub number: u8,
    /// Declared before the namespaces, so that it is killed first.
    engine: Option<Process>,
    pub host: Space,
    pub guest: Space,
    /// Generations of its keys; packets are sent with the first.
    pub keys: Vec<u8>,
    dir: tempfile::TempDir,
}

impl Host {
    pub fn address(&self) -> String {
        format!("10.99.0.{}", self.number)
    }

    /// Returns the container's IPv4 address; its IPv6 address has the same last part.
    pub fn inner(&self) -> String {
        format!("10.0.0.{}", self.number)
    }

    pub fn inner6(&self) -> String {
        format!("fd00::{}", self.number)
    }

    /// Waits until the containers of both nodes reach each other.
    pub fn meet(&self, other: &Self) {
        let reaches = |from: &Self, to: &Self| from.guest.pings(&to.inner());
        wait_until("they have met", || reaches(self, other) && reaches(other, self));
    }

    /// Returns both ends of a connection to the container of another node.
    pub fn connect(&self, to: &Self, address: &str) -> (TcpStream, TcpStream) {
        let address: SocketAddr = address.parse().unwrap();
        let listener = to.guest.run(move || TcpListener::bind(address).unwrap());
        let near = self.guest.run(move || TcpStream::connect_timeout(&address, PATIENCE).unwrap());
        (near, listener.accept().unwrap().0)
    }

    /// Starts the engine without a configuration.
    pub fn start(&mut self) {
        self.engine = Some(self.host.spawn(engine(self.dir.path())));
        wait_until("the engine is there", || Client::connect(self.dir.path()).is_ok());
    }

    /// Kills the engine, like a crash.
    pub fn kill(&mut self) {
        self.engine = None;
    }

    pub fn client(&self) -> Client {
        Client::connect(self.dir.path()).unwrap()
    }

    pub fn run_dir(&self) -> &Path {
        self.dir.path()
    }

    pub fn pid(&self) -> u32 {
        self.engine.as_ref().unwrap().0.id()
    }

    /// Waits until the engine has stopped by itself.
    pub fn wait(&mut self) -> std::process::ExitStatus {
        self.engine.take().unwrap().0.wait().unwrap()
    }

    pub fn status(&self) -> Status {
        self.client().status().unwrap()
    }

    pub fn add_tap(&self) {
        self.host.sh(&format!(
            "ip tuntap add dev {TAP} mode tap multi_queue vnet_hdr
             ip link set {TAP} master br0 mtu 1390 addrgenmode none up"
        ));
    }
}

/// Returns this program as an engine. The threads of its test harness do not block the signals that
/// stop the engine, unlike those of the real program, so they are blocked before it starts.
fn engine(dir: &Path) -> Command {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["--exact", "engine_process", "--ignored", "--nocapture"]).env(RUN_DIR, dir);
    let block = || Ok(SigSet::from_iter([Signal::SIGTERM]).thread_block()?);
    // SAFETY: between fork and exec it does nothing but one system call.
    unsafe { command.pre_exec(block) };
    command
}

/// All nodes, and the switch.
pub struct World {
    pub hosts: Vec<Host>,
    pub lanes: u16,
    pub switch: Space,
}

impl World {
    /// Creates nodes 1 to `count`, each with a configured engine.
    pub fn new(count: u8, lanes: u16) -> Self {
        let mut world = Self::without_engines(count, lanes);
        world.hosts.iter_mut().for_each(Host::start);
        world.configure();
        world
    }

    pub fn without_engines(count: u8, lanes: u16) -> Self {
        let switch = Space::new();
        switch.sh("ip link add br0 type bridge mcast_snooping 0; ip link set br0 up");
        let hosts = (1..=count).map(|number| host(number, &switch)).collect();
        Self { hosts, lanes, switch }
    }

    /// Adds another machine to the underlay, without an engine.
    pub fn stranger(&self, number: u8) -> Space {
        let space = Space::new();
        plug(&space, number, &self.switch);
        space
    }

    pub fn configure(&self) {
        for host in &self.hosts {
            host.client().set(self.config(host.number)).unwrap();
        }
    }

    pub fn config(&self, own: u8) -> Config {
        let of = |number: u8| self.hosts.iter().find(move |host| host.number == number).unwrap();
        let identity = |generation: &u8| Identity {
            private_key: key(own, *generation),
            address: tunnel(own, *generation).into(),
            ports: self.ports(*generation),
        };
        let others = || self.hosts.iter().filter(|host| host.number != own);
        let node = |host: &Host| Node {
            endpoint: host.address().parse().unwrap(),
            identities: host.keys.iter().map(|it| self.peer(host.number, *it)).collect(),
            keepalive: None,
        };
        let members = others().map(|host| (mac(host.number), member(host.number))).collect();
        Config {
            identities: of(own).keys.iter().map(identity).collect(),
            nodes: others().map(|host| (host.number.into(), node(host))).collect(),
            networks: BTreeMap::from([(VNI, Network { device: TAP.into(), members })]),
            paths: None,
        }
    }

    /// Returns one key of a node, as configured on the others.
    pub fn peer(&self, number: u8, generation: u8) -> PeerIdentity {
        PeerIdentity {
            public_key: key(number, generation).public(),
            address: tunnel(number, generation).into(),
            ports: self.ports(generation),
        }
    }

    fn ports(&self, generation: u8) -> Vec<u16> {
        (0..self.lanes).map(|lane| PORT + 2 * lane + u16::from(generation % 2)).collect()
    }
}

fn host(number: u8, switch: &Space) -> Host {
    let (host, guest) = (Space::new(), Space::new());
    plug(&host, number, switch);
    // As the daemon creates them: none of these devices sends packets of its own.
    host.sh("ip link add br0 type bridge mcast_snooping 0
         sysctl -qw net.ipv6.conf.br0.disable_ipv6=1
         ip link set br0 up");
    host.sh(&format!("ip link add v0 type veth peer name eth0 netns {}", guest.path));
    host.sh("ip link set v0 master br0 addrgenmode none up");
    guest.sh(&format!(
        "sysctl -qw net.ipv6.conf.eth0.accept_dad=0
         ip link set eth0 address 02:42:0a:00:00:0{number} mtu 1390
         ip address add 10.0.0.{number}/24 broadcast 10.0.0.255 dev eth0
         ip -6 address add fd00::{number}/64 dev eth0 nodad
         ip link set eth0 up"
    ));
    let dir = tempfile::tempdir().unwrap();
    let host = Host { number, host, guest, keys: vec![0], engine: None, dir };
    host.add_tap();
    host
}

fn plug(space: &Space, number: u8, switch: &Space) {
    switch.sh(&format!("ip link add p{number} type veth peer name u0 netns {}", space.path));
    switch.sh(&format!("ip link set p{number} master br0 up"));
    space.sh(&format!("ip address add 10.99.0.{number}/24 dev u0; ip link set u0 up"));
}

pub fn key(number: u8, generation: u8) -> Key {
    Key([number * 16 + generation + 1; 32])
}

/// Returns the state of a peer of the first node that has this private key.
pub fn tunn(secret: Key, index: u32) -> Tunn {
    Tunn::new(secret.0.into(), key(1, 0).public().0.into(), None, None, index, None)
}

/// Starts a handshake, whether or not there is a session.
pub fn initiation(tunn: &mut Tunn) -> Vec<u8> {
    match tunn.format_handshake_initiation(&mut [0; 256], true) {
        TunnResult::WriteToNetwork(message) => message.to_vec(),
        other => panic!("{other:?}"),
    }
}

pub fn tunnel(number: u8, generation: u8) -> [u8; 4] {
    [100, 64, 0, 2 * number + generation % 2]
}

pub fn mac(number: u8) -> Mac {
    [2, 0x42, 10, 0, 0, number]
}

pub fn member(number: u8) -> Member {
    let v6: IpAddr = format!("fd00::{number}").parse().unwrap();
    Member { node: number.into(), addresses: vec![[10, 0, 0, number].into(), v6] }
}

/// Pseudorandom bytes that are the same in each run.
struct Stream(u64);

impl Stream {
    fn fill(&mut self, buffer: &mut [u8]) {
        for bytes in buffer.chunks_mut(8) {
            self.0 ^= self.0 << 13;
            self.0 ^= self.0 >> 7;
            self.0 ^= self.0 << 17;
            bytes.copy_from_slice(&self.0.to_le_bytes()[..bytes.len()]);
        }
    }
}

/// Bytes of a stream that are processed at once; a multiple of eight.
const PIECE: usize = 65_536;

/// Sends `length` bytes of a stream, or fewer if `more` returns false.
pub fn send_stream(mut to: TcpStream, seed: u64, mut more: impl FnMut(usize) -> bool) {
    let (mut stream, mut piece, mut sent) = (Stream(seed | 1), vec![0; PIECE], 0);
    while more(sent) {
        stream.fill(&mut piece);
        to.write_all(&piece).unwrap();
        sent += PIECE;
    }
}

/// Reads a stream to its end, compares every byte, and returns how many there were.
pub fn check_stream(mut from: TcpStream, seed: u64) -> usize {
    from.set_read_timeout(Some(PATIENCE)).unwrap();
    let (mut stream, mut piece, mut wanted) = (Stream(seed | 1), vec![0; PIECE], vec![0; PIECE]);
    let mut total = 0;
    loop {
        match from.read_exact(&mut piece) {
            Ok(()) => {}
            Err(error) if error.kind() == std::io::ErrorKind::UnexpectedEof => return total,
            Err(error) => panic!("after {total} bytes: {error}"),
        }
        stream.fill(&mut wanted);
        assert!(piece == wanted, "other bytes than were sent, after {total}");
        total += PIECE;
    }
}

/// Sends a stream from one container to another, and compares it there.
pub fn flow(from: &Host, to: &Host, address: &str, port: u16, bytes: usize) -> JoinHandle<()> {
    let seed = u64::from(port) * 7919;
    let (stream, accepted) = from.connect(to, &format!("{address}:{port}"));
    let sender = thread::spawn(move || send_stream(stream, seed, |sent| sent < bytes));
    thread::spawn(move || {
        assert_eq!(check_stream(accepted, seed), bytes);
        sender.join().unwrap();
    })
}
