//! Images of services: pins, platforms, credentials, and copies between nodes.

use weft_tests::{ARCHITECTURE, Host, Output, eventually};

use super::{TIMEOUT, hosts, load, resume, shows, stall};

/// Creates a global service.
fn create(host: &Host, name: &str, more: &[&str]) -> Output {
    let flags = ["--mode", "global", "--stop-grace-period", "10ms", "--update-parallelism", "0"];
    host.weft(&[&["service", "create", "--name", name], &flags[..], more].concat())
}

/// Waits until the host runs a task of the service with this image.
#[track_caller]
fn runs(host: &Host, service: &str, id: &str) {
    eventually(&format!("{} runs {id}", host.name()), TIMEOUT, || {
        let task = host.weft(&["ps", "-q", "--filter", &format!("service={service}")]).text()?;
        host.weft(&["container", "inspect", "-f", "{{.Image}}", &task]).is(id)
    });
}

#[test]
#[ignore = "soak: builds or pulls several images"]
fn one_download_serves_the_cluster_and_outlasts_tag_and_registry() {
    let lab = hosts("image-share", 4);
    lab.found(1, 2);
    let (manager, late, registry) = (lab.host(1), lab.host(4), lab.registry(5000));
    let name = format!("{}/web:1", registry.address);
    let publish = || {
        let id = load(&lab, late, &name, 4);
        late.weft(&["push", &name]).ok();
        late.weft(&["rmi", &name]).ok();
        id
    };
    let first = publish();

    stall(&lab, 3500);
    assert_eq!(create(manager, "web", &["-d", "--mount=type=tmpfs,dst=/data", &name]).stderr, "");
    eventually("all nodes show their progress", TIMEOUT, || {
        let list = manager.cli("service ps web").text()?;
        let all = list.matches("(pulling ").count() == 3 && !list.contains("pulling 0 %");
        if all { Ok(()) } else { Err(list) }
    });
    resume(&lab);
    (1..=3).for_each(|n| runs(lab.host(n), "web", &first));
    // Busybox has about 1 MiB. Any layer that is sent twice exceeds the limit.
    let sent = registry.bytes_sent() >> 10;
    assert!((4096..5800).contains(&sent), "{sent} KiB");
    shows(manager, &["service", "inspect", "web"], &format!("{name}@sha256:"));

    // The service follows a moved tag with --image only.
    let second = publish();
    manager.cli("service update --env-add A=1 web").ok();
    runs(manager, "web", &first);
    manager.weft(&["service", "update", "--image", &name, "web"]).ok();
    runs(manager, "web", &second);

    drop(registry);
    lab.join(4, "worker");
    runs(late, "web", &second);
    manager.cli("service rollback web").ok();
    runs(late, "web", &first);
    create(manager, "again", &[&name]).refused(1, &["cannot connect"]);
}

#[test]
#[ignore = "soak: a further case"]
fn service_keeps_its_own_image_while_the_registry_is_away() {
    let lab = hosts("image-own", 2);
    lab.found(1, 0);
    let manager = lab.host(1);
    let builder = lab.host(2);
    let registry = lab.registry(5000);
    let name = format!("{}/web:1", registry.address);
    let file = lab.dir().join("stack.yml");
    let text = format!("services: {{web: {{image: '{name}', command: sleep 1, scale: 0}}}}");
    std::fs::write(&file, text).unwrap();
    for stack in ["legacy", "prod"] {
        load(&lab, builder, &name, 1);
        builder.weft(&["push", &name]).ok();
        manager.cli(&format!("stack deploy -d -c {} {stack}", file.display())).ok();
    }
    manager.cli("service update -d --label-add changed=last legacy_web").ok();
    lab.outside(
        "nft 'add table inet away; add chain inet away in { type filter hook input priority 0; }
        add rule inet away in tcp dport 5000 reject with tcp reset'",
    )
    .ok();
    for command in [
        format!("stack deploy -d -c {} prod", file.display()),
        format!("service update -d --image {name} prod_web"),
    ] {
        let image = || {
            manager
                .cli("service inspect -f {{.Spec.TaskTemplate.ContainerSpec.Image}} prod_web")
                .ok()
        };
        let before = image();
        manager.cli(&command).warns(&["keep the image that they have"]);
        assert_eq!(image(), before);
    }
}

#[test]
#[ignore = "soak: a further case"]
fn image_that_is_loaded_on_one_node_runs_on_all_of_its_platform() {
    let lab = hosts("image-loaded", 3);
    lab.found(1, 2);
    let (manager, name) = (lab.host(1), "10.99.0.254:5000/app:1");
    let id = load(&lab, lab.host(3), name, 1);
    create(manager, "app", &[name]).refused(1, &["cannot connect", "load the image on a manager"]);
    let _empty = lab.registry(5000);
    create(manager, "app", &[name]).ok();
    lab.hosts().for_each(|host| runs(host, "app", &id));

    load(&lab, lab.host(2), name, 1);
    create(manager, "which", &[name]).refused(1, &["different images", "n2", "n3"]);
    let newer = load(&lab, manager, name, 1);
    manager.weft(&["service", "update", "--image", name, "app"]).ok();
    lab.hosts().for_each(|host| runs(host, "app", &newer));

    let foreign = "10.99.0.254:5000/foreign:1";
    manager
        .weft(&["load", "-i", &lab.random_image(foreign, "s390x", 0).display().to_string()])
        .ok();
    manager.weft(&["service", "create", "-d", "--name", "foreign", foreign]).ok();
    shows(manager, &["service", "ps", "--no-trunc", "foreign"], "unsupported platform on 3 nodes");
    let warned = manager.weft(&["create", foreign]);
    assert!(warned.code == 0 && warned.stderr.contains("(linux/s390x) does not match"), "{warned}");
    let chosen = manager.weft(&["create", "--platform", "linux/s390x", foreign]);
    assert!(chosen.code == 0 && chosen.stderr.is_empty(), "{chosen}");
}

#[test]
fn credentials_reach_the_nodes_only_on_request_and_only_for_their_registry() {
    let lab = hosts("image-login", 2);
    lab.found(1, 1);
    let (manager, worker) = (lab.host(1), lab.host(2));
    let user = |args: &str| {
        let (config, weft) = (lab.dir().join("docker"), manager.weft_argv(&[args]).join(" "));
        manager.sh(&format!("DOCKER_CONFIG={} {weft}", config.display())).ok()
    };
    let registries = [5000, 5001].map(|port| lab.private_registry(port));
    let [(name, id), (other, _)] = registries.each_ref().map(|registry| {
        let name = format!("{}/web:1", registry.address);
        let id = load(&lab, manager, &name, 1);
        user(&format!("login -u tester -p secret {}", registry.address));
        user(&format!("push {name}"));
        user(&format!("rmi {name}"));
        (name, id)
    });
    let tasks = ["service", "ps", "--no-trunc", "web"];
    let flags = "--constraint node.role==worker --restart-delay 200ms --stop-grace-period 10ms";
    user(&format!("service create -d --name web {flags} {name}"));
    shows(manager, &tasks, "access to 10.99.0.254:5000/web");

    user("service update -d --with-registry-auth web");
    runs(worker, "web", &id);
    assert!(!user("service inspect web").contains("tester"));
    // The search fails with 2 if the daemon removes a file meanwhile.
    let found = eventually("the worker's files are searched", TIMEOUT, || {
        let found = worker.sh(&format!("grep -rlw tester {}", worker.state_dir().display()));
        if found.code == 2 && found.stdout.is_empty() { Err(found.to_string()) } else { Ok(found) }
    });
    assert_eq!(found.code, 1, "{found}");

    // The other registry would accept the same password.
    user(&format!("service update -d --image {other} web"));
    shows(manager, &tasks, "access to 10.99.0.254:5001/web");
}

#[test]
#[ignore = "soak: a further case"]
fn index_is_pinned_and_unresolved_names_are_left_to_the_nodes() {
    let lab = hosts("image-index", 2);
    lab.found(1, 1);
    let (manager, worker, registry) = (lab.host(1), lab.host(2), lab.registry(5000));
    let name = |tag: &str| format!("{}/web:{tag}", registry.address);
    let [_, native] = ["s390x", ARCHITECTURE].map(|architecture| {
        let name = name(architecture);
        let archive = lab.random_image(&name, architecture, 0);
        manager.weft(&["load", "-i", &archive.display().to_string()]).ok();
        manager.weft(&["push", &name]).ok();
        let id = manager.weft(&["image", "inspect", "-f", "{{.Id}}", &name]).ok();
        manager.weft(&["rmi", &name]).ok();
        id
    });
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/scenarios/images/index.py");
    let digest =
        lab.outside(&format!("python3 {script} {} s390x {ARCHITECTURE}", registry.address)).ok();
    create(manager, "web", &[&name("all")]).ok();
    lab.hosts().for_each(|host| runs(host, "web", &native));
    shows(manager, &["service", "inspect", "web"], &digest);

    let own = load(&lab, worker, &name("all"), 1);
    create(manager, "loose", &["--no-resolve-image", &name("all")]).ok();
    runs(manager, "loose", &native);
    runs(worker, "loose", &own);
}
