//! Encrypted networks between nodes behind NAT: punched, through relays, and in TLS streams.

use std::{
    collections::BTreeSet,
    net::UdpSocket,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU32, Ordering::Relaxed},
    },
    thread::{self, JoinHandle},
    time::Duration,
};

use weft_tests::{Container, Host, Lab, Nat, TIMEOUT, eventually, inside};

use crate::{
    encrypted_traffic::capture::Capture,
    public_addresses::join,
    publish::{weft, words},
};

/// Content of the datagrams of a [`Flow`].
const SECRET: &[u8] = b"this text must never be seen between the nodes";

/// Joins the hosts from `first` on, and runs a server `onN` on every host.
fn join_and_serve(lab: &Lab, first: usize) {
    for n in first..=lab.hosts().count() {
        join(lab, n, "worker", "10.99.0.1:2377").ok();
        weft(lab, &format!("node update --down-after 5m n{n}")).ok();
    }
    serve_everywhere(lab);
}

fn serve_everywhere(lab: &Lab) {
    let count = lab.hosts().count();
    lab.nodes_ready(count);
    weft(lab, "network create -d overlay -o encrypted shop").ok();
    for n in 1..=count {
        let flags = format!("--network shop --constraint node.hostname==n{n}");
        lab.serve(&format!("on{n}"), &words(&flags));
    }
}

fn on(lab: &Lab, n: usize) -> Container<'_> {
    lab.host(n).container(&format!("on{n}"))
}

/// Returns the path and the reason that a node shows for a peer.
fn path(lab: &Lab, from: usize, to: usize) -> Result<String, String> {
    let all = lab.host(from).cli("node links --format {{.Peer}}={{.Path}}:{{.Why}}").text()?;
    let found = all.lines().find_map(|line| line.strip_prefix(&format!("n{to}=")));
    found.map(str::to_owned).ok_or(all.clone())
}

#[track_caller]
fn has_path(lab: &Lab, from: usize, to: usize, parts: &[&str]) -> String {
    eventually(&format!("the path from n{from} to n{to} has {parts:?}"), TIMEOUT * 2, || {
        let path = path(lab, from, to)?;
        if parts.iter().all(|part| path.contains(part)) { Ok(path) } else { Err(path) }
    })
}

/// A hundred numbered datagrams a second from one container to another, which need no daemon.
struct Flow {
    name: String,
    /// Whether to stop, and the number of datagrams that have arrived.
    shared: Arc<(AtomicBool, AtomicU32)>,
    /// Returns the numbers of the lost datagrams.
    thread: Option<JoinHandle<BTreeSet<u32>>>,
}

impl Flow {
    fn start(lab: &Lab, from: usize, to: usize) -> Self {
        let socket = |n| {
            let container = on(lab, n);
            let address = container.address("shop").expect("an address");
            let pid = container.pid().expect("a pid") as u32;
            inside(pid, || UdpSocket::bind((address, 0))).expect("a port")
        };
        let (sender, receiver) = (socket(from), socket(to));
        sender.connect(receiver.local_addr().expect("it is bound")).expect("a route");
        receiver.set_nonblocking(true).expect("a socket");
        let shared = Arc::<(AtomicBool, AtomicU32)>::default();
        let theirs = Arc::clone(&shared);
        let thread = Some(thread::spawn(move || Self::run(&sender, &receiver, &theirs)));
        let flow = Self { name: format!("n{from} to n{to}"), shared, thread };
        flow.moves("at the start");
        flow
    }

    fn run(
        sender: &UdpSocket,
        receiver: &UdpSocket,
        (stop, arrived): &(AtomicBool, AtomicU32),
    ) -> BTreeSet<u32> {
        let (mut missing, mut patience) = (BTreeSet::new(), 300);
        for number in 0_u32.. {
            if !stop.load(Relaxed) {
                missing.insert(number);
                // A datagram that cannot be sent is a lost one.
                let _ = sender.send(&[&number.to_be_bytes(), SECRET].concat());
            } else if missing.is_empty() || patience == 0 {
                break;
            } else {
                patience -= 1;
            }
            thread::sleep(Duration::from_millis(10));
            let mut bytes = [0; 4];
            while receiver.recv(&mut bytes).is_ok() {
                arrived.fetch_add(missing.remove(&u32::from_be_bytes(bytes)).into(), Relaxed);
            }
        }
        missing
    }

    /// Waits until a hundred more datagrams have arrived.
    #[track_caller]
    fn moves(&self, when: &str) {
        let goal = self.shared.1.load(Relaxed) + 100;
        eventually(&format!("datagrams from {} arrive {when}", self.name), TIMEOUT, || {
            let arrived = self.shared.1.load(Relaxed);
            if arrived >= goal { Ok(()) } else { Err(format!("{arrived} of {goal}")) }
        });
    }

    #[track_caller]
    fn has_lost_nothing(mut self) {
        self.shared.0.store(true, Relaxed);
        let lost = self.thread.take().map(|thread| thread.join().expect("it has not panicked"));
        assert_eq!(lost, Some(BTreeSet::new()), "lost from {}", self.name);
    }
}

impl Drop for Flow {
    fn drop(&mut self) {
        self.shared.0.store(true, Relaxed);
    }
}

fn rotate(lab: &Lab, n: usize) {
    weft(lab, &format!("node update --rotate-key n{n}")).ok();
    eventually("the key is replaced", TIMEOUT, || {
        let format = "{{.Tunnel.Generation}}/{{.Tunnel.Rotation}}";
        weft(lab, &format!("node inspect -f {format} n{n}")).is("2/idle")
    });
}

fn has_relay_port(host: &Host) -> bool {
    !host.sh("ss -Hlun sport = :51819").ok().is_empty()
}

#[test]
#[ignore = "soak: takes over half a minute"]
fn nodes_behind_nat_reach_each_other_while_keys_relays_and_mappings_change() {
    let lab = Lab::new("relays", 6);
    let kinds = [(3, Nat::Home), (4, Nat::HomeUnfiltered), (5, Nat::Symmetric), (6, Nat::NoUdp)];
    let sites = kinds.map(|(n, nat)| lab.site_of(n, nat));
    sites.iter().zip(3..).for_each(|(site, n)| drop(site.add(n)));
    lab.hosts().for_each(Host::start);
    lab.found(1, 1);
    weft(&lab, "node update --relay n2").ok();
    assert!(!lab.hosts().any(has_relay_port), "no node is closed");
    join_and_serve(&lab, 3);
    weft(&lab, "node update --relay n3").refused(1, &["cannot be a relay", "behind NAT"]);

    for from in 1..=6 {
        let container = on(&lab, from);
        (from + 1..=6).for_each(|to| container.pings(&format!("on{to}")));
    }
    assert_eq!(has_path(&lab, 1, 2, &["direct"]), "direct:");
    has_path(&lab, 5, 1, &["direct:"]);
    has_path(&lab, 3, 4, &["direct, punched:"]);
    has_path(&lab, 3, 5, &["relay n", ":the NAT of n5 varies its ports"]);
    has_path(&lab, 6, 1, &["direct, TLS:n6 reaches no relay over UDP"]);
    has_path(&lab, 5, 6, &["relay n", ", TLS:n6 reaches no relay over UDP"]);
    weft(&lab, "node links -f name=n2 --format {{.RTT}} n1").prints(&["ms"]);
    // A node behind NAT and a reachable one use WireGuard's own ports.
    eventually("n3 sends to the port of WireGuard", TIMEOUT, || {
        weft(&lab, "node links -f name=n2 --format {{.Endpoint}} n3").is("10.99.0.2:51821")
    });
    weft(&lab, "node inspect --pretty n6").prints(&["direct, TLS"]);
    lab.host(6).cli("doctor").prints(&["5 encrypted links use a relay or TLS"]);
    let (server, client) = (on(&lab, 6), on(&lab, 5));
    let make = "dd if=/dev/urandom of=/www/file bs=1M count=4 2>/dev/null; \
                httpd -p 8080 -h /www; md5sum </www/file";
    let sum = server.sh(make).ok();
    assert_eq!(client.sh("wget -qO- http://on6:8080/file | md5sum").ok(), sum);

    let pairs = [(3, 4), (5, 3), (6, 5), (4, 6), (2, 3)];
    let captures = [1, 2].map(|n| Capture::start(lab.host(n).holder(), SECRET.to_vec()));
    let [relayed @ .., _] = pairs;
    let flows = relayed.map(|(from, to)| Flow::start(&lab, from, to));
    [1, 3, 6].into_iter().for_each(|n| rotate(&lab, n));
    // Neither relays nor streams need the daemons.
    [1, 2, 6].into_iter().for_each(|n| lab.host(n).kill9());
    (0..4).for_each(|_| flows[2].moves("without daemons"));
    flows.into_iter().for_each(Flow::has_lost_nothing);
    captures.iter().for_each(|capture| capture.assert_no_match("at a relay"));
    assert!(captures.iter().map(|it| it.captured().frames).sum::<u64>() > 1_000);
    drop(captures);
    [1, 2, 6].into_iter().for_each(|n| lab.host(n).start());

    let flows = pairs.map(|(from, to)| Flow::start(&lab, from, to));
    let all_move = |when| flows.iter().for_each(|flow| flow.moves(when));
    weft(&lab, "node update --relay=false n1").ok();
    has_path(&lab, 3, 5, &["relay n2"]);
    has_path(&lab, 6, 5, &["relay n2, TLS"]);
    all_move("through one relay");
    weft(&lab, "node update --relay n1").ok();
    lab.cut(2);
    has_path(&lab, 3, 5, &["relay n1"]);
    flows[..4].iter().for_each(|flow| flow.moves("after the loss of a relay"));
    lab.heal();
    lab.host(1).kill9();
    sites.iter().for_each(|site| site.forget());
    all_move("without mappings and managers");
}

#[test]
#[ignore = "soak: 19 nodes"]
fn all_45_pairs_of_nine_kinds_of_nat_connect_and_31_go_direct() {
    use Nat::*;
    let kinds =
        [Open, Firewall, OneToOne, Forwarded, Home, HomeUnfiltered, Symmetric, Double, NoUdp];
    let lab = Lab::new("relay-matrix", 19);
    let sites = Vec::from_iter((2..=19).map(|n| lab.site_of(n, kinds[(n - 2) % 9])));
    sites.iter().zip(2..).for_each(|(site, n)| drop(site.add(n)));
    lab.hosts().for_each(Host::start);
    lab.found(1, 0);
    join_and_serve(&lab, 2);
    let allows = |one, other| {
        one != NoUdp && (one != Symmetric || [Open, OneToOne, Forwarded].contains(&other))
    };
    let mut direct = 0;
    for (a, one) in kinds.into_iter().enumerate() {
        let container = on(&lab, 2 + a);
        for (b, other) in kinds.into_iter().enumerate().skip(a) {
            container.pings(&format!("on{}", 11 + b));
            let is_direct = allows(one, other) && allows(other, one);
            let wanted = if is_direct { "direct" } else { "relay n1" };
            for (from, to) in [(2 + a, 11 + b), (11 + b, 2 + a)] {
                println!("{one:?}, {other:?}: {}", has_path(&lab, from, to, &[wanted]));
            }
            direct += u32::from(is_direct);
        }
    }
    assert_eq!(direct, 31);
}
