//! Crashes and restarts of the daemon: it changes nothing, adopts existing objects, and repairs
//! manually deleted ones.

#[path = "restart/settings.rs"]
mod settings;

use std::{
    io::{BufRead as _, BufReader},
    time::Duration,
};

use weft_tests::{Lab, eventually, stays};

/// Maximum time until manually deleted objects are restored.
const REPAIR: Duration = Duration::from_millis(2500);

#[test]
#[ignore = "soak: a further case"]
fn daemon_crash_changes_nothing() {
    let lab = Lab::cluster_with_real_timers("kill9", 1, 1);
    lab.network("shop", "10.20.0.0/24");
    lab.serve("web", &["--network", "shop", "--replicas", "2"]);
    let clients = lab.clients("shop");
    let (near, far) = (&clients[0], &clients[1]);
    let target = lab.host(2).container("web").address("shop").expect("address");
    near.eventually("the task responds", 10, |c| c.tcp(&target, 80));
    let mut flow = near.spawn(&["peer", "flow", &target, "80"]);
    let mut lines =
        BufReader::new(flow.stdout.take().expect("stdout is piped")).lines().map_while(Result::ok);
    assert!(lines.next().is_some());
    // `exec` depends on the daemon, so the connection that must survive is started without it.
    let pid = near.pid().expect("pid");
    let peer = lab.peer();
    let mut own = lab
        .host(1)
        .command(&["nsenter", "-t", &pid.to_string(), "-n", &peer, "flow", &target, "80"])
        .stdout(std::process::Stdio::piped())
        .spawn()
        .expect("nsenter");
    let mut seen =
        BufReader::new(own.stdout.take().expect("stdout is piped")).lines().map_while(Result::ok);
    assert!(seen.next().is_some());

    for n in [2, 1, 2, 1] {
        let host = lab.host(n);
        let before = host.snapshot();
        let pids: Vec<u64> = host.containers("web").iter().map(|c| c.pid().expect("pid")).collect();
        host.kill9();
        assert_eq!(
            before.changes(&host.snapshot()),
            Vec::<String>::new(),
            "after the crash of n{n}"
        );
        // Pending DNS queries are answered after the restart.
        host.start();
        host.eventually("the containers are adopted", 10, |host| {
            let again: Result<Vec<u64>, String> =
                host.containers("web").iter().map(|c| c.pid()).collect();
            let again = again?;
            if again == pids { Ok(()) } else { Err(format!("{again:?}, previously {pids:?}")) }
        });
        stays("the kernel state does not change", Duration::from_secs(2), || {
            let changes = before.changes(&host.snapshot());
            if changes.is_empty() { Ok(()) } else { Err(format!("{changes:#?}")) }
        });
    }
    assert_eq!(own.try_wait().expect("child process"), None, "the connection was interrupted");
    assert!(seen.next().is_some(), "the connection ended");
    lab.nodes_ready(2);
    for c in [near, far] {
        c.eventually("names resolve", 5, |c| c.lookup("tasks.web"));
        c.tcp("web", 80).expect("the service responds");
    }
    // Restarted daemons receive changes of the cluster.
    lab.host(1).cli("service scale web=4").ok();
    far.eventually("the name has the new tasks", 5, |c| {
        let found = c.lookup("tasks.web")?;
        if found.len() == 4 { Ok(()) } else { Err(format!("{found:?}")) }
    });
    for child in [&mut flow, &mut own] {
        let _ = child.kill();
        let _ = child.wait();
    }
}

#[test]
fn dns_queries_wait_and_ended_tasks_are_detected_after_a_crash() {
    let lab = Lab::cluster_with_real_timers("down", 1, 1);
    lab.network("shop", "10.20.0.0/24");
    lab.serve("web", &["--network", "shop", "--replicas", "2"]);
    lab.clients("shop");
    let host = lab.host(2);
    let client = host.container("clients-shop");
    let (pid, web) = (client.pid().expect("pid"), host.container("web"));
    let victim = web.pid().expect("pid");
    client.lookup("web").expect("names resolve");
    host.kill9();
    let query = "busybox nslookup -type=a web 127.0.0.11";
    let asking = host
        .command(&["nsenter", "-t", &pid.to_string(), "-n", "sh", "-c", query])
        .stdout(std::process::Stdio::piped())
        .spawn()
        .expect("nsenter");
    host.sh(&format!("kill -9 {victim}")).ok();
    host.start();
    let answer = asking.wait_with_output().expect("nslookup returns");
    let text = String::from_utf8_lossy(&answer.stdout);
    assert!(answer.status.success() && text.contains("Name:"), "{text}");
    eventually("the ended task is replaced", Duration::from_secs(20), || {
        let list =
            lab.host(1).weft(&["service", "ls", "--format", "{{.Name}} {{.Replicas}}"]).text()?;
        let now = host.containers("web").first().map(|c| c.id().to_owned());
        let new = now.as_deref().is_some_and(|id| id != web.id());
        let elsewhere = lab.host(1).containers("web").len() == 2;
        if list.contains("web 2/2") && (new || elsewhere) { Ok(()) } else { Err(list) }
    });
}

#[test]
#[ignore = "soak: a further case"]
fn manual_changes_are_repaired_and_foreign_objects_remain() {
    let lab = Lab::cluster("repair", 1, 1);
    lab.network("shop", "10.20.0.0/24");
    lab.serve("web", &["--network", "shop", "--mode", "global"]);
    let host = lab.host(1);
    let client = host.container("web");
    let far = lab.host(2).container("web").address("shop").expect("address");
    client.pings(&far);
    // Foreign objects: a bridge, a route, a table and a rule.
    host.sh("ip link add br-theirs type bridge && ip route add 192.0.2.0/24 via 10.99.0.254 \
         && nft add table inet theirs && ip rule add from 198.51.100.0/24 lookup 77")
        .ok();
    // The bridge of the overlay, not that of the local network.
    let name = |kind: &str, prefix: &str| {
        let list = host.sh(&format!("ip -o link show type {kind}")).ok();
        let line = list
            .lines()
            .find(|line| line.contains(prefix))
            .expect("Weft has created the link")
            .to_owned();
        line.split(": ").nth(1).expect("a name").split('@').next().expect("a name").to_owned()
    };
    let (bridge, vxlan) = (name("bridge", ": wb"), name("vxlan", ": wx"));
    let mut last = host.snapshot();
    host.eventually("the kernel state is stable", 5, |host| {
        let now = host.snapshot();
        let changes = std::mem::replace(&mut last, now).changes(&last);
        if changes.is_empty() { Ok(()) } else { Err(format!("{changes:?}")) }
    });
    let before = host.snapshot();
    let changes_by_hand = [
        "nft delete table inet weft || nft flush ruleset".to_owned(),
        format!(
            "bridge fdb show dev {vxlan} | grep -m1 'dst 10.99.0.2' | while read -r mac rest; do bridge fdb del $mac dev {vxlan} dst 10.99.0.2; done"
        ),
        format!("ip neigh flush nud permanent dev {bridge}"),
        format!("ip addr flush dev {bridge}"),
        format!("ip link set {vxlan} nomaster"),
        format!("ip link del {vxlan}"),
        format!("ip link set {bridge} down"),
        format!("ip link del {bridge}"),
    ];
    let repairs = || -> u64 {
        let info = host.weft(&["info"]).ok();
        let line =
            info.lines().find_map(|line| line.trim().strip_prefix("Repairs: ").map(str::to_owned));
        line.expect("weft info shows the repairs").parse().expect("a number")
    };
    let mut counted = repairs();
    for change in &changes_by_hand {
        host.sh(change).ok();
        let start = std::time::Instant::now();
        eventually(&format!("repaired after `{change}`"), REPAIR, || {
            if client.ping(&far).is_ok() && equal_except_index(&before.changes(&host.snapshot())) {
                Ok(())
            } else {
                Err(format!("{:#?}", before.changes(&host.snapshot())))
            }
        });
        eprintln!("{change}: repaired in {:?}", start.elapsed());
        // The daemon must have repaired something, or the change had no effect.
        // It publishes the count at the end of the round.
        counted = eventually(&format!("a repair is counted after `{change}`"), REPAIR, || {
            let now = repairs();
            if now > counted { Ok(now) } else { Err(format!("still {now}")) }
        });
    }
    host.sh("ip link show br-theirs && ip route show 192.0.2.0/24 && ip rule")
        .prints(&["via 10.99.0.254", "lookup 77"]);
}

/// Returns whether all differences are properties that a new link always gets: its index, and the
/// MAC address of a VXLAN device, which is not used. Weft's own MAC addresses begin with 02:42.
fn equal_except_index(changes: &[String]) -> bool {
    let is_new = |word: &&str| {
        let number = word.strip_suffix(':').is_some_and(|n| n.chars().all(|c| c.is_ascii_digit()));
        let mac = word.len() == 17 && word.matches(':').count() == 5 && !word.starts_with("02:42");
        !number && !mac
    };
    let strip = |line: &str| line.split_whitespace().filter(is_new).collect::<Vec<_>>().join(" ");
    let side = |sign: &str| {
        let mut lines: Vec<String> = changes
            .iter()
            .filter_map(|line| {
                let (part, rest) = line.split_once(": ")?;
                rest.strip_prefix(sign).map(|rest| format!("{part}{}", strip(rest)))
            })
            .collect();
        lines.sort();
        lines
    };
    side("- ") == side("+ ")
}

#[test]
#[ignore = "soak: a further case"]
fn second_daemon_is_rejected_and_a_stop_changes_nothing() {
    let lab = Lab::cluster("second", 1, 0);
    let host = lab.host(1);
    lab.network("shop", "10.20.0.0/24");
    lab.serve("web", &["--network", "shop"]);
    let other = (host.state_dir().with_file_name("s2"), host.run_dir().with_file_name("r2"));
    let mut second = host.spawn_daemon(&other.0, &other.1, &[]);
    let status = eventually("the second daemon exits", Duration::from_secs(10), || {
        match second.try_wait() {
            Ok(Some(status)) => Ok(status),
            other => Err(format!("{other:?}")),
        }
    });
    assert!(!status.success());
    let log = std::fs::read_to_string(host.log()).expect("the log");
    assert!(log.contains("another weft daemon"), "the log does not contain the reason");
    host.weft(&["info"]).ok();
    let (before, web) = (host.snapshot(), host.container("web"));
    let pid = web.pid().expect("pid");
    host.stop();
    assert_eq!(before.changes(&host.snapshot()), Vec::<String>::new());
    host.sh(&format!("kill -0 {pid}")).ok();
    host.weft(&["info"]).refused(125, &["cannot reach the daemon"]);
    host.start();
    host.eventually("the container is adopted", 10, |host| {
        let again = host.containers("web");
        let again = again.first().ok_or("none")?.pid()?;
        if again == pid { Ok(()) } else { Err(format!("{again}, previously {pid}")) }
    });
    assert_eq!(before.changes(&host.snapshot()), Vec::<String>::new());
}

/// Interval between the tested moments. An attach takes about 300 ms.
const CRASH_INTERVAL: Duration = Duration::from_millis(70);
const CRASHES: u32 = 14;

#[test]
#[ignore = "soak: crashes the daemon many times"]
fn tasks_survive_a_crash_at_any_moment_of_their_start() {
    let lab = Lab::cluster_with_real_timers("attach-kill", 1, 1);
    lab.network("shop", "10.20.0.0/24");
    lab.serve("near", &["--network", "shop", "--constraint", "node.hostname==n1"]);
    let near = lab.host(1).container("near");
    let image = lab.image();
    let far = lab.host(2);
    for step in 0..CRASHES {
        let create = [
            "service",
            "create",
            "--detach",
            "--name",
            "far",
            "--stop-grace-period",
            "200ms",
            "--network",
            "shop",
            "--constraint",
            "node.hostname==n2",
            &image,
            "peer",
            "serve",
            "80",
        ];
        lab.host(1).weft(&create).ok();
        // The test needs a crash at this moment, so this is not a wait for a condition.
        std::thread::sleep(CRASH_INTERVAL * step);
        far.restart();
        near.eventually(
            &format!("the task works after a crash at {:?}", CRASH_INTERVAL * step),
            30,
            |near| {
                let task = match far.containers("far").as_slice() {
                    [only] => only.clone(),
                    other => return Err(format!("{} containers", other.len())),
                };
                let address = task.address("shop")?;
                near.tcp("far", 80)?;
                near.tcp(&address, 80)?;
                task.tcp("near", 80)?;
                let links = far.sh("ip -o link show type veth | grep -c ' wv'").text()?;
                if links == "1" { Ok(()) } else { Err(format!("{links} links")) }
            },
        );
        lab.host(1).cli("service rm far").ok();
        // The daemon is also killed while the task is removed.
        std::thread::sleep(CRASH_INTERVAL * step / 4);
        far.restart();
        far.eventually(
            &format!("the task is removed after a crash at {:?}", CRASH_INTERVAL * step / 4),
            30,
            |far| {
                let left = far.sh("ip -o link | grep -E ': w[bxv]' || true").ok();
                let containers = far.cli("ps -aq").text()?;
                let dirs =
                    far.sh(&format!("ls -A {}/containers", far.state_dir().display())).text()?;
                let cgroups = far.container_cgroups();
                if left.is_empty() && containers.is_empty() && dirs.is_empty() && cgroups.is_empty()
                {
                    Ok(())
                } else {
                    Err(format!("{left}{containers}{dirs}{cgroups:?}"))
                }
            },
        );
    }
}

#[test]
#[ignore = "soak: a further case"]
fn daemon_starts_again_when_it_has_lost_a_thread() {
    let lab = Lab::started("lost-thread", 1);
    let host = lab.host(1);
    host.weft(&["run", "-d", "--name", "c", &lab.image(), "sleep", "1000000"]).ok();
    let container = || host.cli("inspect -f {{.State.Pid}} c");
    let (before, pid) = (container().ok(), host.pid());
    let watches = format!("grep -q weft-kernel-wat /proc/{pid}/task/*/comm");
    // The thread that watches the kernel ends when it may not poll its three descriptors.
    host.sh(&format!(
        "limit=$(prlimit -p {pid} -n -o SOFT --raw --noheadings); prlimit -p {pid} --nofile=2:
         while {watches}; do ip link add x type bridge; ip link del x; done
         prlimit -p {pid} --nofile=$limit:"
    ))
    .ok();
    host.eventually("the thread runs again", 60, |host| host.sh(&watches).text());
    host.eventually("the container was adopted", 30, |_| container().is(&before));
}
