//! Images by name and volumes, with a registry outside of the hosts.

mod disk;
mod layers;
mod registries;
mod sending;
mod services;
mod settings;
mod unnamed_volumes;

use std::time::Duration;

use weft_tests::{ARCHITECTURE, Docker, Host, Lab, eventually};

const TIMEOUT: Duration = Duration::from_secs(60);
/// Settings of daemons that may use the lab's registry, which speaks HTTP.
const REGISTRY: [&str; 2] = ["--insecure-registry", "10.99.0.0/24"];

/// Creates hosts whose daemons run.
fn hosts(name: &str, count: usize) -> Lab {
    let lab = Lab::new(name, count);
    lab.hosts().for_each(start);
    lab
}

fn start(host: &Host) {
    host.start_with(&REGISTRY);
    eventually("the daemon answers", TIMEOUT, || host.weft(&["info"]).text());
}

/// Loads a new image with `count` layers of 1 MiB besides busybox. Returns its ID.
fn load(lab: &Lab, host: &Host, name: &str, count: usize) -> String {
    let archive = lab.random_image(name, ARCHITECTURE, count);
    host.weft(&["load", "-i", &archive.display().to_string()]).ok();
    host.weft(&["image", "inspect", "-f", "{{.Id}}", name]).ok()
}

/// Waits until the output of a command contains a text.
#[track_caller]
fn shows(host: &Host, args: &[&str], text: &str) {
    eventually(&format!("{args:?} shows {text:?}"), TIMEOUT, || host.weft(args).has(text));
}

/// Drops the packets of the registry after some KiB, until [`resume`].
fn stall(lab: &Lab, kib: usize) {
    lab.outside(&format!(
        "nft 'add table inet stall; add chain inet stall out {{ type filter hook output priority 0; }}
         add rule inet stall out tcp sport 5000 quota over {kib} kbytes drop'"
    ))
    .ok();
}

fn resume(lab: &Lab) {
    lab.outside("nft delete table inet stall").ok();
}

/// Loads an image from an archive and pushes it. Returns its name.
fn publish(lab: &Lab, host: &Host, registry: &str) -> String {
    let name = format!("{registry}/team/web:1");
    host.weft(&["load", "-i", &lab.image_archive(&name).display().to_string()]).ok();
    host.weft(&["push", &name]).ok();
    name
}

#[test]
fn container_runs_from_a_registry_and_keeps_its_image() {
    let lab = hosts("images", 1);
    let host = lab.host(1);
    let registry = lab.registry(5000);
    let name = publish(&lab, host, &registry.address);
    host.weft(&["rmi", &name]).ok();
    assert_eq!(host.cli("images -q").ok(), "");

    // A missing image is pulled; its config gives the command and the environment.
    let run = host.weft(&["run", "-d", "--name", "web", &name]);
    assert!(
        run.stderr.contains("Unable to find image") && run.stderr.contains("Pull complete"),
        "{run}"
    );
    run.ok();
    let exec = |command: &str| host.weft(&["exec", "web", "sh", "-c", command]).ok();
    assert_eq!(exec("echo $GREETING; cat /data/seed"), "hello\nseed");
    host.weft(&["rmi", &name]).refused(1, &["used by a container"]);

    // A restart of the daemon and of the container needs no registry.
    drop(registry);
    exec("echo kept >/kept; echo more >/data/more");
    host.stop();
    start(host);
    host.cli("restart -t 0 web").ok();
    assert_eq!(exec("cat /kept /data/more"), "kept\nmore");
    host.weft(&["pull", &name]).refused(1, &["10.99.0.254:5000"]);

    // The image is dangling while another one has its tag.
    let id = host.cli("images -q").ok();
    host.weft(&["commit", "web", &name]).ok();
    assert_eq!(host.cli("images -q -f dangling=true").ok(), id);
    host.weft(&["rmi", &name]).ok();
    host.weft(&["tag", &id, &name]).ok();

    // The image's volume goes with the container, the image when nothing uses it.
    assert_eq!(host.cli("volume ls -q").ok().lines().count(), 1);
    host.cli("rm -f -v web").ok();
    assert_eq!(host.cli("volume ls -q").ok(), "");
    host.weft(&["rmi", &name]).ok();
    assert_eq!(host.cli("images -q").ok(), "");
}

#[test]
fn named_volume_is_filled_once_and_outlives_its_containers() {
    let lab = hosts("volumes", 1);
    let host = lab.host(1);
    host.weft(&["load", "-i", &lab.image_archive("web:1").display().to_string()]).ok();
    let run = |mount: &str, command: &str| {
        host.weft(&["run", "--rm", "-v", mount, "web:1", "sh", "-c", command])
    };
    assert_eq!(run("db:/data", "cat /data/seed; echo new >/data/seed").ok(), "seed");
    assert_eq!(
        run("db:/data", "cat /data/seed").ok(),
        "new",
        "the image fills an empty volume only"
    );
    let said = run("db:/data:ro", "echo x >/data/x");
    assert!(said.code == 1 && said.stderr.contains("Read-only file system"), "{said}");
    assert_eq!(host.cli("volume ls -q").ok(), "db", "--rm keeps named volumes");
    host.cli("run -d --name user -v db:/data web:1").ok();
    host.cli("volume rm db").refused(1, &["in use"]);
    host.cli("rm -f user").ok();
    host.cli("volume rm db").ok();

    volume_in_memory_is_shared(host);
    volumes_are_filled_at_create_and_pruned(&lab, host);
}

/// The volume lasts while any of its containers runs, also without the daemon.
fn volume_in_memory_is_shared(host: &Host) {
    let run = |mount: &str, command: &str| {
        host.weft(&["run", "--rm", "-v", mount, "web:1", "sh", "-c", command])
    };
    host.cli("volume create -o type=tmpfs -o device=tmpfs -o o=size=1m memory").ok();
    host.cli("run -d --name first -v memory:/data:ro web:1").ok();
    assert_eq!(run("memory:/data", "cat /data/seed; echo new >/data/seed").ok(), "seed");
    assert_eq!(host.cli("exec first cat /data/seed").ok(), "new");
    assert_eq!(host.cli("exec first touch /data/x").code, 1);
    host.stop();
    start(host);
    host.cli("run -d --name second -v memory:/data web:1").ok();
    host.cli("rm -f first").ok();
    assert_eq!(run("memory:/other", "cat /other/seed").ok(), "new");
    host.cli("rm -f second").ok();
    assert_eq!(run("memory:/data", "cat /data/seed").ok(), "seed");
    // Containers that start at once get the same one: each waits for the files of all.
    let meet =
        "touch /data/$0; until [ -e /data/a -a -e /data/b -a -e /data/c ]; do usleep 10000; done";
    let one = host
        .weft_argv(&["run", "--rm", "-v", "memory:/data", "web:1", "timeout 30 sh -c"])
        .join(" ");
    let met = host.sh(&format!("for n in a b c; do {one} '{meet}; echo met' $n & done; wait"));
    assert_eq!(met.ok(), "met\nmet\nmet");
    host.cli("volume rm memory").ok();
}

fn volumes_are_filled_at_create_and_pruned(lab: &Lab, host: &Host) {
    // A container that never runs has filled its volumes, also one on a device.
    let device = lab.dir().join("device");
    std::fs::create_dir(&device).expect("the directory is writable");
    let bound = format!(
        "dst=/data,volume-opt=type=none,volume-opt=o=bind,volume-opt=device={}",
        device.display()
    );
    host.weft(&["create", "--mount", &format!("src=bound,{bound}"), "web:1"]).ok();
    assert!(device.join("seed").exists());
    host.cli("create --name data -v fresh:/data web:1").ok();
    let source = host.weft(&["inspect", "-f", "{{range .Mounts}}{{.Source}}{{end}}", "data"]).ok();
    assert_eq!(host.cli("volume inspect -f {{.Mountpoint}} fresh").ok(), source);
    let shared = ["run", "--rm", "--volumes-from", "data", &lab.image(), "cat", "/data/seed"];
    assert_eq!(host.weft(&shared).ok(), "seed");
    host.weft(&["create", "--name", "bad", "--mount", &format!("{bound}/missing"), "web:1"])
        .refused(1, &["failed to mount"]);
    host.cli("inspect bad").refused(1, &["bad"]);
    assert_eq!(host.cli("volume ls -q").ok(), "bound\nfresh");

    // Only anonymous volumes go, and only those of the containers that go.
    host.cli("create web:1").ok();
    host.cli("run -d web:1").ok();
    let count = || host.cli("volume ls -q").ok().lines().count();
    assert_eq!(count(), 4);
    host.cli("system prune -f --volumes").prints(&["Deleted Volumes:"]);
    assert_eq!(count(), 3);
    host.cli("volume inspect bound fresh").ok();
}

#[test]
fn service_pulls_its_image_on_each_node() {
    let lab = hosts("service-image", 2);
    lab.found(1, 1);
    let host = lab.host(1);
    let registry = lab.registry(5000);
    let name = publish(&lab, host, &registry.address);
    host.weft(&["service", "create", "--name", "web", "--mode", "global", &name]).ok();
    let missing = format!("{}/team/none:1", registry.address);
    let before = host.cli("service inspect web").json();
    host.weft(&["service", "update", "--image", &missing, "web"])
        .refused(1, &["not found in the registry", "--no-resolve-image"]);
    assert_eq!(host.cli("service inspect web").json(), before);
    host.cli(&format!("service create -d --name none {missing}")).refused(1, &["not found"]);
    host.cli(&format!("service create -d --no-resolve-image --name none {missing}")).ok();
    eventually("the reason of a failed pull is shown", TIMEOUT, || {
        let list = host.cli("service ps --no-trunc none").text()?;
        if list.contains("team/none") && list.contains("not found") { Ok(()) } else { Err(list) }
    });

    let serving = || Vec::from_iter(lab.hosts().map(|it| it.cli("ps -q").ok()));
    let before = serving();
    host.weft(&["service", "update", "-d", "--no-resolve-image", "--image", &missing, "web"]).ok();
    eventually("the successor has no image", TIMEOUT, || {
        let list = host.cli("service ps --no-trunc web").text()?;
        if list.contains("not found") { Ok(()) } else { Err(list) }
    });
    assert_eq!(serving(), before);
}

#[test]
#[ignore = "soak: a further case"]
fn archive_goes_to_docker_and_back() {
    let lab = hosts("image-docker", 1);
    let (host, docker) = (lab.host(1), Docker::start(lab.host(1)));
    let [there, back] = ["there", "back"].map(|name| lab.dir().join(name).display().to_string());
    let id = load(&lab, host, "web:1", 2);
    let sums = || host.cli("run --rm --pull never web:1 md5sum /1 /2").ok();
    let before = sums();
    host.weft(&["save", "-o", &there, "web:1"]).ok();
    host.cli("rmi web:1").ok();
    docker.run(&["load", "-i", &there]).ok();
    assert_eq!(docker.run(&["images", "-q", "--no-trunc", "web:1"]).ok(), id);
    docker.run(&["save", "-o", &back, "web:1"]).ok();
    host.weft(&["load", "-i", &back]).ok();
    assert_eq!(host.cli("images -q --no-trunc web:1").ok(), id);
    assert_eq!(sums(), before);
}
