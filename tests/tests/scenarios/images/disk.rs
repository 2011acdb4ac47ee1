//! Images on a disk that fills up or loses its power, and a daemon that is killed during a pull.

use std::process::Stdio;

use weft_tests::{ARCHITECTURE, Host, Lab, eventually};

use super::{TIMEOUT, load, resume, shows, stall, start};

/// Runs a script in which `$D` is the directory of the host's images.
#[track_caller]
fn in_store(host: &Host, script: &str) -> String {
    host.sh(&format!("D={}/images; {script}", host.state_dir().display())).ok()
}

/// Leaves a new image in the registry only. Returns its name and ID.
fn publish(lab: &Lab, name: &str, layers: usize) -> (String, String) {
    let (host, name) = (lab.host(1), format!("10.99.0.254:5000/{name}:1"));
    let id = load(lab, host, &name, layers);
    host.weft(&["push", &name]).ok();
    host.weft(&["rmi", &name]).ok();
    (name, id)
}

fn ids(host: &Host) -> String {
    host.cli("images -q --no-trunc").ok()
}

#[test]
fn unused_images_go_when_the_disk_fills_and_a_full_disk_leaves_no_half_image() {
    let lab = Lab::new("image-gc", 1);
    let (host, _registry) = (lab.host(1), lab.registry(5000));
    in_store(host, "mkdir -p $D; mount -t tmpfs -o size=20m weft $D");
    start(host);
    lab.found(1, 0);
    let [used, previous, recent] =
        ["used", "previous", "recent"].map(|name| publish(&lab, name, 1));
    let stale = publish(&lab, "stale", 4);
    for (name, _) in [&used, &previous, &recent, &stale] {
        host.weft(&["pull", name]).ok();
    }
    let loaded = load(&lab, host, "loaded:1", 1);
    host.weft(&["create", &used.0]).ok();
    host.weft(&["service", "create", "-d", "--name", "web", "--replicas", "0", &previous.0]).ok();
    host.weft(&["service", "update", "-d", "--image", &used.0, "web"]).ok();

    // The images that must stay are the oldest. Removing one more than those is enough.
    host.stop();
    for (id, days) in [(&used.1, 9), (&previous.1, 9), (&loaded, 9), (&stale.1, 5), (&recent.1, 1)]
    {
        in_store(host, &format!("touch -d '-{days} days' $D/images/{}", &id["sha256:".len()..]));
    }
    in_store(host, "fallocate -l $(($(df -k --output=avail $D | tail -1) - 2048))k $D/fill");
    start(host);
    eventually("the stale image is removed", TIMEOUT, || {
        // A pull starts a collection.
        host.weft(&["pull", &used.0]).text()?;
        if ids(host).contains(&stale.1) { Err(ids(host)) } else { Ok(()) }
    });
    host.stop();
    in_store(host, "touch $D/images/*; cat /dev/zero >$D/rest || true");
    start(host);
    assert_eq!(ids(host).lines().count(), 4);

    host.weft(&["pull", &stale.0]).refused(1, &["left"]);
    host.weft(&["service", "create", "-d", "--name", "full", &stale.0]).ok();
    shows(host, &["service", "ps", "--no-trunc", "full"], "left");
    host.cli("service rm full").ok();
    assert!(!ids(host).contains(&stale.1));
    host.cli("rmi loaded:1").ok();
    in_store(host, "rm $D/fill $D/rest");
    host.weft(&["run", "--rm", &stale.0, "test", "-s", "/4"]).ok();
}

#[test]
#[ignore = "soak: a further case"]
fn killed_daemon_and_power_cut_leave_only_complete_images() {
    let lab = Lab::new("image-crash", 1);
    let (host, _registry) = (lab.host(1), lab.registry(5000));
    in_store(
        host,
        "mkdir -p $D; truncate -s 48m $D.img; mkfs.ext4 -q $D.img; mount -o loop $D.img $D",
    );
    start(host);
    let [(early, early_id), (late, _)] = ["early", "late"].map(|name| publish(&lab, name, 3));
    let unfinished = || in_store(host, "find $D -name '*.new'");

    stall(&lab, 2500);
    let argv = host.weft_argv(&["pull", "-q", &early]);
    let argv: Vec<&str> = argv.iter().map(String::as_str).collect();
    let mut pull = host.command(&argv).stderr(Stdio::null()).spawn().expect("weft runs");
    eventually("a layer is unpacked in part", TIMEOUT, || {
        host.sh(&format!("ls -d {}/images/layers/.*.new", host.state_dir().display())).text()
    });
    host.kill9();
    assert!(!pull.wait().expect("weft has run").success());
    resume(&lab);
    start(host);
    assert_eq!((ids(host), unfinished()), (String::new(), String::new()));

    host.weft(&["pull", &early]).ok();
    eventually("the image is synced", TIMEOUT, || {
        let record = in_store(host, "cat $D/images/*/image.json");
        if record.contains("unsynced") { Err(record) } else { Ok(()) }
    });
    host.weft(&["pull", &late]).ok();
    host.kill9();
    // The copy has what the disk had received, without the page cache of its file system.
    in_store(host, "cp $D.img $D.cut; umount $D; mount -o loop $D.cut $D");
    start(host);
    assert!(ids(host).contains(&early_id));
    host.weft(&["run", "--rm", &late, "test", "-s", "/3"]).ok();
    // Saving compares every file with the digest of its layer.
    host.weft(&["save", "-o", &lab.dir().join("all.tar").display().to_string(), &early, &late])
        .ok();
}

#[test]
#[ignore = "soak: a further case"]
fn image_that_does_not_fit_leaves_a_manager_its_reserve_and_no_layers() {
    let lab = Lab::new("image-large", 2);
    let (manager, worker) = (lab.host(1), lab.host(2));
    let state = manager.state_dir().display().to_string();
    manager
        .sh(&format!("mkdir -p {state}; mount -t tmpfs -o size=200m,mode=700 weft {state}"))
        .ok();
    lab.hosts().for_each(start);
    lab.found(1, 1);
    manager
        .sh(&format!(
            "fallocate -l $(($(df -m --output=avail {state} | tail -1) - 90))m {state}/fill"
        ))
        .ok();
    let layers = "for n in 1 2 3 4; do mkdir $n; head -c 4M /dev/zero | split -b 64k - $n/; tar -cf $n.tar $n; done";
    let empty = lab.registry(5000);
    let image = format!("{}/large:1", empty.address);
    let archive = lab.build_image(&image, ARCHITECTURE, layers).display().to_string();
    manager.weft(&["load", "-i", &archive]).refused(1, &["no space left", "80 MB must stay free"]);

    worker.weft(&["load", "-i", &archive]).ok();
    let place = format!("--constraint=node.hostname=={}", manager.name());
    manager.weft(&["service", "create", "-d", "--name", "large", &place, &image]).ok();
    shows(manager, &["service", "ps", "--no-trunc", "large"], "no space left");
    manager.cli("service rm large").ok();
    eventually("no layer is left", TIMEOUT, || {
        manager.cli("image prune -f").text()?;
        let left = in_store(manager, "ls -A $D/layers");
        if left.is_empty() { Ok(()) } else { Err(left) }
    });
}
