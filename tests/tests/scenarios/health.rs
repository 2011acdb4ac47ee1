//! Health checks of services: states of tasks, names, and replacement.

use std::time::Duration;

use weft_tests::{Container, Host, Lab, eventually};

use super::secrets::shell;

const PATIENCE: Duration = Duration::from_secs(30);
/// Health check that fails until the container has the file /tmp/well. Failures do not count for a
/// long time.
const CHECK: &[&str] = &[
    "--health-cmd",
    "echo not well yet; test -e /tmp/well",
    "--health-interval",
    "200ms",
    "--health-retries",
    "3",
    "--health-start-period",
    "1h",
];

/// Returns name, state and error of all tasks, with the newest of each slot first.
fn tasks(host: &Host, service: &str) -> Result<Vec<[String; 3]>, String> {
    let format = "{{.Name}}|{{.CurrentState}}|{{.Error}}";
    let list = host.weft(&["service", "ps", service, "--no-trunc", "--format", format]).text()?;
    let row = |line: &str| {
        let mut parts = line.splitn(3, '|').map(str::to_owned);
        [(); 3].map(|()| parts.next().unwrap_or_default())
    };
    Ok(list.lines().map(row).collect())
}

fn wait_for_states(host: &Host, service: &str, wanted: &[(&str, &str)]) {
    eventually(&format!("{service} is {wanted:?}"), PATIENCE, || {
        let found = tasks(host, service)?;
        let is = |(name, state): &(&str, &str)| {
            found.iter().any(|task| task[0] == *name && task[1].starts_with(state))
        };
        if wanted.iter().all(is) { Ok(()) } else { Err(format!("{found:?}")) }
    });
}

fn make_healthy(lab: &Lab, service: &str) {
    for task in lab.hosts().flat_map(|host| host.containers(service)) {
        task.sh("touch /tmp/well").ok();
    }
}

fn resolves_to(client: &Container<'_>, name: &str, wanted: &[&String]) {
    client.eventually(&format!("{name} is {wanted:?}"), PATIENCE.as_secs(), |client| {
        let found = client.lookup(name)?;
        let mut wanted = wanted.to_vec();
        wanted.sort();
        if found.iter().eq(wanted) { Ok(()) } else { Err(format!("{found:?}")) }
    });
}

#[test]
fn only_healthy_tasks_receive_requests_and_unhealthy_ones_are_replaced() {
    let lab = Lab::cluster_with_real_timers("health", 1, 1);
    let host = lab.host(1);
    lab.network("shop", "10.20.0.0/24");
    let clients = lab.clients("shop");
    let image = lab.image();
    // The server ignores SIGTERM, so that an unhealthy task still responds until the test kills it.
    let mut create = vec!["service", "create", "-d", "--name", "web", "--replicas", "2"];
    create.extend(["--network", "shop", "--restart-delay", "100ms", "--stop-grace-period", "2m"]);
    create.extend(CHECK);
    create.extend([image.as_str(), "peer", "serve", "80"]);
    host.weft(&create).ok();

    // The containers run, but the tasks are not in the state `running`.
    let two = || -> Result<Vec<Container<'_>>, String> {
        let mut found = Vec::new();
        for host in lab.hosts() {
            for task in host.containers("web") {
                let template = "{{.State.Status}} {{.State.Health.Status}}";
                let shown = host.weft(&["inspect", "--format", template, task.id()]).text()?;
                if shown != "running starting" {
                    return Err(shown);
                }
                found.push(task);
            }
        }
        if found.len() == 2 { Ok(found) } else { Err(format!("{} containers", found.len())) }
    };
    let both = eventually("both containers run", PATIENCE, two);
    wait_for_states(host, "web", &[("web.1", "Starting"), ("web.2", "Starting")]);
    for client in &clients {
        client.lookup("tasks.web").expect_err("no task is healthy");
    }
    make_healthy(&lab, "web");
    wait_for_states(host, "web", &[("web.1", "Running"), ("web.2", "Running")]);
    let addresses: Vec<String> =
        both.iter().map(|task| task.address("shop").expect("an address")).collect();
    resolves_to(&clients[0], "tasks.web", &addresses.iter().collect::<Vec<_>>());
    let listed = lab.hosts().map(|host| host.weft(&["ps"]).ok()).collect::<String>();
    assert_eq!(listed.matches("(healthy)").count(), 2, "{listed}");

    // A restarted daemon keeps the health state.
    lab.host(2).kill9();
    lab.host(2).start();
    lab.nodes_ready(2);
    wait_for_states(host, "web", &[("web.1", "Running"), ("web.2", "Running")]);

    // The address of an unhealthy task is removed from the name while its container runs. Then the
    // task is replaced.
    both[0].sh("rm /tmp/well").ok();
    for client in &clients {
        resolves_to(client, "tasks.web", &[&addresses[1]]);
    }
    assert_eq!(both[0].sh("echo still here").ok(), "still here");
    for client in &clients {
        client.eventually("the virtual address only reaches the healthy task", 10, |client| {
            let said: Result<Vec<String>, String> = (0..8).map(|_| client.tcp("web", 80)).collect();
            let other = both[1].sh("hostname").ok();
            let said = said?;
            if said.iter().all(|line| line.contains(&other)) {
                Ok(())
            } else {
                Err(said.join("; "))
            }
        });
    }
    host.sh(&format!("kill -KILL {}", both[0].pid().expect("the container runs"))).ok();
    let why = "task: unhealthy container (exit code 1): not well yet";
    eventually("the reason of the failure is shown", PATIENCE, || {
        let found = tasks(host, "web")?;
        let told = found.iter().any(|task| task[1].starts_with("Failed") && task[2].contains(why));
        if told { Ok(()) } else { Err(format!("{found:?}")) }
    });
    eventually("the unhealthy task is replaced", PATIENCE, || {
        let found = tasks(host, "web")?;
        let containers = lab.hosts().flat_map(|host| host.containers("web")).count();
        match found.iter().filter(|task| task[1].starts_with("Starting")).count() {
            1 if containers == 2 => Ok(()),
            _ => Err(format!("{found:?}")),
        }
    });
    make_healthy(&lab, "web");
    wait_for_states(host, "web", &[("web.1", "Running"), ("web.2", "Running")]);
    eventually("the name has two addresses again", PATIENCE, || {
        let found = clients[0].lookup("tasks.web")?;
        if found.len() == 2 { Ok(()) } else { Err(format!("{found:?}")) }
    });
}

#[test]
#[ignore = "soak: a further case"]
fn health_checks_are_shown_updated_and_removed() {
    let lab = Lab::cluster("health-update", 1, 0);
    let host = lab.host(1);
    let image = lab.image();
    let sleep = ["sleep", "1000000"];
    let quick = ["--health-cmd", "true", "--health-interval", "100ms"];
    // This waits until the health check succeeds.
    lab.service("web", &quick, &sleep);
    wait_for_states(host, "web", &[("web.1", "Running")]);
    let pretty = host.cli("service inspect --pretty web").ok();
    for part in ["Healthcheck:", "CMD-SHELL true", "100ms"] {
        assert!(pretty.contains(part), "{part}: {pretty}");
    }
    let check = |path: &str| {
        let shown = &host.cli("service inspect web").json()[0];
        shown["Spec"]["TaskTemplate"]["ContainerSpec"]["Healthcheck"][path].clone()
    };
    assert_eq!(check("Interval"), 100_000_000);
    let update = |flags: &[&str]| {
        let mut args = vec!["service", "update"];
        args.extend(flags);
        args.push("web");
        host.weft(&args)
    };
    update(&["--health-interval", "150ms"]).ok();
    assert_eq!((check("Interval"), check("Test")[1].clone()), (150_000_000.into(), "true".into()));

    // An empty command and `--no-healthcheck` disable the health check.
    update(&["--health-cmd", ""]).ok();
    assert_eq!(check("Test"), serde_json::Value::Null);
    update(&["--no-healthcheck"]).ok();
    assert_eq!(check("Test")[0], "NONE");

    // An update reports a health check that never succeeds.
    let bad = ["--health-cmd", "echo no good; false", "--health-interval", "100ms"];
    let bad = [&bad[..], &["--health-retries", "1", "--restart-delay", "100ms"]].concat();
    let said = update(&bad);
    assert_eq!(said.code, 1, "{said}");
    assert!(said.stderr.contains("unhealthy container (exit code 1): no good"), "{said}");

    let bad_input: &[(&[&str], &str)] = &[
        (&["--health-interval", "1s"], "requires --health-cmd"),
        (
            &["--no-healthcheck", "--health-retries", "1"],
            "cannot be combined with --no-healthcheck",
        ),
        (&["--health-cmd", ""], "--health-cmd"),
        (&["--health-cmd", "true", "--health-interval", "1us"], "--health-interval"),
        (&["--health-cmd", "true", "--health-timeout", "25h"], "--health-timeout"),
        (&["--health-cmd", "true", "--health-retries", "-1"], "--health-retries"),
        (&["--health-cmd", "true", "--health-start-period", "5"], "missing unit"),
    ];
    for (flags, why) in bad_input {
        let mut args = vec!["service", "create", "-d", "--name", "bad"];
        args.extend(*flags);
        args.push(&image);
        args.extend(sleep);
        let said = host.weft(&args);
        assert!(said.code != 0 && said.stderr.contains(why), "{flags:?}: {said}");
    }
    let listed = host.cli("service ls --format {{.Name}}").ok();
    assert_eq!(listed, "web", "a rejected service was created");
}

#[test]
fn unhealthy_task_keeps_its_checks_and_its_successor_waits_as_ready() {
    let lab = Lab::cluster("health-ended", 1, 0);
    let host = lab.host(1);
    let flags = "--health-cmd false --health-interval 100ms --restart-delay 1h --init";
    host.cli(&format!("service create -d --name web {flags} {} sleep 1000", lab.image())).ok();
    eventually("the successor waits", PATIENCE, || {
        host.cli("service ps --format {{.DesiredState}} web").is("Ready\nShutdown")
    });
    let state = eventually("the container has ended", PATIENCE, || {
        let state = host.weft(&["inspect", &host.cli("ps -aq").ok()]).json()[0]["State"].take();
        if state["Running"] == false { Ok(state) } else { Err(state.to_string()) }
    });
    assert_eq!(state["Health"]["Status"], "unhealthy");
    assert_eq!(state["Health"]["Log"][0]["ExitCode"], 1);
}

#[test]
fn readiness_check_takes_the_traffic_and_gives_it_back() {
    let lab = Lab::cluster("readiness", 1, 0);
    let host = lab.host(1);
    lab.network("shop", "10.20.0.0/24");
    let clients = lab.clients("shop");
    let client = &clients[0];
    let image = lab.image();
    let mut create = vec!["service", "create", "--name", "web", "--network", "shop", "--readiness"];
    create.extend(["--health-cmd", "echo no quorum; test ! -e /ill", "--health-interval", "200ms"]);
    create.extend([image.as_str(), "peer", "serve", "80"]);
    host.weft(&create).ok();
    let task = host.containers("web").remove(0);
    let address = task.address("shop").expect("an address");
    let is_served = |wanted: bool| {
        client.eventually("the virtual address follows the check", PATIENCE.as_secs(), |client| {
            let answer = client.tcp("web", 80);
            if answer.is_ok() == wanted { Ok(()) } else { Err(format!("{answer:?}")) }
        });
    };
    is_served(true);

    task.sh("touch /ill").ok();
    is_served(false);
    resolves_to(client, "1.web", &[&address]);
    let top = host.cli("top");
    assert!(top.stdout.contains("web.1 is not ready (exit code 1): no quorum"), "{top}");
    host.kill9();
    host.start();
    lab.nodes_ready(1);
    wait_for_states(host, "web", &[("web.1", "Starting")]);

    task.sh("rm /ill").ok();
    is_served(true);
    assert_eq!(tasks(host, "web").expect("a list").len(), 1);

    host.cli("service update --readiness=false web").ok();
    task.sh("touch /ill").ok();
    eventually("the task is replaced", PATIENCE, || {
        let found = tasks(host, "web")?;
        let has_failed = found.iter().any(|task| task[2].contains("unhealthy container"));
        if has_failed { Ok(()) } else { Err(format!("{found:?}")) }
    });
}

/// The probes follow each other so closely that the end of a container meets each of their steps.
#[test]
#[ignore = "soak: a further case"]
fn job_does_not_fail_for_the_probe_that_meets_its_end() {
    let lab = Lab::cluster("last-probe", 1, 0);
    let create = "weft service create -d --name job --mode replicated-job --replicas 30 \
                  --max-concurrent 3 --restart-condition none \
                  --health-cmd true --health-interval 1ms --health-retries 1 $IMAGE sleep 0.2";
    shell(&lab, 1, create).ok();
    let is_complete = |[_, state, _]: &[String; 3]| state.starts_with("Complete");
    let ended = eventually("the job ends", PATIENCE * 4, || {
        let found = tasks(lab.host(1), "job")?;
        let is_done = found.len() == 30 && found.iter().all(is_complete);
        let has_failed = found.iter().any(|[_, state, _]| state.starts_with("Failed"));
        if is_done || has_failed { Ok(found) } else { Err(format!("{found:?}")) }
    });
    assert!(ended.iter().all(is_complete), "{ended:#?}");
}
