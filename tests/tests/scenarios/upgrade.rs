//! Rolling upgrade of a cluster from the previous release to this one.

use std::{fs, time::Duration};

use weft_model::schema::{PREVIOUS, release};
use weft_tests::{Lab, eventually, previous_binary};

use crate::publish::drain::Load;

const PATIENCE: Duration = Duration::from_secs(30);

/// Script that creates networks one after the other until the file `stop` exists in the directory.
/// It writes the names of the created networks to `made`, and errors to `refused`. An interrupted
/// attempt may have succeeded.
const WRITER: &str = "cd \"$1\"; i=0; rm -f stop made refused; while [ ! -e stop ]; do i=$((i+1)); \
    if said=$(\"$0\" network create -d overlay w$i 2>&1) || echo \"$said\" | grep -q 'already exists'; \
    then echo w$i >>made; else echo \"$said\" >>refused; fi; done";

#[test]
#[ignore = "soak: builds the previous release"]
fn rolling_upgrade_interrupts_nothing() {
    let old = previous_binary();
    let lab = Lab::new("upgrade", 4);
    for host in lab.hosts() {
        host.runs(&old);
        host.start();
    }
    lab.found(3, 1);
    lab.network("shop", "10.20.0.0/24");
    lab.serve("web", &["--network", "shop", "--replicas", "4"]);
    let clients = lab.clients("shop");
    let tasks = || -> Vec<String> {
        lab.hosts()
            .flat_map(|host| host.containers("web"))
            .map(|task| task.id().to_owned())
            .collect()
    };
    let before = tasks();
    let target = lab.host(4).container("web").address("shop").expect("address");
    let pid = clients[0].pid().expect("pid").to_string();
    let mut flow = lab
        .host(1)
        .command(&["nsenter", "-t", &pid, "-n", &lab.peer(), "flow", &target, "80"])
        .spawn()
        .expect("nsenter");

    let vip = format!("{}:80", clients[0].lookup("web").expect("the VIP").remove(0));
    let load =
        Load::start([0, 1, 2, 3].map(|n| (clients[n].pid().expect("pid") as u32, vip.clone())));

    let leader = lab.leader(1).expect("a leader");
    let mut order = vec![leader];
    order.extend((1..=4).filter(|n| *n != leader));
    let new = weft_tests::weft_binary();
    for n in &order {
        let (host, other) = (lab.host(*n), lab.host(if *n == 1 { 2 } else { 1 }));
        let program = other.weft_argv(&[]).remove(0);
        let directory = lab.dir().display().to_string();
        let mut writer = other.command(&["sh", "-c", WRITER, &program, &directory]);
        let mut writer = writer.spawn().expect("sh runs");
        host.stop();
        host.runs(&new);
        host.start();
        lab.nodes_ready(4);
        fs::write(lab.dir().join("stop"), "").expect("the file can be written");
        writer.wait().expect("child process");
        assert_eq!(fs::read_to_string(lab.dir().join("refused")).unwrap_or_default(), "");
        let written =
            fs::read_to_string(lab.dir().join("made")).expect("the script has created networks");
        let list = lab.host(1).cli("network ls --format {{.Name}}").ok();
        for name in written.lines() {
            assert!(list.lines().any(|line| line == name), "{name} was lost: {list}");
            lab.host(1).weft(&["network", "rm", name]).ok();
        }
        crate::helpers::leaves_no_process_of(host, &old);
        load.assert_no_failure(&format!("upgrade of n{n}"));
        assert_eq!(tasks(), before, "after the upgrade of n{n}");
        assert_eq!(
            flow.try_wait().expect("child process"),
            None,
            "the connection was interrupted by the upgrade of n{n}"
        );
        for client in &clients {
            client.eventually("the service responds", 10, |client| client.tcp("web", 80));
        }
        // Managers of both releases have applied the same log, and must have the same result.
        eventually("the managers show the same objects", PATIENCE, || {
            let shown = |n| {
                let inspect = |line| lab.host(n).cli(line).text();
                Ok::<_, String>(inspect("service inspect web")? + &inspect("network inspect shop")?)
            };
            let all = [shown(1)?, shown(2)?, shown(3)?];
            all.iter().all(|one| *one == all[0]).then_some(()).ok_or(all.join("\n"))
        });
    }
    drop(load);
    let _ = flow.kill();
    let _ = flow.wait();
    lab.serve("new", &[]);
    let joiner = &lab.more_hosts(5, 1)[0];
    joiner.runs(&old);
    joiner.start();
    let (token, manager) = (lab.token("worker"), format!("{}:2377", lab.host(1).ip()));
    let joined = joiner.weft(&["cluster", "join", "--token", &token, &manager]);
    joined.refused(1, &[&format!("runs Weft {}", release(PREVIOUS)), "install"]);
    eventually("the service is listed", PATIENCE, || lab.host(1).cli("service ps web").text());

    let (worker, cause) = (lab.host(4), format!("it runs Weft {}", release(PREVIOUS)));
    worker.stop();
    worker.runs(&old);
    worker.start();
    for command in ["top", "doctor"] {
        eventually("the leader says why it refuses the worker", PATIENCE, || {
            let said = lab.host(lab.leader(1)?).cli(command);
            said.stdout.contains(&cause).then_some(()).ok_or(said.to_string())
        });
    }
}
