//! Workers that accept no connections: behind NAT, behind a firewall, and in an office that allows
//! only port 443.

use weft_tests::{ARCHITECTURE, Host, Lab, TIMEOUT, eventually};

use crate::{
    port_forward::Forwarder,
    public_addresses::{FIRST, join},
    publish::{connect, tasks_behind, weft, words},
};

/// Adds rules to a filter chain of the host.
fn filter(host: &Host, hook: &str, rules: &str) {
    let chain = format!("chain {hook} {{ type filter hook {hook} priority 0; {rules}; }}");
    host.run(&["nft", &format!("table inet site {{ {chain}; }}")]).ok();
}

/// Waits until a manager runs a command in the task of `web` on a node.
#[track_caller]
fn calls(manager: &Host, node: &Host) {
    let task = node.container("web");
    manager.eventually(&format!("exec reaches {}", node.name()), 30, |host| {
        host.weft(&["exec", task.id(), "echo", "here"]).is("here")
    });
}

#[track_caller]
fn is_closed(lab: &Lab, node: &str, closed: &str) {
    eventually(&format!("{node} is closed: {closed}"), TIMEOUT * 2, || {
        let format = "{{if .Status.Closed}}calls{{end}}/{{if .Status.NoPlainOverlays}}plain{{end}}";
        lab.host(1).weft(&["node", "inspect", "-f", format, node]).is(closed)
    });
}

/// Runs an image that only host `from` has on all nodes, and reads their logs.
#[track_caller]
fn spreads_image(lab: &Lab, from: usize, tasks: usize, flags: &str) {
    let image = format!("10.99.0.254:5000/from{from}:1");
    let archive = lab.random_image(&image, ARCHITECTURE, 1).display().to_string();
    lab.host(from).weft(&["load", "-i", &archive]).ok();
    let create =
        format!("service create --name from{from} --mode global --stop-signal KILL {flags}");
    let command = [image.as_str(), "sh", "-c", "hostname; sleep 1000"];
    lab.host(1).weft(&[&words(&create)[..], &command].concat()).ok();
    eventually("the logs of all nodes arrive", TIMEOUT, || {
        let logs = weft(lab, &format!("service logs from{from}")).text()?;
        if logs.lines().count() == tasks { Ok(()) } else { Err(logs) }
    });
}

#[test]
#[ignore = "soak: repeats its calls on each manager"]
fn workers_behind_nat_are_called_through_every_manager() {
    let lab = Lab::new("closed", 4);
    let homes = [3, 4].map(|n| lab.site(n));
    homes[0].place(3, FIRST);
    homes[1].place(4, FIRST);
    lab.hosts().for_each(Host::start);
    lab.found(2, 0);
    filter(lab.host(4), "output", "ip daddr 10.99.0.2 tcp dport 2377 drop");
    for n in [3, 4] {
        let joined = join(&lab, n, "worker", "10.99.0.1:2377");
        let note = format!("note: this node is behind NAT at 10.99.0.20{n}");
        assert!(joined.code == 0 && joined.stderr.starts_with(&note), "{joined}");
    }
    lab.nodes_ready(4);
    is_closed(&lab, "n3", "calls/plain");
    weft(&lab, "node promote n3").refused(1, &["is closed", "TCP port 2377"]);

    // A cloud node is the front door of a task at home, without any option.
    lab.serve("front", &words("-p 8080:80 --constraint node.hostname==n3"));
    assert_eq!(connect(lab.outside_pid(), "10.99.0.1:8080").greeting.client, "10.99.0.254");
    weft(&lab, "service rm front").ok();

    weft(&lab, "network create -d overlay plain").ok();
    let stuck = "service create -d --name stuck --network plain --constraint node.hostname==n3";
    weft(&lab, &format!("{stuck} {} sleep 1000", lab.image())).ok();
    eventually("the task says why it waits", TIMEOUT, || {
        weft(&lab, "service ps --no-trunc stuck").has("unencrypted network plain does not reach")
    });
    weft(&lab, "service rm stuck").ok();

    lab.serve("web", &words("--mode global"));
    let all_call_all = || {
        for (manager, node) in [(1, 3), (2, 3), (1, 4), (2, 4)] {
            calls(lab.host(manager), lab.host(node));
        }
    };
    all_call_all();
    let (far, second) = (lab.host(4).container("web"), lab.host(2));
    for line in ["top ID", "stats --no-stream ID", "trace ID 127.0.0.1:80", "--node n4 ps"] {
        second.cli(&line.replace("ID", far.id())).ok();
    }
    let large = second.weft(&["exec", far.id(), "sh", "-c", "yes | head -c 8000000"]);
    assert_eq!((large.code, large.stdout.len()), (0, 8_000_000), "{}", large.stderr);
    let forwarder = Forwarder::start(second, &format!("{} 8000:80", far.id()));
    connect(second.holder(), "127.0.0.1:8000").echo("through two managers").expect("an answer");
    drop(forwarder);
    spreads_image(&lab, 3, 4, "");
    for n in [1, 3] {
        lab.host(n).eventually("doctor finds no fault in the paths", 30, |host| {
            let report = host.cli("doctor --format {{.Severity}}:{{.Check}}:{{.Text}}");
            let is_fault = |line: &str| {
                let check = line.split(':').nth(1).unwrap_or_default();
                !line.starts_with("ok") && ["underlay", "address", "firewall"].contains(&check)
            };
            let is_said = report.stdout.contains("behind NAT") == (n == 3);
            if is_said && !report.stdout.lines().any(is_fault) {
                Ok(())
            } else {
                Err(report.to_string())
            }
        });
    }

    // The router forgets its connections, and gets another address.
    homes[0].map("172.31.0.99", "198.51.100.99");
    lab.host(3).sh("ip addr add 172.31.0.11/24 dev eth0; ip route replace default via 172.31.0.1 src 172.31.0.11").ok();
    filter(lab.host(3), "output", &format!("ip saddr {FIRST} tcp dport 2377 drop"));
    all_call_all();
    lab.host(1).restart();
    all_call_all();
    eventually("the root is rotated", TIMEOUT, || weft(&lab, "cluster ca --rotate").text());
    lab.host(3).restart();
    all_call_all();

    let open = || lab.host(4).sh("ss -Htn state established dport = :2377 | wc -l").ok();
    assert!(open().parse::<usize>().expect("a number") >= 3);
    weft(&lab, "node rm --force n4").ok();
    eventually("the removed node has no connections", TIMEOUT, || {
        if open() == "0" { Ok(()) } else { Err(open()) }
    });
}

#[test]
#[ignore = "soak: takes over half a minute"]
fn office_joins_through_port_443_and_a_firewall_is_tested_port_by_port() {
    let lab = Lab::new("office", 4);
    let office = lab.site(2);
    office.place(2, FIRST);
    filter(
        lab.host(2),
        "output",
        "ip daddr 10.99.0.0/24 tcp dport != 443 drop; oifname eth0 meta l4proto udp drop",
    );
    filter(lab.host(3), "input", "iifname eth0 ct state new drop");
    lab.host(1).start_with(&["--extra-port", "443"]);
    lab.host(1).wait_until_ready();
    lab.hosts().skip(1).for_each(Host::start);
    lab.found(1, 0);
    join(&lab, 2, "worker", "10.99.0.1:443").ok();
    let joined = join(&lab, 3, "worker", "10.99.0.1:2377");
    assert!(joined.code == 0 && joined.stderr.contains("behind a firewall"), "{joined}");
    lab.join(4, "worker");
    assert_eq!(weft(&lab, "node inspect -f {{.ManagerStatus.Addr}} n1").ok(), "10.99.0.1:2377");
    lab.serve("web", &words("--mode global"));
    spreads_image(&lab, 4, 2, "--constraint node.hostname!=n1 --constraint node.hostname!=n3");
    lab.host(2).stop();
    eventually("the stand-in reaches the manager", TIMEOUT, || {
        weft(&lab, "node ls").has("Stopped")
    });
    lab.host(2).start();
    [2, 3].into_iter().for_each(|n| calls(lab.host(1), lab.host(n)));

    lab.host(2).sh("tc qdisc add dev eth0 root tbf rate 1mbit burst 32k latency 400ms").ok();
    let task = lab.host(2).container("web");
    let large = lab.host(1).weft(&["exec", task.id(), "sh", "-c", "yes | head -c 1500000"]);
    assert_eq!((large.code, large.stdout.len()), (0, 1_500_000), "a slow line: {}", large.stderr);

    is_closed(&lab, "n3", "calls/plain");
    lab.host(3).sh("nft insert rule inet site input udp dport 4789 accept").ok();
    is_closed(&lab, "n3", "calls/");
    lab.network("plain", "10.20.0.0/24");
    let constrained = "--network plain --constraint node.hostname==n3 -p 8080:80";
    lab.serve("inside", &words(constrained));
    tasks_behind(lab.outside_pid(), "10.99.0.1:8080", 1);
    lab.host(3).sh("nft delete table inet site").ok();
    filter(lab.host(4), "input", "tcp dport 2377 drop");
    is_closed(&lab, "n3", "/");
    is_closed(&lab, "n4", "calls/");
    calls(lab.host(1), lab.host(4));
}
