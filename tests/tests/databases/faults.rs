//! Steps in which something fails, and the guide's remedies for lasting losses.

use weft_tests::{Host, eventually};

use crate::cluster::{Cluster, PATIENCE, SPARE_HOST, WRITER_HOST, ensure};

/// Stops the container of the primary in an orderly way.
pub fn stop(cluster: &mut Cluster) {
    let primary = cluster.primary();
    let others = cluster.tasks_where(|task| task.id != primary.id);
    let host = cluster.lab.host(primary.host);
    host.weft(&["stop", host.container(&format!("db_{}", primary.service)).id()]).ok();
    eventually("the managers know of the stop", PATIENCE, || {
        ensure(cluster.tasks_where(|task| task.id == primary.id).is_empty(), &primary)
    });
    cluster.settle();
    cluster.check_kept(&others);
}

/// Cuts the primary's server off. Its members go on running, and must not be replaced.
pub fn cut(cluster: &mut Cluster) {
    let before = cluster.tasks();
    let server = cluster.primary().host;
    cluster.lab.cut(server);
    go_on_without(cluster, server);
    reconnect(cluster);
    cluster.settle();
    cluster.check_kept(&before);
}

pub fn power_cut(cluster: &mut Cluster) {
    let server = cluster.primary().host;
    let others = cluster.tasks_where(|task| task.host != server);
    switch_off(cluster, server);
    switch_on(cluster);
    cluster.settle();
    cluster.check_kept(&others);
}

pub fn power_cut_of_all(cluster: &mut Cluster) {
    let before = cluster.tasks();
    Host::cut_power(&Vec::from_iter(cluster.present()));
    cluster.present().for_each(|host| host.start_with(&[]));
    cluster.present().for_each(Host::wait_until_ready);
    eventually("the managers know that all tasks have ended", PATIENCE, || {
        let kept = cluster.kept(&before);
        ensure(kept.is_empty(), kept)
    });
}

/// Replaces the server of slot 1, whose successor must not found a new database.
pub fn replace(cluster: &mut Cluster) {
    let store = cluster.database.store;
    let server = cluster.tasks_where(|task| task.service == store && task.slot == 1)[0].host;
    let others = cluster.tasks_where(|task| task.host != server);
    let mut variables = format!("NODE=n{server}");
    for task in cluster.tasks_where(|task| task.host == server) {
        variables += &format!(" {}={}", task.service.to_uppercase(), task.slot);
    }
    switch_off(cluster, server);
    let token = cluster.sh("weft cluster join-token -q manager").ok();
    let join = format!("cluster join --token {token} {}:2377", cluster.manager().ip());
    cluster.lab.host(SPARE_HOST).cli(&join).ok();
    cluster.follow("Replace a server", &variables);
    cluster.servers.retain(|other| *other != server);
    cluster.servers.push(SPARE_HOST);
    cluster.away = None;
    cluster.settle();
    cluster.check_kept(&others);
}

/// Goes back to a backup: the records from before it must be there, and later ones gone.
pub fn restore(cluster: &mut Cluster) {
    let saved = cluster.writer.acks().len();
    cluster.follow("Back up", &format!("PRIMARY={}", cluster.primary().slot));
    cluster.await_writes();
    let later = cluster.writer.acks().into_iter().rfind(|ack| !ack.is_control).expect("a write");
    cluster.follow("Restore", "");
    cluster.writer.given_up.push(saved..cluster.writer.acks().len());
    cluster.settle();
    for member in cluster.database.members() {
        eventually(&format!("{member} has gone back to the backup"), PATIENCE, || {
            let found = cluster.writer.read(cluster.lab.host(WRITER_HOST), &member)?;
            ensure(!found.contains(&later.number), later.number)
        });
    }
}

/// Cuts the power of a server, and waits until the others serve.
pub fn switch_off(cluster: &mut Cluster, server: usize) {
    // The kernel of the lab's host stays, and would answer for it.
    cluster.lab.cut(server);
    Host::cut_power(&[cluster.lab.host(server)]);
    go_on_without(cluster, server);
}

pub fn switch_on(cluster: &mut Cluster) {
    boot(cluster);
    reconnect(cluster);
}

/// Starts the server that is off, without waiting for its return to the cluster.
pub fn boot(cluster: &Cluster) {
    cluster.lab.heal();
    cluster.lab.host(cluster.away.expect("a server is off")).start();
}

pub fn reconnect(cluster: &mut Cluster) {
    cluster.lab.heal();
    await_state(cluster, cluster.away.expect("a server is away"), "ready");
    cluster.away = None;
}

fn go_on_without(cluster: &mut Cluster, server: usize) {
    cluster.away = Some(server);
    await_state(cluster, server, "down");
    cluster.await_writes();
    cluster.check_records_of(cluster.database.primary);
}

fn await_state(cluster: &Cluster, server: usize, state: &str) {
    let node = cluster.lab.host(server).name();
    eventually(&format!("{node} is {state}"), PATIENCE, || {
        cluster.manager().weft(&["node", "inspect", "-f", "{{.Status.State}}", &node]).is(state)
    });
}
