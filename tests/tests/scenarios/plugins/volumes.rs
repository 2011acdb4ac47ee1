//! Volume drivers that listen on a socket.

use std::{collections::BTreeMap, fs, path::Path};

use weft_tests::{Host, Lab, TIMEOUT, eventually};

use super::private_directories;
use crate::{guests::prints, secrets::shell};

pub(super) const DRIVER: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/tests/scenarios/plugins/volumes.py");

/// Starts the driver `name` on a host, with its volumes in the lab's directory `data`.
fn start_driver(lab: &Lab, n: usize, name: &str, data: &str, scope: &str) {
    let script = format!(
        "mkdir -p {data} /run/docker/plugins
         DATA=$PWD/{data} MOUNTS=/run/{name} SCOPE={scope} python3 {DRIVER} \
           /run/docker/plugins/{name}.sock >/run/{name}.log 2>&1 &
         echo $! >/run/{name}.pid"
    );
    shell(lab, n, &script).ok();
    prints(name, || shell(lab, n, "weft info -f '{{.Plugins.Volume}}'"));
}

/// Waits until the driver with these volumes has seen `total` mounts, of which `open` lack an Unmount.
#[track_caller]
pub(super) fn has_mounts(data: &Path, total: usize, open: usize) {
    eventually(&format!("{open} of {total} mounts are open"), TIMEOUT, || {
        let calls = fs::read_to_string(data.join(".calls")).unwrap_or_default();
        let mut by_id = BTreeMap::<_, Vec<_>>::new();
        for (method, mount) in calls.lines().filter_map(|line| line.split_once(' ')) {
            by_id.entry(mount).or_default().push(method);
        }
        let count = |wanted: &[&str]| by_id.values().filter(|methods| *methods == wanted).count();
        let found = (by_id.len(), count(&["Mount"]), count(&["Mount", "Unmount"]));
        if found == (total, open, total - open) { Ok(()) } else { Err(calls) }
    });
}

fn alone(name: &str) -> Lab {
    let lab = Lab::new(name, 1);
    private_directories(lab.host(1));
    lab.host(1).start();
    lab
}

#[test]
fn volumes_are_created_used_and_removed_at_their_driver() {
    let lab = alone("volume-driver");
    let sh = |script: &str| shell(&lab, 1, script);
    sh("weft volume create -d toy one").refused(1, &["toy", "plugin not found", "toy.sock"]);
    start_driver(&lab, 1, "toy", "data", "local");
    sh("weft volume create -d toy -o refuse=1 one").refused(1, &["refused on request"]);
    sh("weft run --mount src=one,dst=/v,volume-driver=toy,volume-opt=refuse=1 $IMAGE true")
        .refused(125, &["refused on request"]);
    assert_eq!(sh("weft volume ls -q; weft ps -aq").ok(), "");

    sh("weft volume create -d toy -o greeting=hello --label a=b one; weft volume create plain")
        .ok();
    sh("weft volume create -d toy plain").refused(1, &["exists with the driver local"]);
    let format = "{{.Driver}} {{.Scope}} {{.Mountpoint}} {{.Labels.a}} {{len .Status}}";
    assert_eq!(
        sh(&format!("weft volume inspect -f '{format}' one")).ok(),
        "toy local /run/toy/one b 1"
    );
    assert_eq!(sh("weft run --rm -v one:/v $IMAGE cat /v/greeting").ok(), "hello");
    sh("weft run --rm -v one:/v:ro $IMAGE sh -c '! touch /v/new'").ok();
    // An empty volume gets the image's files, and an anonymous one ends with its container.
    sh("weft run --rm --volume-driver toy -v two:/etc -v /anonymous $IMAGE true").ok();
    prints("one two", || sh("test -f data/two/passwd; echo $(ls data) | grep -x 'one two'"));
    // The driver has this one, and Weft does not know it yet.
    sh("mkdir data/three; echo old >data/three/file").ok();
    assert_eq!(sh("weft volume ls -qf driver=toy").ok(), "one\nthree\ntwo");
    assert_eq!(sh("weft run --rm -v three:/v $IMAGE cat /v/file").ok(), "old");
    // Some drivers forget their volumes when they restart.
    assert_eq!(sh("rm -r data/one; weft run --rm -v one:/v $IMAGE cat /v/greeting").ok(), "hello");

    sh("weft volume prune -af; weft create --name user -v one:/v $IMAGE true").ok();
    sh("weft volume rm -f one").refused(1, &["in use"]);
    has_mounts(&lab.dir().join("data"), 6, 0);
    assert_eq!(sh("weft cp user:/v/greeting - | tar -xO").ok(), "hello");
    sh("weft rm user; weft volume rm one two").ok();
    assert_eq!(sh("ls data; weft volume ls -q").ok(), "three\nthree");
    sh("test $(grep -c ^Mount data/.calls) = $(grep -c ^Unmount data/.calls)").ok();
    sh("kill $(cat /run/toy.pid)").ok();
    prints("[local]", || sh("weft info -f '{{.Plugins.Volume}}'"));
    sh("weft volume rm three").refused(1, &["cannot be reached", "weft volume rm -f three"]);
    assert_eq!(sh("weft volume rm -f three >/dev/null; weft volume ls -q; ls data").ok(), "three");
}

#[test]
#[ignore = "soak: a further case"]
fn volume_driver_applies_to_the_volumes_of_the_image() {
    let lab = alone("volume-of-image");
    let sh = |script: &str| shell(&lab, 1, script);
    start_driver(&lab, 1, "toy", "data", "local");
    sh("weft run --name base $IMAGE true; weft commit -c 'VOLUME /db' base db").ok();
    sh("weft run --name one --volume-driver toy --mount src=plain,dst=/v db /bin/touch /db/file")
        .ok();
    sh("test -f data/*/file").ok();
    assert_eq!(sh("weft volume ls -qf driver=local").ok(), "plain");
    assert_eq!(sh("weft inspect -f '{{len .Config.Labels}}' one").ok(), "0");
    sh("weft rm -v one").ok();
    assert_eq!(sh("ls data").ok(), "");
}

#[test]
#[ignore = "soak: a further case"]
fn each_mount_is_unmounted_once_despite_crashes() {
    let lab = alone("volume-crashes");
    let (host, data) = (lab.host(1), lab.dir().join("data"));
    let sh = |script: &str| shell(&lab, 1, script);
    start_driver(&lab, 1, "toy", "data", "local");
    sh("weft volume create -d toy one").ok();
    for name in ["stays", "ends"] {
        lab.run(name, &["--init", "-v", "one:/a", "-v", "one:/b"], &["sleep", "1000"]);
    }
    has_mounts(&data, 2, 2);
    let pid = sh("weft inspect -f '{{.State.Pid}}' ends").ok();
    host.kill9();
    sh(&format!("kill -9 {pid}")).ok();
    host.start();
    has_mounts(&data, 2, 1);

    // The daemon dies while it waits for the reply to Mount.
    sh("weft create --name late -v one:/a $IMAGE true; echo Mount >data/.hang").ok();
    sh("(weft start late) >/dev/null 2>&1 &").ok();
    has_mounts(&data, 3, 2);
    host.kill9();
    sh("rm data/.hang").ok();
    host.start();
    host.comes_to("late", "Exited (0)");
    has_mounts(&data, 4, 1);

    // The driver is away when the container ends, and the daemon restarts before it returns.
    sh("kill $(cat /run/toy.pid); weft rm -f stays").ok();
    host.restart();
    start_driver(&lab, 1, "toy", "data", "local");
    has_mounts(&data, 4, 0);
}

#[test]
#[ignore = "soak: a further case"]
fn driver_that_hangs_holds_up_only_its_users() {
    let lab = alone("volume-hang");
    let (host, data) = (lab.host(1), lab.dir().join("stuck"));
    let sh = |script: &str| shell(&lab, 1, script);
    start_driver(&lab, 1, "slow", "stuck", "local");
    start_driver(&lab, 1, "toy", "data", "local");
    sh("weft volume create -d slow one; weft create --name waits -v one:/v $IMAGE true").ok();
    sh("echo Mount Unmount Get List >stuck/.hang; (weft start waits) >/dev/null 2>&1 &").ok();
    prints("does not reply", || sh("weft volume ls 2>&1"));
    sh("weft run --rm -v plain:/a --mount src=two,dst=/b,volume-driver=toy $IMAGE true").ok();
    assert_eq!(sh("weft volume ls -q").ok(), "one\nplain\ntwo");
    sh("weft volume rm plain two; weft rm -f waits").ok();

    // A start that is cancelled during Mount.
    sh("echo Mount >stuck/.hang; weft create --name waits -v one:/v $IMAGE true").ok();
    sh("(weft start waits) >/dev/null 2>&1 &").ok();
    has_mounts(&data, 1, 1);
    sh("weft rm -f waits; rm stuck/.hang").ok();
    has_mounts(&data, 1, 0);
    host.has_nothing_left("a cancelled start");
}

#[test]
fn drivers_are_reached_by_tcp_and_tls() {
    let lab = alone("volume-tcp");
    let sh = |script: &str| shell(&lab, 1, script);
    let script = format!(
        r#"mkdir data /etc/docker/plugins
        for name in own other; do
          openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=$name \
            -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:false -keyout $name.pem -out $name.crt
        done
        cat own.crt >>own.pem
        export DATA=$PWD/data MOUNTS=/run/mounts
        python3 {DRIVER} 8080 >/dev/null 2>&1 &
        python3 {DRIVER} 8443 own.pem >/dev/null 2>&1 &
        echo tcp://127.0.0.1:8080 >/etc/docker/plugins/plain.spec
        for name in own other; do
          echo '{{"Addr": "https://127.0.0.1:8443", "TLSConfig": {{"CAFile": "'$PWD/$name.crt'"}}}}' >/etc/docker/plugins/$name.json
        done
        echo '{{"Addr": "https://127.0.0.1:8443"}}' >/etc/docker/plugins/unchecked.json"#
    );
    sh(&script).ok();
    for driver in ["plain", "own", "unchecked"] {
        prints(driver, || sh(&format!("weft volume create -d {driver} of-{driver}")));
    }
    sh("weft volume create -d other new").refused(1, &["cannot be reached", "certificate"]);
}

#[test]
#[ignore = "soak: a further case"]
fn only_volumes_of_scope_local_bind_their_tasks() {
    let lab = Lab::new("volume-scopes", 2);
    lab.hosts().for_each(private_directories);
    lab.hosts().for_each(Host::start);
    lab.found(1, 1);
    let sh = |script: &str| shell(&lab, 1, script);
    for n in [1, 2] {
        start_driver(&lab, n, "everywhere", "shared", "global");
        start_driver(&lab, n, "here", &format!("own{n}"), "local");
    }
    let service = |name: &str| {
        format!(
            "{name}: {{image: '{}', command: sleep 1000, init: true, volumes: ['{name}:/v'], \
             deploy: {{placement: {{constraints: [node.hostname==n2]}}}}}}",
            lab.image()
        )
    };
    let file = format!(
        "services: {{{}, {}}}\nvolumes: {{far: {{driver: everywhere}}, near: {{driver: here}}}}",
        service("far"),
        service("near")
    );
    fs::write(lab.dir().join("stack.yml"), file).unwrap();
    sh("weft stack deploy -c stack.yml s").ok();
    prints("", || sh("weft exec s_far.1 sh -c 'echo kept >/v/file'"));
    let bindings = "weft volume ls --cluster --format '{{.Name}} {{.Node}}'";
    prints("s_near n2", || sh(bindings));
    assert_eq!(sh(bindings).ok(), "s_near n2");

    let move_to_n1 = "--constraint-rm node.hostname==n2 --constraint-add node.hostname==n1";
    let stays = sh(&format!("weft service update -d {move_to_n1} s_near"));
    assert!(stays.stderr.contains("stays with volume s_near on n2"), "{stays}");
    sh(&format!("weft service update --update-monitor 100ms {move_to_n1} s_far")).ok();
    assert_eq!(sh("weft exec $(weft ps -qf service=s_far) cat /v/file").ok(), "kept");
    has_mounts(&lab.dir().join("shared"), 2, 1);

    // A node learns from the driver that another one has removed a volume.
    sh("weft stack rm s").ok();
    prints("s_far", || sh("weft volume rm s_far"));
    assert_eq!(shell(&lab, 2, "weft volume ls -q").ok(), "s_near");
}

/// Returns a cluster of two nodes with the global driver `nas`, whose volume `data` the service `db` uses on n2.
fn with_global_volume(name: &str) -> Lab {
    let lab = Lab::new(name, 2);
    lab.hosts().for_each(private_directories);
    lab.hosts().for_each(Host::start);
    lab.found(1, 1);
    (1..=2).for_each(|n| start_driver(&lab, n, "nas", "shared", "global"));
    shell(&lab, 2, "weft volume create -d nas -o greeting=hello data").ok();
    let create = "weft node update --availability pause n1
        weft service create -q --name db --init --mount src=data,dst=/v $IMAGE sleep 1000
        weft node update --availability active n1";
    shell(&lab, 1, create).ok();
    lab
}

#[test]
#[ignore = "soak: a further case"]
fn node_that_has_never_used_a_global_volume_does_it_no_harm() {
    let lab = with_global_volume("global-elsewhere");
    let sh = |script: &str| shell(&lab, 1, script);
    sh("weft run --rm -v old:/v $IMAGE touch /v/file; weft volume backup old -o old.tar").ok();
    sh("weft service update -q --constraint-add node.hostname==n2 db").ok();
    let twin = "weft service create -d --name twin --constraint node.hostname==n1 --mount src=data,dst=/v $IMAGE true";
    for (script, refusal) in [
        (
            "weft volume restore data old.tar --node n1",
            "has a plugin or mounts another file system on n2",
        ),
        (twin, "beside db"),
        ("weft volume rm data", "in use on n2"),
        ("weft volume rm -f data", "in use on n2"),
    ] {
        sh(script).refused(1, &[refusal]);
        assert_eq!(sh("weft exec db cat /v/greeting").ok(), "hello", "{script}");
    }
    sh("weft service rm db").ok();
    prints("data", || sh("weft volume rm data"));
}

#[test]
#[ignore = "soak: a further case"]
fn task_gets_no_local_volume_while_its_plugin_is_away() {
    let lab = with_global_volume("global-away");
    let sh = |script: &str| shell(&lab, 1, script);
    sh("kill $(cat /run/nas.pid); weft node update --availability drain n2").ok();
    prints("nas", || sh("weft service ps --no-trunc db"));
    assert_eq!(sh("weft volume ls -qf driver=local").ok(), "");
    start_driver(&lab, 1, "nas", "shared", "global");
    prints("n1", || {
        sh(
            "weft service ps -f desired-state=running --format '{{.Node}} {{.CurrentState}}' db | grep Running",
        )
    });
    prints("hello", || sh("weft exec db cat /v/greeting"));
}

#[test]
#[ignore = "soak: a further case"]
fn options_of_a_volume_on_the_node_are_judged_however_they_were_given() {
    let lab = alone("options-known");
    let sh = |script: &str| shell(&lab, 1, script);
    start_driver(&lab, 1, "toy", "data", "local");
    sh("weft cluster init --advertise-addr 10.99.0.1; mkdir files
        weft volume create -o type=none -o o=bind -o device=$PWD/files bound")
    .ok();
    let of_plugin = "src=sized,dst=/v,volume-driver=toy,volume-opt=size";
    for (name, mount) in [("one", "src=bound,dst=/v"), ("two", &format!("{of_plugin}=1"))] {
        sh(&format!(
            "weft service create -q --name {name} --init --mount {mount} $IMAGE sleep 1000"
        ))
        .ok();
        let update =
            format!("weft service update -d --force --update-order start-first {name} 2>&1");
        prints("is updated stop-first", || sh(&update));
    }
    let changed = sh(&format!("weft service update -d --mount-add {of_plugin}=2 two 2>&1"));
    changed.prints(&["volume sized exists on n1 with other options"]);
}
