//! Two nodes and the machines around them, and a table of who reaches whom.

use std::{
    io::{BufRead as _, BufReader},
    net::{IpAddr, SocketAddr, TcpStream},
    process::Child,
    thread,
    time::Duration,
};

use weft_tests::{Host, Lab, TIMEOUT, eventually, inside};

/// Port on which every machine says its name and the address of the client.
pub const PORT: u16 = 7000;
const CONNECT: Duration = Duration::from_secs(1);

/// A stack with a published port of each mode, on two overlays. `old` has the first subnet of the
/// default pool, as in a cluster that was created elsewhere or earlier.
const STACK: &str = "
services:
  web: &task
    image: IMAGE
    command: [peer, serve, '80']
    hostname: web
    stop_grace_period: 200ms
    networks: [old, default]
    ports: ['8080:80', '8080:80/udp']
    deploy: {placement: {constraints: [node.hostname == n2]}}
  local:
    <<: *task
    hostname: local
    networks: [old]
    ports: [{published: 8081, target: 80, mode: host}]
    deploy: {mode: global}
  apart: {<<: *task, networks: [default], ports: [], deploy: {mode: global}}
networks:
  old: {ipam: {config: [{subnet: 10.0.0.0/24}]}}
";

/// A connection from a machine, and the answer that it gets; `-` for none.
pub type Row = (&'static str, &'static str, &'static str);

pub struct Site {
    pub lab: Lab,
    names: Vec<&'static str>,
    servers: Vec<Child>,
}

impl Site {
    /// Creates the nodes `n1` and `n2`, which forward nothing, and further machines. The lab's
    /// switch is the router between them.
    pub fn new(name: &str, machines: &[&'static str]) -> Self {
        let names = [&["n1", "n2"], machines].concat();
        let lab = Lab::new(name, names.len());
        lab.outside("sysctl -qw net.ipv4.ip_forward=1").ok();
        let serve = |(host, name): (&Host, &&str)| {
            host.sh("sysctl -qw net.ipv4.ip_forward=0 net.ipv4.conf.all.rp_filter=1").ok();
            let script = format!("hostname {name}; exec {} serve {PORT}", lab.peer());
            host.command(&["unshare", "--uts", "sh", "-c", &script]).spawn().expect("a server")
        };
        let servers = lab.hosts().zip(&names).map(serve).collect();
        Self { lab, names, servers }
    }

    fn number(&self, name: &str) -> usize {
        1 + self.names.iter().position(|it| *it == name).expect("a machine of the site")
    }

    pub fn host(&self, name: &str) -> &Host {
        self.lab.host(self.number(name))
    }

    /// Moves a machine to a link of its own at the router, and returns the router's device.
    pub fn unplug(&self, name: &str) -> String {
        let device = format!("v{}", self.number(name));
        self.lab.outside(&format!("ip link set {device} nomaster")).ok();
        self.host(name).sh("ip address flush dev eth0").ok();
        device
    }

    /// Puts a machine behind the router, with addresses in one /24 whose gateway is `.254`.
    pub fn behind_router(&self, name: &str, subnet: &str, ends: &[u8]) {
        let device = self.unplug(name);
        self.lab.outside(&format!("ip address add {subnet}.254/24 dev {device}")).ok();
        self.configure(name, subnet, ends);
    }

    /// Puts a machine behind `n1`, which gets the address `.254` on a device or a bridge.
    pub fn behind_n1(&self, name: &str, subnet: &str, device: &str, bridged: bool) {
        let (port, n1) = (self.unplug(name), self.host("n1"));
        self.lab.outside(&format!("ip link set {port} netns {}", n1.holder())).ok();
        let script = match bridged {
            true => {
                format!("ip link add {device} type bridge; ip link set {port} master {device} up")
            }
            false => format!("ip link set {port} name {device}"),
        };
        n1.sh(&format!("{script}; ip address add {subnet}.254/24 dev {device}")).ok();
        n1.sh(&format!("ip link set {device} up")).ok();
        self.configure(name, subnet, &[5]);
    }

    fn configure(&self, name: &str, subnet: &str, ends: &[u8]) {
        for end in ends {
            self.host(name).sh(&format!("ip address add {subnet}.{end}/24 dev eth0")).ok();
        }
        self.host(name).sh(&format!("ip route add default via {subnet}.254")).ok();
    }

    /// Forms a cluster with default settings, and deploys the stack. `manager` is `n1`'s address.
    pub fn deploy(&self, manager: &str) {
        let (n1, n2) = (self.host("n1"), self.host("n2"));
        n1.start();
        n2.start();
        n1.weft(&["cluster", "init", "--advertise-addr", manager]).ok();
        n2.weft(&["cluster", "join", "--token", &self.lab.token("worker"), manager]).ok();
        let file = self.lab.dir().join("stack.yml");
        std::fs::write(&file, STACK.replace("IMAGE", &self.lab.image())).expect("a file");
        let file = file.display().to_string();
        n1.weft(&["stack", "deploy", "--detach=false", "-c", &file, "shop"]).ok();
    }

    /// Waits until all connections have the given results. A target is `ADDRESS[:PORT]`, and `*` in
    /// an answer stands for any client address.
    #[track_caller]
    pub fn shows(&self, when: &str, table: &[Row]) {
        eventually(when, TIMEOUT, || {
            let answers: Vec<String> = thread::scope(|scope| {
                let ask = |(from, to, _): &Row| {
                    let (pid, to) = (self.host(from).holder(), *to);
                    scope.spawn(move || inside(pid, || answer(to)))
                };
                let all: Vec<_> = table.iter().map(ask).collect();
                all.into_iter().map(|it| it.join().expect("no panic")).collect()
            });
            let wrong = table.iter().zip(answers).filter(|((_, _, expected), found)| {
                expected.strip_suffix('*').map_or(found != expected, |it| !found.starts_with(it))
            });
            let wrong: Vec<_> = wrong.collect();
            if wrong.is_empty() { Ok(()) } else { Err(format!("{wrong:?}")) }
        });
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        for server in &mut self.servers {
            let _ = server.kill();
            let _ = server.wait();
        }
    }
}

fn answer(target: &str) -> String {
    let plain = || SocketAddr::new(target.parse::<IpAddr>().expect("an address"), PORT);
    let line = TcpStream::connect_timeout(&target.parse().unwrap_or_else(|_| plain()), CONNECT)
        .and_then(|stream| {
            stream.set_read_timeout(Some(TIMEOUT))?;
            BufReader::new(stream).lines().next().transpose()
        });
    line.ok().flatten().unwrap_or_else(|| "-".to_owned())
}
