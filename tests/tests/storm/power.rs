//! Power cuts that lose unsynced data, each right after a command has reported success.

use weft_tests::{ARCHITECTURE, Host, Lab, TIMEOUT, eventually};

#[test]
fn acknowledged_work_outlasts_a_power_cut() {
    let lab = Lab::new("power", 2);
    let registry = lab.registry(5000);
    let (manager, worker) = (lab.host(1), lab.host(2));
    let start = || {
        lab.hosts().for_each(|host| host.start_with(&["--insecure-registry", &registry.address]));
        lab.hosts().for_each(Host::wait_until_ready);
    };
    let cut = || {
        Host::cut_power(&[manager, worker]);
        start();
        eventually("the manager reaches the worker", TIMEOUT, || {
            manager.cli("--node n2 ps").text()
        });
    };
    lab.hosts().for_each(Host::add_disk);
    start();
    lab.found(1, 1);

    manager.cli("node update --label-add kept=yes n2").ok();
    let unsynced = manager.disk().join("unsynced");
    std::fs::write(&unsynced, "lost").unwrap();
    cut();
    assert_eq!(std::fs::read_to_string(unsynced).unwrap_or_default(), "", "the cut loses nothing");
    assert_eq!(manager.cli("node inspect -f {{.Spec.Labels.kept}} n2").ok(), "yes");

    let image = format!("{}/app:1", registry.address);
    let archive = lab.random_image(&image, ARCHITECTURE, 1);
    let sum = lab.outside(&format!("md5sum <{}", archive.with_file_name("1").display())).ok();
    let run = |host: &Host, script: &str| {
        host.weft(&["run", "--rm", "--pull=never", "-v", "data:/d", &image, "sh", "-c", script])
            .ok()
    };
    // An image is synced in the background. Until then, a cut may remove it, but never a part of it.
    let fetch = |host: &Host, command: &str| {
        host.cli(command).ok();
        cut();
        if host.cli(&format!("image inspect {image}")).code == 0 {
            assert_eq!(run(host, "md5sum </1"), sum, "right after {command}");
        }
        host.cli(command).ok();
        let marks =
            format!("! grep -r --include image.json unsynced {}", host.state_dir().display());
        eventually("the image is synced", TIMEOUT, || host.sh(&marks).text());
        cut();
        assert_eq!(run(host, "md5sum </1"), sum, "after {command} and its sync");
    };
    fetch(manager, &format!("load -i {}", archive.display()));
    manager.cli(&format!("push {image}")).ok();
    fetch(worker, &format!("pull {image}"));

    manager.cli("volume rm data").ok();
    run(worker, "cp /1 /d");
    eventually("the volume is bound", TIMEOUT, || manager.cli("volume bind data n2").text());
    lab.nodes_ready(2);
    manager.cli("volume move data n1").ok();
    cut();
    assert_eq!(manager.cli("volume ls --cluster --format {{.Node}}").ok(), "n1");
    assert_eq!(run(manager, "md5sum </d/1"), sum, "the moved volume");
}
