//! How nodes reach their managers: by name, in either IP version, through a proxy, and after a move.
#![allow(clippy::unwrap_used)]

use std::{
    fs,
    io::{self, BufRead as _, BufReader, Write as _},
    net::{Shutdown, TcpListener, TcpStream},
    thread,
};

use weft_tests::{Host, Lab, TIMEOUT, enter, eventually, inside, requests, weft_binary};

use crate::{public_addresses::join, publish::words};

/// Gives all hosts the same `/etc/hosts`.
fn set_names(lab: &Lab, text: &str) {
    let file = lab.dir().join("hosts");
    fs::write(&file, text).unwrap();
    lab.hosts().for_each(|host| {
        drop(host.sh(&format!("mount --bind {} /etc/hosts", file.display())).ok())
    });
}

fn readdress(host: &Host, last: usize) {
    host.sh(&format!("ip -4 addr flush dev eth0; ip addr add 10.99.0.{last}/24 dev eth0; ip route add default via 10.99.0.254")).ok();
}

fn all_reach_each_other(lab: &Lab) {
    lab.host(1).cli("network create -d overlay -o encrypted safe").ok();
    lab.serve("all", &words("--mode global --network safe"));
    let tasks = Vec::from_iter(lab.hosts().map(|host| host.container("all")));
    for address in tasks.iter().map(|it| it.address("safe").unwrap()) {
        for from in &tasks {
            eventually("large packets pass", TIMEOUT, || {
                from.sh(&format!("ping -c1 -W1 -s3000 {address}")).text()
            });
        }
    }
}

#[test]
#[ignore = "soak: a further case"]
fn cluster_has_nodes_of_either_ip_version_and_of_both() {
    let lab = Lab::started("families", 4);
    for n in 1..=3 {
        lab.host(n).sh(&format!("sysctl net.ipv6.conf.eth0.disable_ipv6=0; ip addr add 2001:db8::{n}/64 dev eth0 nodad")).ok();
    }
    lab.host(3).sh("ip -4 addr flush dev eth0").ok();
    set_names(&lab, "2001:db8::1 n1.test\n10.99.0.1 n1.test\n");
    lab.found(1, 0);
    join(&lab, 3, "manager", "n1.test:2377").refused(1, &["uses IPv6", "as a worker"]);
    for n in 2..=4 {
        let joined = join(&lab, n, "worker", "n1.test:2377");
        assert_eq!((joined.code, joined.stderr.contains("uses IPv6")), (0, n == 3), "{joined}");
    }
    all_reach_each_other(&lab);
    lab.host(3).restart();
    lab.serve("web", &words("-p 8080:80 --constraint node.hostname==n3"));
    eventually("IPv4 leads to the task", TIMEOUT, || {
        requests(lab.outside_pid(), "10.99.0.4:8080", 1)
    });
}

#[test]
#[ignore = "soak: restarts several managers"]
fn one_command_reunites_moved_managers_and_a_closed_worker_follows_their_name() {
    let lab = Lab::started("reconnect", 4);
    set_names(&lab, "10.99.0.1 n1.test\n");
    lab.found(3, 0);
    lab.lose(&[1, 2, 3].map(|n| (n, 4, "tcp dport 2377")));
    join(&lab, 4, "worker", "n1.test:2377").ok();
    (1..=3).for_each(|n| lab.host(n).kill9());
    for n in 1..=3 {
        readdress(lab.host(n), 50 + n);
        lab.host(n).start();
        lab.host(n).wait_until_ready();
    }
    let reconnect = |rest: &str| lab.host(1).cli(&format!("cluster reconnect {rest}"));
    reconnect("10.99.0.52:1").refused(1, &["no manager answers at 10.99.0.52:1"]);
    reconnect("10.99.0.52").refused(1, &["the port is missing"]);
    reconnect("10.99.0.52:2377 10.99.0.53:2377").ok();
    set_names(&lab, "10.99.0.51 n1.test\n");
    eventually("the addresses are recorded", TIMEOUT * 2, || {
        lab.host(2)
            .cli("node inspect -f {{.Status.Addr}} n1 n2 n3")
            .is("10.99.0.51\n10.99.0.52\n10.99.0.53")
    });
    eventually("the worker has looked up the name", TIMEOUT, || {
        lab.host(1).cli("--node n4 ps").text()
    });
    lab.nodes_ready(4);
    lab.serve("web", &["--constraint=node.hostname==n4"]);
}

#[test]
#[ignore = "soak: replaces all managers"]
fn manager_that_was_away_while_all_others_were_replaced_reconnects() {
    let lab = Lab::cluster_with_real_timers("replaced", 3, 2);
    [3, 5].into_iter().for_each(|n| lab.host(n).kill9());
    lab.host(1).cli("node promote n4").ok();
    for change in ["demote n3", "demote n2", "demote n1", "promote n3"] {
        eventually(change, TIMEOUT, || lab.host(4).cli(&format!("node {change}")).text());
    }
    for n in [3, 5] {
        lab.host(n).start();
        lab.host(n).wait_until_ready();
    }
    lab.host(3).cli("cluster reconnect 10.99.0.4:2377").ok();
    eventually("it votes, and the worker is back", TIMEOUT * 2, || {
        let nodes =
            lab.host(3).cli("node ls --format {{.Hostname}}:{{.Status}}:{{.ManagerStatus}}");
        nodes.has("n3:Ready:Reachable").and(nodes.has("n5:Ready"))
    });
}

#[test]
#[ignore = "soak: a further case"]
fn public_address_follows_its_name() {
    let lab = Lab::started("public-name", 1);
    set_names(&lab, "198.51.100.1 home.test\n127.0.1.1 own.test\n");
    lab.host(1).cli("cluster init --public-addr own.test").refused(1, &["getent hosts own.test"]);
    lab.host(1).cli("cluster init --public-addr Home.test:4000").ok();
    let invitation = || lab.host(1).cli("cluster join-token worker");
    invitation().prints(&["198.51.100.1:4000"]);
    set_names(&lab, "198.51.100.2 home.test\n");
    eventually("the new address is announced", TIMEOUT, || invitation().has("198.51.100.2:4000"));
}

/// Serves one `CONNECT` of the user `a` with the password `b`.
fn tunnel(client: &TcpStream) -> io::Result<()> {
    let head = Vec::from_iter(
        BufReader::new(client).lines().map_while(Result::ok).take_while(|it| !it.is_empty()),
    );
    if !head.iter().any(|it| it.ends_with("Basic YTpi")) {
        return { client }.write_all(b"HTTP/1.1 407 Login\r\n\r\n");
    }
    let server = TcpStream::connect(words(&head[0])[1])?;
    { client }.write_all(b"HTTP/1.1 200 OK\r\n\r\n")?;
    let pass = |mut from: &TcpStream, mut to: &TcpStream| {
        io::copy(&mut from, &mut to).and(to.shutdown(Shutdown::Both))
    };
    thread::scope(|scope| {
        scope.spawn(|| pass(client, &server));
        pass(&server, client)
    })
}

#[test]
fn worker_joins_and_serves_through_an_http_proxy() {
    let lab = Lab::started("proxied", 3);
    lab.found(1, 0);
    lab.lose(&[(1, 2, ""), (2, 1, ""), (2, 3, ""), (3, 2, "")]);
    let outside = lab.outside_pid();
    let listener = inside(outside, || TcpListener::bind("10.99.0.254:3128")).unwrap();
    thread::spawn(move || {
        enter(outside);
        listener
            .incoming()
            .flatten()
            .for_each(|client| drop(thread::spawn(move || tunnel(&client))));
    });
    let join = |n, login: &str| {
        let (weft, token) = (weft_binary(), lab.token("worker"));
        lab.host(n).sh(&format!(
            "NO_PROXY=none HTTPS_PROXY=http://{login}@10.99.0.254:3128 {} cluster join --token {token} 10.99.0.1:2377",
            weft.display()
        ))
    };
    let refused = join(2, "a:wrong");
    assert!(
        refused.code != 0 && refused.stderr.contains("proxy authorization required"),
        "{refused}"
    );
    join(2, "a:b").ok();
    let key = lab.host(1).cli("user add ci --key --read shop").ok();
    let variables =
        format!("NO_PROXY=none HTTPS_PROXY=http://a:b@10.99.0.254:3128 WEFT_KEY='{key}'");
    let client = format!(
        "env -u WEFT_HOST HOME={} {variables} {}",
        lab.dir().display(),
        weft_binary().display()
    );
    lab.host(2).sh(&format!("{client} node ls")).prints(&["n1"]);
    // This host needs no proxy.
    join(3, "a:wrong").ok();
    lab.host(2).restart();
    lab.nodes_ready(3);
    all_reach_each_other(&lab);
}
