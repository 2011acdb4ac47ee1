//! Services and their tasks: creation, scaling, updates, placement, restarts, and their output.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use weft_tests::{Host, Lab, eventually};

use crate::publish::words;

/// Returns name, node and state of each task that should run.
fn tasks(host: &Host, service: &str) -> Result<Vec<(String, String, String)>, String> {
    let format = "{{.Name}}|{{.Node}}|{{.CurrentState}}|{{.DesiredState}}";
    let list = host.weft(&["service", "ps", service, "--format", format]).text()?;
    let rows = list.lines().map(|line| line.split('|').map(str::to_owned).collect::<Vec<_>>());
    Ok(rows
        .filter(|row| row[3].eq_ignore_ascii_case("running"))
        .map(|row| (row[0].clone(), row[1].clone(), row[2].to_lowercase()))
        .collect())
}

fn running_tasks(
    host: &Host,
    service: &str,
    count: usize,
) -> Result<Vec<(String, String, String)>, String> {
    let found = tasks(host, service)?;
    let running = found.iter().filter(|task| task.2.starts_with("running")).count();
    if running == count && found.len() == count { Ok(found) } else { Err(format!("{found:?}")) }
}

fn per_node(tasks: &[(String, String, String)]) -> BTreeMap<String, usize> {
    let mut found = BTreeMap::new();
    for task in tasks {
        *found.entry(task.1.clone()).or_default() += 1;
    }
    found
}

#[test]
#[ignore = "soak: takes over half a minute"]
fn services_are_scaled_updated_and_placed() {
    let lab = Lab::cluster("services", 1, 2);
    let host = lab.host(1);
    lab.network("shop", "10.20.0.0/24");
    let created = host.weft(&[
        "service",
        "create",
        "--name",
        "web",
        "--replicas",
        "3",
        "--network",
        "shop",
        "--stop-grace-period",
        "500ms",
        &lab.image(),
        "sleep",
        "1000000",
    ]);
    // Results are on stdout, and progress on stderr, as plain lines without a terminal.
    let id = created.ok();
    let id = id.lines().next().expect("the output has an ID").to_owned();
    assert!(id.len() >= 12 && id.chars().all(|c| c.is_ascii_hexdigit()), "{created}");
    let said = format!("{}{}", created.stdout, created.stderr);
    assert!(said.contains("overall progress: 3 out of 3 tasks"), "{created}");
    assert!(said.contains("verify: Service converged") && !said.contains('\u{1b}'), "{created}");

    host.cli("service scale web=6").ok();
    let found = running_tasks(host, "web", 6).expect("service scale waits until all tasks run");
    let spread = per_node(&found);
    assert!(spread.len() == 3 && spread.values().all(|count| *count == 2), "{spread:?}");
    host.cli("service scale web=3").ok();
    eventually("three tasks are removed", Duration::from_secs(20), || {
        running_tasks(host, "web", 3)
    });

    // A rolling update changes the environment of every task and keeps the slots.
    host.cli("service update --env-add COLOUR=red --label-add a=b web").ok();
    let found = running_tasks(host, "web", 3).expect("service update waits until all tasks run");
    let slots: BTreeSet<&str> = found.iter().map(|task| task.0.as_str()).collect();
    assert_eq!(slots, BTreeSet::from(["web.1", "web.2", "web.3"]));
    for task in lab.hosts().flat_map(|host| host.containers("web")) {
        assert_eq!(task.sh("echo $COLOUR").ok(), "red");
    }
    let shown = &host.cli("service inspect web").json()[0];
    assert_eq!(shown["Spec"]["Labels"]["a"], "b");
    assert_eq!(shown["ID"], id.as_str());

    // Constraints select nodes by label. A task without a matching node shows the reason.
    host.cli("node update --label-add zone=east n2").ok();
    lab.service(
        "east",
        &["--network", "shop", "--replicas", "2", "--constraint", "node.labels.zone==east"],
        &["sleep", "1000000"],
    );
    let east = running_tasks(host, "east", 2).expect("all tasks run");
    assert!(east.iter().all(|task| task.1 == "n2"), "{east:?}");
    let image = lab.image();
    let west = [
        "service",
        "create",
        "--name",
        "west",
        "--detach",
        "--network",
        "shop",
        "--constraint",
        "node.labels.zone==west",
        &image,
        "sleep",
        "1000000",
    ];
    host.weft(&west).ok();
    eventually("the pending task shows the reason", Duration::from_secs(10), || {
        let list = host.weft(&[
            "service",
            "ps",
            "west",
            "--no-trunc",
            "--format",
            "{{.CurrentState}} {{.Error}}",
        ]);
        let text = list.text()?;
        if text.contains("3 nodes") || text.contains("constraint") { Ok(()) } else { Err(text) }
    });
    host.cli("node update --label-add zone=west n3").ok();
    let west = eventually("the task runs after a node matches", Duration::from_secs(15), || {
        running_tasks(host, "west", 1)
    });
    assert_eq!(west[0].1, "n3");

    // A global service has one task on each available node.
    lab.service("all", &["--mode", "global", "--network", "shop"], &["sleep", "1000000"]);
    let all = running_tasks(host, "all", 3).expect("a task runs on each node");
    assert_eq!(per_node(&all).len(), 3);
    host.cli("node update --availability drain n3").ok();
    eventually("the drained node has no tasks", Duration::from_secs(30), || {
        lab.host(3).cli("ps -q").is("")
    });
    let web =
        eventually("the tasks of the drained node run elsewhere", Duration::from_secs(20), || {
            running_tasks(host, "web", 3)
        });
    assert!(web.iter().all(|task| task.1 != "n3"), "{web:?}");
    host.cli("node update --availability active n3").ok();
    eventually("the global service has a task on the node again", Duration::from_secs(20), || {
        running_tasks(host, "all", 3)
    });
    let ls = host.weft(&["node", "ls", "--format", "{{.Hostname}} {{.Availability}}"]).ok();
    assert!(ls.to_lowercase().contains("n3 active"), "{ls}");

    host.cli("node ps n2 --format {{.Name}}").prints(&["east.1", "east.2"]);
    host.cli("service rm web east west all").ok();
    eventually("all containers are removed", Duration::from_secs(20), || {
        let left: String = lab
            .hosts()
            .map(|host| host.cli("ps -aq").text())
            .collect::<Result<Vec<_>, _>>()?
            .concat();
        if left.is_empty() { Ok(()) } else { Err(left) }
    });
    assert_eq!(host.cli("service ls -q").ok(), "");
}

#[test]
#[ignore = "soak: a further case"]
fn ended_tasks_are_replaced_with_backoff_and_a_limited_history() {
    let lab = Lab::cluster("restart-policy", 1, 0);
    let host = lab.host(1);
    lab.network("shop", "10.20.0.0/24");
    lab.serve("web", &["--network", "shop", "--restart-delay", "1s"]);
    let first = host.container("web");
    let address = first.address("shop").expect("address");
    host.weft(&["kill", first.id()]).ok();
    let start = Instant::now();
    let second = eventually("the task is replaced", Duration::from_secs(15), || {
        match host.containers("web").as_slice() {
            [other] if other.id() != first.id() => Ok(other.clone()),
            other => Err(format!("{} containers", other.len())),
        }
    });
    assert!(start.elapsed() >= Duration::from_millis(900), "the task was replaced without a delay");
    // Released addresses are not reused immediately.
    assert_ne!(
        second.address("shop").expect("address"),
        address,
        "the released address was reused"
    );
    let list = host.weft(&[
        "service",
        "ps",
        "web",
        "--no-trunc",
        "--format",
        "{{.CurrentState}} {{.Error}}",
    ]);
    assert!(list.ok().contains("137"), "the history lacks the exit code: {list}");

    // A failing task is restarted with increasing delays, and only the last five are kept.
    let image = lab.image();
    let create = [
        "service",
        "create",
        "--name",
        "bad",
        "--network",
        "shop",
        "--detach",
        "--restart-delay",
        "100ms",
        &image,
        "sh",
        "-c",
        "exit 7",
    ];
    host.weft(&create).ok();
    let count =
        || -> Result<usize, String> { Ok(host.cli("service ps bad -q").text()?.lines().count()) };
    eventually("the history has five tasks", Duration::from_secs(40), || match count()? {
        5.. => Ok(()),
        few => Err(format!("{few} tasks")),
    });
    // The limit applies to all tasks of a slot, as in Docker. A sixth may exist until the reaper
    // has run.
    weft_tests::stays("the history has no more than five tasks", Duration::from_secs(3), || {
        match count()? {
            ..=6 => Ok(()),
            many => Err(format!("{many} tasks")),
        }
    });
    let never = [
        "service",
        "create",
        "--name",
        "once",
        "--network",
        "shop",
        "--restart-condition",
        "none",
        &image,
        "sh",
        "-c",
        "exit 7",
    ];
    let said = host.weft(&never);
    said.refused(1, &["7"]);
    let cannot = "service create --name no --network shop rootfs:/does/not/exist true";
    host.cli(cannot).refused(1, &["/does/not/exist"]);
}

#[test]
fn service_logs_and_tasks_without_a_network_work() {
    let lab = Lab::cluster("service-logs", 1, 1);
    let host = lab.host(1);
    lab.service(
        "talk",
        &["--replicas", "2", "--network", "none"],
        &["sh", "-c", "echo hello from $(hostname); sleep 1000000"],
    );
    eventually("the logs have the output of both tasks", Duration::from_secs(10), || {
        let logs = host.cli("service logs talk").text()?;
        let heard = logs.matches("hello from").count();
        if heard == 2 && logs.contains("talk.1") && logs.contains("talk.2") {
            Ok(())
        } else {
            Err(logs)
        }
    });
    // Without a network, the task only has a loopback interface.
    let task = lab.hosts().flat_map(|host| host.containers("talk")).next().expect("a task");
    assert_eq!(task.sh("ls /sys/class/net").ok(), "lo");
}

#[test]
fn tasks_have_the_requested_user_and_capabilities() {
    let lab = Lab::cluster("service-rights", 1, 0);
    let flags = words(
        "--user 1000 --cap-drop ALL --read-only --init --stop-signal KILL \
         --sysctl net.ipv4.ip_default_ttl=42 --mount type=tmpfs,target=/scratch",
    );
    lab.service("safe", &flags, &["sleep", "1000000"]);
    let task = lab.host(1).container("safe");
    let status = task.sh("cat /proc/1/status").ok();
    let line = |name: &str| {
        let found = status.lines().find_map(|line| line.strip_prefix(name));
        found.map(|value| value.split_whitespace().next().unwrap_or_default().to_owned())
    };
    assert_eq!(line("Uid:").as_deref(), Some("1000"), "{status}");
    assert_eq!(line("CapBnd:").as_deref(), Some("0000000000000000"), "{status}");
    assert_ne!(line("Name:").as_deref(), Some("sleep"), "the first process is not an init");
    assert_eq!(task.sh("cat /proc/sys/net/ipv4/ip_default_ttl").ok(), "42");
    task.sh("touch /scratch/x").ok();
    assert_ne!(task.sh("touch /x").code, 0);
}

#[test]
#[ignore = "soak: a further case"]
fn name_in_a_filter_does_not_select_an_id_that_starts_with_it() {
    let lab = Lab::cluster("filter-prefix", 1, 0);
    let host = lab.host(1);
    lab.serve("web", &[]);
    let start = &host.cli("service inspect --format {{.ID}} web").ok()[..2];
    assert_eq!(host.containers(start).len(), 1);
    lab.serve(start, &["--replicas", "0"]);
    assert_eq!(host.containers(start).len(), 0);
    host.weft(&["service", "scale", &format!("{start}=2")]).ok();
    assert_eq!(host.containers(start).len(), 2);

    let start = &host.cli("network create back").ok()[..2];
    lab.run("member", &["--network", "back"], &["sleep", "1000"]);
    let members = || host.cli(&format!("ps -q -f name=member -f network={start}")).ok();
    assert_ne!(members(), "");
    host.weft(&["network", "create", start]).ok();
    assert_eq!(members(), "");

    let start = &host.cli("commit member first").ok()["sha256:".len()..][..8];
    host.cli("create first true").ok();
    let made_of = |image| host.cli(&format!("ps -aq -f ancestor={image}")).ok();
    assert_ne!(made_of(start), "");
    host.weft(&["commit", "-m", "another", "member", start]).ok();
    assert_eq!([start, "sha"].map(made_of), ["", ""]);
    assert_ne!(made_of("first"), "");
    host.weft(&["tag", start, "first"]).ok();
    assert_eq!(made_of("first"), "", "the tag has moved");
}
