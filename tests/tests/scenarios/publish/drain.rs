//! Connections while tasks come and go.

use std::{
    io::{
        self,
        ErrorKind::{ConnectionAborted, ConnectionReset},
    },
    net::SocketAddr,
    sync::{
        Arc, Mutex, Weak,
        atomic::{AtomicUsize, Ordering},
    },
    thread::{self, sleep, spawn},
    time::{Duration, Instant},
};

use weft_tests::{Lab, TIMEOUT, enter, eventually};

use super::{
    client::{Connection, Datagrams, tcp},
    connect, tasks_behind, weft, words,
};

/// Pause of each of the four clients with short connections: together 200 a second.
const PAUSE: Duration = Duration::from_millis(20);
/// Long connections to each of the four addresses.
const LONG: usize = 13;
/// Lines of a long connection, which outlasts the stop timeout of the tasks.
const LINES: usize = 5;
const LINE_PAUSE: Duration = Duration::from_millis(200);

/// Clients that run until this is dropped.
#[derive(Default)]
pub struct Load {
    long_done: AtomicUsize,
    failures: Mutex<Vec<String>>,
}

impl Load {
    pub fn start(targets: [(u32, String); 4]) -> Arc<Self> {
        let load = Arc::default();
        for (pid, to) in targets {
            tasks_behind(pid, &to, 4);
            for lines in [0].into_iter().chain([LINES; LONG]) {
                let (load, to) = (Arc::downgrade(&load), to.clone());
                spawn(move || Self::run(&load, pid, &to, lines));
            }
        }
        load
    }

    fn run(load: &Weak<Self>, pid: u32, to: &str, lines: usize) {
        enter(pid);
        loop {
            let result = request(to, lines);
            let Some(load) = load.upgrade() else { return };
            load.long_done.fetch_add(usize::from(lines > 0), Ordering::Relaxed);
            let failure = result.err().map(|error| format!("{to}, {lines} lines: {error}"));
            load.failures.lock().expect("no client has panicked").extend(failure);
            drop(load);
            sleep(PAUSE);
        }
    }

    /// Lets the open connections end, and checks that none has failed.
    #[track_caller]
    pub fn assert_no_failure(&self, during: &str) {
        let enough = self.long_done.load(Ordering::Relaxed) + 4 * LONG;
        eventually("the clients make progress", TIMEOUT, || {
            let done = self.long_done.load(Ordering::Relaxed);
            if done >= enough { Ok(()) } else { Err(format!("{done} of {enough}")) }
        });
        let failures = self.failures.lock().expect("no client has panicked").clone();
        assert!(failures.is_empty(), "{during}: {failures:#?}");
    }
}

fn request(to: &str, lines: usize) -> io::Result<()> {
    let mut connection = Connection::open(to)?;
    for _ in 0..lines {
        sleep(LINE_PAUSE);
        connection.echo("line")?;
    }
    Ok(())
}

#[test]
#[ignore = "soak: sends traffic through several failures"]
fn no_request_is_lost() {
    let lab = Lab::cluster_with_real_timers("drain", 3, 0);
    lab.network("shop", "10.20.0.0/24");
    // The server starts late and ignores SIGTERM, so only the product can prevent failures.
    let command = ["sh", "-c", "sleep 0.3; exec peer serve 80"];
    lab.service("web", &words("--network shop --replicas 4 -p 8080:80"), &command);
    lab.service("api", &words("--network shop --replicas 4"), &command);
    let client = &lab.clients("shop")[1];
    let vip_of = |name| {
        let vip = client.lookup(name).expect("the VIP").remove(0);
        (client.pid().expect("a process") as u32, format!("{vip}:80"))
    };
    let load = Load::start([
        vip_of("web"),
        vip_of("api"),
        (lab.outside_pid(), "10.99.0.1:8080".to_owned()),
        (lab.outside_pid(), "[fd99::3]:8080".to_owned()),
    ]);
    for change in [
        "service update --force --update-parallelism 2 --update-order stop-first web",
        "service update --force --update-parallelism 0 --update-order start-first web",
        "service scale web=1",
        "service scale web=4",
        "node update --availability drain n3",
    ] {
        // The service without published ports gets the same change at the same time.
        weft(&lab, &change.replace("web", "-d api")).ok();
        weft(&lab, change).ok();
        weft(&lab, "service update api").ok();
        load.assert_no_failure(change);
    }
    eventually("the drained node is empty", TIMEOUT, || {
        match lab.host(3).containers("web").len() {
            0 => Ok(()),
            count => Err(format!("{count} tasks")),
        }
    });
    lab.host(2).restart();
    load.assert_no_failure("restart of a daemon");
    let leader = eventually("there is a leader", TIMEOUT, || lab.leader(1));
    lab.host(leader).kill9();
    eventually("another manager leads", TIMEOUT, || lab.leader(leader % 3 + 1));
    lab.host(leader).start();
    lab.nodes_ready(3);
    load.assert_no_failure("loss of the leader");

    // The steps of docs/guides/upgrading.md. The soak takes them from an older release, in upgrade.rs.
    for host in lab.hosts() {
        host.stop();
        host.start();
        lab.nodes_ready(3);
    }
    load.assert_no_failure("upgrade of every daemon");
}

#[test]
fn flows_of_a_dead_node_end_and_draining_has_a_limit() {
    let lab = Lab::cluster("drain-dead", 1, 1);
    let (outside, to, to6) = (lab.outside_pid(), "10.99.0.1:8080", "[fd99::1]:8080");
    weft(&lab, "network create -d overlay --attachable --ipv6 shop").ok();
    weft(&lab, "network expose shop").ok();
    let flags = "--mode global --network shop -p 8080:80 -p 8080:80/udp --drain-timeout 2s";
    lab.serve("web", &words(flags));
    lab.serve("single", &words("--constraint node.hostname==n2 -p 8081:80"));
    tasks_behind(outside, to, 2);
    let doomed = lab.host(2).container("web");
    let is_doomed = |task: &str| doomed.id().starts_with(task);
    let reach = |pid: u32, to: &str, on_host_2: bool| {
        eventually("a connection ends on the chosen host", TIMEOUT, || {
            let connection = tcp(pid, to)?;
            let is_right = is_doomed(&connection.greeting.task) == on_host_2;
            if is_right { Ok(connection) } else { Err(to.to_owned()) }
        })
    };
    let mut kept = [to, to6].map(|to| reach(outside, to, false));
    let lost = [to, to6].map(|to| reach(outside, to, true));
    let half_closed = reach(outside, to, true);
    let near = lab.host(1).container("web");
    let vip_of = |kind| near.lookup_type("web", kind).expect("the VIP").remove(0);
    let (vip, vip6) = (format!("{}:80", vip_of("a")), format!("[{}]:80", vip_of("aaaa")));
    let (container, host) = (near.pid().expect("a process") as u32, lab.host(1).holder());
    // The host reaches the VIP through a router, as a virtual machine does.
    let readers = [
        (outside, [to, to6], ConnectionReset),
        (container, [to, to6], ConnectionReset),
        (container, [&vip, &vip6], ConnectionAborted),
        (host, [&vip, &vip6], ConnectionReset),
        (host, [to, to6], ConnectionAborted),
        (host, ["127.0.0.1:8080", "[::1]:8080"], ConnectionReset),
    ];
    let readers = readers.iter().flat_map(|(pid, both, end)| both.map(|to| (*pid, to, *end)));
    let mut readers: Vec<_> =
        readers.map(|(pid, to, end)| (reach(pid, to, true), to, end)).collect();
    for to in ["10.99.0.1:8081", "[fd99::1]:8081"] {
        readers.push((connect(outside, to), to, ConnectionReset));
    }
    for kind in ["a", "aaaa"] {
        let tasks = near.lookup_type("tasks.web", kind).expect("the addresses of the tasks");
        let own = tasks.iter().map(|task| SocketAddr::new(task.parse().expect("an address"), 80));
        let mut connections = own.map(|task| connect(container, &task.to_string()));
        let direct = connections.find(|it| is_doomed(&it.greeting.task)).expect("a task on host 2");
        readers.push((direct, "the task's own address", ConnectionAborted));
    }
    let flows = [to, to6].map(|to| {
        eventually("a UDP flow ends on host 2", TIMEOUT, || {
            let datagrams = Datagrams::new(outside);
            let task = datagrams.ask(to)?.task;
            if is_doomed(&task) { Ok((datagrams, to)) } else { Err(task) }
        })
    });

    lab.cut(2);
    half_closed.finish_sending();
    readers.push((half_closed, to, ConnectionReset));
    // One of each family goes to the dead node. It must move on while that node is only silent.
    thread::scope(|scope| {
        let attempts = [to, to, to6, to6].map(|to| scope.spawn(move || tcp(outside, to)));
        for attempt in attempts {
            attempt.join().expect("no client panics").expect("a repeated SYN reaches another task");
        }
    });
    for (datagrams, to) in flows {
        eventually("UDP moves on", TIMEOUT, || datagrams.ask(to));
    }
    for mut connection in lost {
        eventually("the connection is reset", TIMEOUT, || match connection.echo("line") {
            Err(error) if error.kind() == ConnectionReset => Ok(()),
            other => Err(format!("{other:?}")),
        });
    }
    for (n, (mut reader, to, end)) in readers.into_iter().enumerate() {
        let received = reader.receive().map_err(|error| error.kind());
        assert_eq!(received, Err(end), "client {n} of {to}, which only reads");
    }
    for connection in &mut kept {
        connection.echo("line").expect("other connections are not affected");
    }

    let [mut kept, _] = kept;
    let start = Instant::now();
    weft(&lab, "node update --availability drain n1").ok();
    eventually("the task stops", TIMEOUT, || kept.echo("line").err().ok_or("it runs".to_owned()));
    assert!(start.elapsed() >= Duration::from_secs(2), "the task did not drain");
}

#[test]
#[ignore = "soak: a further case"]
fn idle_connection_to_a_dead_node_ends_on_an_encrypted_network() {
    let lab = Lab::cluster("drain-secret", 1, 1);
    weft(&lab, "network create -d overlay -o encrypted shop").ok();
    // Nodes probe silent tasks only in a cluster that uses features of this release.
    lab.serve("web", &words("--mode global --network shop --drain-timeout 2s"));
    let (near, far) = (lab.host(1).container("web"), lab.host(2).container("web"));
    let address = far.address("shop").expect("an address");
    let mut reader = connect(near.pid().expect("a process") as u32, &format!("{address}:80"));
    lab.cut(2);
    assert_eq!(reader.receive().map_err(|error| error.kind()), Err(ConnectionAborted));
}
