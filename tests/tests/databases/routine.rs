//! Steps of routine work. While a server is down, the work must stop no member, say so, and go on by
//! itself when the server is back.

use std::{fs, thread};

use weft_tests::{Output, eventually, weft_binary};

use crate::{
    cluster::{Cluster, PATIENCE, WRITER_HOST},
    faults,
    tasks::Task,
};

const WAITS: &str = "is not stopped while";

pub fn update(cluster: &mut Cluster) {
    let before = cluster.tasks();
    cluster.release += 1;
    cluster.with_quorum(|| deploy(cluster, "")).ok();
    assert!(cluster.kept(&before).is_empty(), "the update has left tasks out");
}

pub fn update_while_down(cluster: &mut Cluster) {
    let survivors = lose_standby(cluster);
    cluster.release += 1;
    deploy(cluster, "").refused(1, &[WAITS]);
    check_serving(cluster, &survivors);
    faults::switch_on(cluster);
    for service in cluster.database.services {
        cluster.with_quorum(|| await_update(cluster, service, "completed"));
    }
    assert!(cluster.kept(&survivors).is_empty(), "the update has left tasks out");
}

pub fn bad_update(cluster: &mut Cluster) {
    let before = cluster.tasks();
    cluster.with_quorum(|| deploy_bad_release(cluster)).refused(1, &["roll"]);
    check_rollback(cluster, &before);
}

pub fn bad_update_while_down(cluster: &mut Cluster) {
    let survivors = lose_standby(cluster);
    deploy_bad_release(cluster).refused(1, &[WAITS]);
    check_serving(cluster, &survivors);
    faults::switch_on(cluster);
    check_rollback(cluster, &survivors);
}

pub fn drain(cluster: &mut Cluster) {
    let server = cluster.primary().host;
    let others = cluster.tasks_where(|task| task.host != server);
    cluster.with_quorum(|| cluster.sh(&format!("weft node drain n{server}"))).ok();
    end_drain(cluster, server, &others);
}

pub fn drain_while_down(cluster: &mut Cluster) {
    let mut survivors = lose_standby(cluster);
    let server = cluster.primary().host;
    let drain = format!("weft node drain n{server} >drain.log 2>&1 || ! cat drain.log");
    cluster.write("drain.log", "");
    thread::scope(|scope| {
        let command = scope.spawn(|| cluster.sh(&drain));
        eventually("the drain says why it waits", PATIENCE, || {
            cluster.sh("cat drain.log").has(WAITS)
        });
        check_serving(cluster, &survivors);
        faults::boot(cluster);
        command.join().expect("the command runs").ok();
    });
    faults::reconnect(cluster);
    survivors.retain(|task| task.host != server);
    end_drain(cluster, server, &survivors);
}

pub fn scale(cluster: &mut Cluster) {
    let before = cluster.tasks();
    let fourth = add_member(cluster);
    remove_member(cluster).ok();
    cluster.check_kept(&before);
    remove_volume(cluster, &fourth);
}

pub fn scale_while_down(cluster: &mut Cluster) {
    let survivors = lose_standby(cluster);
    let fourth = add_member(cluster);
    let with_fourth = cluster.tasks();
    remove_member(cluster).refused(1, &[WAITS]);
    check_serving(cluster, &with_fourth);
    faults::switch_on(cluster);
    cluster.settle();
    cluster.check_kept(&survivors);
    remove_volume(cluster, &fourth);
}

/// Restarts the daemons in turn, on another copy of the program. Clients keep their connections.
pub fn upgrade(cluster: &mut Cluster) {
    let before = cluster.tasks();
    let errors = || cluster.writer.errors(cluster.lab.host(WRITER_HOST));
    let earlier = errors();
    let dir = tempfile::tempdir_in(cluster.lab.dir()).expect("the lab's directory can be written");
    let program = dir.keep().join("weft");
    fs::copy(weft_binary(), &program).expect("the program can be copied");
    for host in cluster.present().chain([cluster.lab.host(WRITER_HOST)]) {
        host.stop();
        host.runs(&program);
        host.start();
        eventually("the node is back", PATIENCE, || {
            let list = ["node", "ls", "--format", "{{.Hostname}} {{.Status}}"];
            cluster.manager().weft(&list).has(&format!("{} Ready", host.name()))
        });
        check_serving(cluster, &before);
        assert_eq!(errors(), earlier, "the writer's errors after {} restarted", host.name());
    }
}

pub fn upgrade_while_down(cluster: &mut Cluster) {
    let survivors = lose_standby(cluster);
    upgrade(cluster);
    faults::switch_on(cluster);
    cluster.settle();
    cluster.check_kept(&survivors);
}

/// Switches off a server that lacks the primary, and returns the tasks of the others.
fn lose_standby(cluster: &mut Cluster) -> Vec<Task> {
    let primary = cluster.primary();
    let server = cluster.tasks_where(|task| task.host != primary.host)[0].host;
    let survivors = cluster.tasks_where(|task| task.host != server);
    faults::switch_off(cluster, server);
    cluster.check_kept(&survivors);
    survivors
}

#[track_caller]
fn check_serving(cluster: &Cluster, tasks: &[Task]) {
    cluster.await_writes();
    cluster.check_kept(tasks);
}

/// Deploys the guide's file, with the number of the release as a variable of each service.
fn deploy(cluster: &Cluster, more: &str) -> Output {
    let mut files = "-c stack.yml".to_owned();
    if cluster.release > 0 {
        let mut text = "services:\n".to_owned();
        for service in cluster.database.services {
            text += &format!("  {service}: {{environment: [RELEASE={}]}}\n", cluster.release);
        }
        cluster.write("release.yml", &text);
        files += " -c release.yml";
    }
    cluster.sh(&format!("weft stack deploy {files} {more} db"))
}

fn deploy_bad_release(cluster: &Cluster) -> Output {
    let store = cluster.database.store;
    cluster
        .write("bad.yml", &format!("services: {{{store}: {{command: sh -c 'sleep 2; exit 1'}}}}"));
    deploy(cluster, "-c bad.yml")
}

/// Checks that a bad release is taken back, and has cost at most one task, not the primary.
fn check_rollback(cluster: &Cluster, before: &[Task]) {
    cluster.with_quorum(|| await_update(cluster, cluster.database.store, "rollback_completed"));
    cluster.settle();
    let kept = cluster.kept(before);
    assert!(kept.len() + 1 >= before.len(), "of {before:?}, only {kept:?} are left");
    cluster.check_kept(&Vec::from_iter(before.iter().filter(|task| task.is_primary).cloned()));
}

fn await_update(cluster: &Cluster, service: &str, state: &str) {
    let inspect = format!("service inspect -f {{{{.UpdateStatus.State}}}} db_{service}");
    eventually(&format!("the update of {service} is {state}"), PATIENCE * 2, || {
        cluster.manager().cli(&inspect).is(state)
    });
}

fn end_drain(cluster: &Cluster, server: usize, others: &[Task]) {
    assert!(cluster.tasks_where(|task| task.host == server).is_empty(), "the node has tasks");
    check_serving(cluster, others);
    cluster.with_quorum(|| cluster.follow("Routine work", &format!("NODE=n{server}")));
}

/// Adds a fourth member, which must get all records.
fn add_member(cluster: &Cluster) -> Task {
    let store = cluster.database.store;
    cluster.sh(&format!("weft service scale --detach db_{store}=4")).ok();
    let fourth = eventually("the fourth member serves", PATIENCE, || {
        cluster.tasks_where(|task| task.slot == 4).pop().ok_or_else(|| "no task".to_owned())
    });
    cluster.check_records_of(&format!("4.{store}"));
    fourth
}

fn remove_member(cluster: &Cluster) -> Output {
    cluster.sh(&format!("weft service scale db_{}=3", cluster.database.store))
}

/// Removes the volume of a former member, so that a later step adds an empty one on any server.
fn remove_volume(cluster: &Cluster, task: &Task) {
    let remove = format!("volume rm db_{}-{}", task.service, task.slot);
    eventually("the volume is free", PATIENCE, || cluster.lab.host(task.host).cli(&remove).text());
}
