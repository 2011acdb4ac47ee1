//! A volume has one writer, and one copy that counts.

use weft_tests::{Lab, eventually};

use super::{BINDINGS, ERRORS, QUICK, TIMEOUT, create_db, shell, shows, warns};

/// Notes its start and its end, and ends only when the file `go` exists.
const SLOW: &str =
    "trap 'until [ -e /data/go ]; do sleep 0.1; done; echo end >>/data/log; exit' TERM
echo start >>/data/log; sleep 1000 & wait";

#[test]
#[ignore = "soak: a further case"]
fn no_container_starts_beside_a_writer_that_is_ending() {
    let lab = Lab::cluster("volumes-writer", 1, 0);
    let sh = |script: &str| shell(&lab, 1, script);
    let data = lab.host(1).state_dir().join("volumes/data/_data");
    sh("weft volume create data").ok();
    std::fs::write(data.join("slow"), SLOW).expect("the script");
    let deploy = |name: &str, flags: &str| {
        let service = "{image: $IMAGE, command: sh /data/slow, stop_grace_period: 2m, volumes: ['data:/data']}";
        let file =
            format!("{{services: {{{name}: {service}}}, volumes: {{data: {{name: data}}}}}}");
        sh(&format!("echo \"{file}\" >s.yml; weft stack deploy --detach {flags} -c s.yml s"))
    };
    let log = format!("xargs <{}/log", data.display());
    deploy("db", "").ok();
    shows(&lab, &log, "start");
    deploy("postgres", "").refused(1, &["would write volume data beside s_db", "--prune"]);
    deploy("postgres", "--prune").ok();
    shows(
        &lab,
        "weft service ps --no-trunc s_postgres",
        "waiting for s_db.1 to release volume data",
    );

    // The managers leave caches to the node, which remembers the writer across a restart.
    lab.host(1).kill9();
    lab.host(1).start();
    shows(&lab, "weft node ls", "Ready");
    let mount = "--stop-signal KILL --mount src=data,dst=/data,scope=node";
    sh(&format!("weft service create -d --name cache {mount} $IMAGE sh /data/slow")).ok();
    shows(
        &lab,
        "weft inspect --type task $(weft service ps -q cache)",
        "waits for s_db.1 to release volume data",
    );
    assert_eq!(sh("weft run --rm -v data:/data:ro $IMAGE cat /data/log").ok(), "start");
    std::fs::write(data.join("go"), "").expect("the file");
    shows(&lab, &log, "start end start start");
}

#[test]
fn no_container_starts_beside_a_task_that_is_stopped_by_hand() {
    let lab = Lab::cluster("volumes-stopped", 1, 0);
    let sh = |script: &str| shell(&lab, 1, script);
    let data = lab.host(1).state_dir().join("volumes/data/_data");
    sh("weft volume create data").ok();
    let noisy = SLOW.replace("trap '", "trap 'echo stop >>/data/log; ");
    std::fs::write(data.join("slow"), noisy).expect("the script");
    let flags = "--restart-condition none --stop-grace-period 2m --mount src=data,dst=/data";
    sh(&format!("weft service create --name db {flags} $IMAGE sh /data/slow")).ok();
    let log = format!("xargs <{}/log", data.display());
    shows(&lab, &log, "start");

    std::thread::scope(|threads| {
        threads.spawn(|| sh("weft stop $(weft ps -q)").ok());
        shows(&lab, &log, "start stop");
        threads.spawn(|| sh("weft run -v data:/data $IMAGE sh -c 'echo run >>/data/log'").ok());
        let decision = "is delayed|^start stop run";
        shows(
            &lab,
            &format!("({log}; cat {}) | grep -E '{decision}'", lab.host(1).log().display()),
            "",
        );
        std::fs::write(data.join("go"), "").expect("the file");
    });
    assert_eq!(sh(&log).ok(), "start stop end run");
}

#[test]
#[ignore = "soak: a further case"]
fn restore_keeps_the_unnamed_volumes_of_newer_tasks() {
    let lab = Lab::cluster_with_real_timers("volumes-unnamed", 1, 2);
    let sh = |script: &str| shell(&lab, 1, script);
    sh("weft cluster backup saved").ok();
    let create = format!(
        "weft service create --name db --mode global --constraint node.role==worker {QUICK} \
         --mount dst=/data $IMAGE sh -c 'echo orders >/data/table; exec sleep 1000'"
    );
    sh(&create).ok();
    let tables = |number: usize| {
        let volumes = lab.host(number).state_dir().join("volumes");
        shell(&lab, number, &format!("find {} -name table | xargs -r cat", volumes.display()))
    };
    let is_empty = |number: usize| {
        let containers = lab.host(number).state_dir().join("containers");
        shell(&lab, number, &format!("ls -A {}", containers.display())).is("")
    };
    for number in [2, 3] {
        eventually("the task has written", TIMEOUT, || tables(number).is("orders"));
    }

    lab.host(3).kill9();
    sh("weft cluster leave --force; weft cluster restore --advertise-addr 10.99.0.1 saved").ok();
    lab.host(3).start();
    for number in [2, 3] {
        eventually("the newer task is removed", TIMEOUT, || is_empty(number));
    }

    // A removal that the managers have ordered deletes its own volume, and no other.
    shows(&lab, "weft node ls --format {{.Status}} | xargs", "Ready Ready Ready");
    sh(&create.replace("orders", "later")).ok();
    eventually("the next task has written", TIMEOUT, || tables(2).has("later"));
    eventually("the next task has written", TIMEOUT, || tables(3).has("later"));
    sh("weft service rm db").ok();
    for number in [2, 3] {
        eventually("only the first volume is left", TIMEOUT, || tables(number).is("orders"));
    }
}

#[test]
#[ignore = "soak: a further case"]
fn restored_cluster_neither_serves_nor_deletes_a_copy_on_a_guess() {
    let lab = Lab::cluster_with_real_timers("volumes-fork", 1, 2);
    let sh = |script: &str| shell(&lab, 1, script);
    sh("weft node update --availability pause n3").ok();
    create_db(&lab, "--constraint node.role==worker").ok();
    sh("weft node update --availability active n3; weft exec db.1 sh -c 'echo old >/data/table'")
        .ok();
    sh("weft cluster backup saved").ok();
    shell(&lab, 3, "weft run --rm -v data:/data $IMAGE sh -c 'echo new >/data/table'").ok();
    sh("weft volume bind --force data n3").ok();
    shows(&lab, "weft exec db.1 cat /data/table", "new");
    let record = lab.host(2).state_dir().join("volumes/data/volume.json");
    shows(&lab, &format!("cat {}", record.display()), "given_up");

    lab.host(3).kill9();
    sh("weft cluster leave --force; weft cluster restore --advertise-addr 10.99.0.1 saved").ok();
    shows(&lab, ERRORS, "n3 has not reported since the cluster was recovered");
    lab.host(3).start();
    shows(&lab, "weft top", "problem: volume data is bound to n2, but n3 has a newer copy");
    shows(&lab, "weft doctor || true", "weft volume bind data n3");
    eventually("n3 has no containers", TIMEOUT, || shell(&lab, 3, "weft ps -aq").is(""));
    for prune in ["weft volume prune -af", "weft volume prune -af --filter until=0s"] {
        warns(&shell(&lab, 3, prune), "volume data has the data of a service");
    }
    warns(&sh("weft node drain --plan n3"), "volume data is not bound to n3, and stays");

    sh("weft volume bind data n3").ok();
    shows(&lab, "weft exec db.1 cat /data/table", "new");
    // Its first task still has a container there.
    super::remove_service(&lab, "db").ok();
    shows(&lab, "weft --node n2 volume prune -af", "Deleted Volumes:\ndata");
}

#[test]
#[ignore = "soak: a further case"]
fn volumes_return_with_a_node_that_has_left_even_if_they_are_empty() {
    let lab = Lab::cluster("volumes-leave", 1, 1);
    create_db(&lab, "--constraint node.hostname==n2").ok();
    warns(&shell(&lab, 2, "weft cluster leave"), "the only copy of volume data");
    shell(&lab, 1, "weft node rm n2").refused(1, &["let n2 join again"]);
    crate::public_addresses::join(&lab, 2, "worker", "10.99.0.1:2377").ok();
    shows(&lab, "weft exec db.1 true && echo runs", "runs");
    assert_eq!(shell(&lab, 1, BINDINGS).ok(), "data n2 db");
}
