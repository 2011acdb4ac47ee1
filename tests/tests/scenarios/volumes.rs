//! Volumes of services: tasks stay with their data, and commands say what becomes of it.

mod apart;
mod copies;

use std::time::Duration;

use weft_tests::{Lab, Output, eventually};

use super::secrets::shell;

const TIMEOUT: Duration = Duration::from_secs(60);
/// Flags for tasks that end and restart at once.
const QUICK: &str = "--stop-grace-period 100ms --restart-delay 100ms --update-monitor 100ms";
const BINDINGS: &str = "weft volume ls --cluster --format '{{.Name}} {{.Node}} {{.Services}}'";
const ERRORS: &str = "weft service ps db --no-trunc --format '{{.Error}}'";

/// Waits until the output of a script on the manager contains a text.
#[track_caller]
fn shows(lab: &Lab, script: &str, expected: &str) {
    eventually(&format!("{script} shows {expected}"), TIMEOUT, || {
        shell(lab, 1, script).has(expected)
    });
}

#[track_caller]
fn warns(output: &Output, expected: &str) {
    output.ok();
    let mut warnings = output.stderr.lines().filter(|line| line.starts_with("warning: "));
    assert!(warnings.any(|line| line.contains(expected)), "{expected}: {output}");
}

/// Creates the service `db` with the volume `data`.
fn create_db(lab: &Lab, flags: &str) -> Output {
    let create = "weft service create --name db --mount src=data,dst=/data";
    shell(lab, 1, &format!("{create} {QUICK} {flags} $IMAGE sleep 1000"))
}

/// Waits until the containers of a service are gone from the worker.
fn remove_service(lab: &Lab, name: &str) -> Output {
    let removed = shell(lab, 1, &format!("weft service rm {name}"));
    eventually("the containers are gone", TIMEOUT, || {
        shell(lab, 2, &format!("weft ps -aq -f service={name}")).is("")
    });
    removed
}

#[test]
fn volumes_are_listed_and_removed_while_a_container_waits_for_one() {
    let lab = Lab::cluster("volume-lock", 1, 0);
    shell(&lab, 1, "weft volume create data && weft volume create other").ok();
    // A removal holds this lock while it looks for the volume's users.
    let state = lab.host(1).state_dir();
    let held = std::fs::File::open(state.join("volumes/data")).expect("the volume's directory");
    held.lock().expect("the lock");
    create_db(&lab, "--detach --mode global").ok();
    shows(&lab, &format!("ls {}/containers/*", state.display()), "config.json");
    let remove = lab.host(1).weft_argv(&["volume", "rm", "other"]).join(" ");
    shell(&lab, 1, &format!("timeout {} {remove}", TIMEOUT.as_secs())).ok();
    shell(&lab, 1, "weft volume ls -q -f dangling=false").prints(&["data"]);
    drop(held);
    shows(&lab, "weft service ls", "1/1");
}

#[test]
#[ignore = "soak: a further case"]
fn binding_outlives_its_service_and_ends_with_its_volume() {
    let lab = Lab::cluster("volumes", 1, 1);
    let (sh, on_worker) = (|it: &str| shell(&lab, 1, it), |it: &str| shell(&lab, 2, it));
    let created = create_db(&lab, "--constraint node.hostname==n2 --update-order start-first");
    warns(&created, "stop-first, not start-first");
    sh("weft exec db.1 sh -c 'echo orders >/data/table'").ok();
    assert_eq!(sh(BINDINGS).ok(), "data n2 db");
    assert!(sh("weft volume ls").ok().ends_with("data          n2        7B        db"));
    assert_eq!(sh("weft volume ls -q").ok(), "", "scripts get the names of this node");
    sh("weft volume rm data").refused(1, &["it is on n2", "weft --node n2 volume rm data"]);
    sh("weft volume forget data").refused(1, &["in use by db.1 on n2", "--force"]);
    sh("weft volume bind data n1").refused(1, &["node n1 has no such volume"]);
    sh("weft volume forget other").refused(1, &["not bound"]);

    assert_eq!(remove_service(&lab, "db").stderr, "");
    for prune in ["weft volume prune -af", "weft volume prune -af --filter until=0s"] {
        warns(&on_worker(prune), "volume data has the data of a service");
    }
    assert_eq!(on_worker("weft volume ls -qf dangling=true").ok(), "");

    // The manager has fewer tasks, and would be chosen.
    lab.serve("ballast", &["--constraint", "node.hostname==n2"]);
    create_db(&lab, "").ok();
    assert_eq!(sh("weft exec db.1 cat /data/table").ok(), "orders");
    remove_service(&lab, "db").ok();
    sh("weft --node n2 volume rm data").ok();
    assert_eq!(sh(BINDINGS).ok(), "");
    let events =
        "weft events --since 1h --until 0s -f type=volume --format '{{.Action}} {{.Actor.ID}}'";
    shows(&lab, events, "bind data\nunbind data");
    create_db(&lab, "").ok();
    assert_eq!(sh(BINDINGS).ok(), "data n1 db");
}

#[test]
#[ignore = "soak: a further case"]
fn task_fails_rather_than_start_without_its_data() {
    let lab = Lab::cluster("volumes-lost", 1, 0);
    let sh = |script: &str| shell(&lab, 1, script);
    create_db(&lab, "").ok();
    sh("weft exec db.1 sh -c 'echo orders >/data/table'; weft service scale db=0").ok();
    let volume = lab.host(1).state_dir().join("volumes/data");
    sh(&format!("mv {} saved; weft service scale -d db=1", volume.display())).ok();
    shows(&lab, ERRORS, "volume data is missing on its node");
    assert!(!volume.exists());

    sh("weft volume create data").ok();
    shows(&lab, ERRORS, "is not the one that its tasks have used");
    sh(&format!("cp saved/_data/table {}/_data; weft volume bind data n1", volume.display())).ok();
    shows(&lab, "weft exec db.1 cat /data/table", "orders");
}

#[test]
fn task_waits_for_the_node_that_has_its_data() {
    let lab = Lab::cluster("volumes-away", 1, 1);
    let (sh, on_worker) = (|it: &str| shell(&lab, 1, it), |it: &str| shell(&lab, 2, it));
    // Data from before the service attracts its task.
    on_worker("weft run --rm -v data:/data $IMAGE sh -c 'echo orders >/data/table'").ok();
    shows(&lab, "weft volume inspect data 2>&1 || true", "it is on n2");
    create_db(&lab, "").ok();
    assert_eq!(sh("weft exec db.1 cat /data/table").ok(), "orders");

    sh("weft node update --availability pause n1").ok();
    warns(&sh("weft node update --availability drain n2"), "db.1 stays on n2 with volume data");
    sh("weft node update --availability active n2; weft node update --availability active n1").ok();
    lab.serve("web", &["--mount", "src=cache,dst=/cache,scope=node", "--replicas", "2"]);
    lab.host(2).lose_power();
    // The tasks of the other service show that the managers have given the node up.
    eventually("the cache has moved", TIMEOUT, || match lab.host(1).containers("web").len() {
        2 => Ok(()),
        count => Err(format!("{count} containers")),
    });
    assert!(lab.host(1).containers("db").is_empty());
    assert!(sh("weft volume ls").ok().contains("n2 (down)"));
    sh("weft node rm n2").refused(1, &["has the data of volume data", "weft volume forget data"]);

    warns(&sh("weft node rm --force n2"), "had the data of volume data");
    shows(&lab, ERRORS, "volume data is on n2, which was removed");
    warns(&sh("weft volume forget data"), "starts with an empty volume");
    shows(&lab, "weft exec db.1 true && echo runs", "runs");
    assert_eq!(sh(BINDINGS).ok(), "data n1 db");
}

#[test]
#[ignore = "soak: a further case"]
fn settings_of_volumes_are_kept_or_said_to_have_no_effect() {
    let lab = Lab::cluster("volumes-settings", 1, 0);
    let sh = |script: &str| shell(&lab, 1, script);
    let deploy = |mount: &str, volume: &str| {
        let service = format!(
            "{{image: $IMAGE, command: sleep 1000, stop_grace_period: 100ms, {mount}, deploy: \
             {{replicas: 2, update_config: {{monitor: 100ms}}}}}}"
        );
        let file = format!("{{services: {{web: {service}}}, volumes: {{files: {volume}}}}}");
        sh(&format!("echo \"{file}\" >shop.yml; weft stack deploy --detach -c shop.yml shop"))
    };
    let mount = "volumes: ['files:/data']";
    deploy(mount, "{}").refused(1, &["would all write volume shop_files", "x-weft-scope: node"]);
    let accepted = deploy(mount, "{x-weft-scope: node}");
    assert!(accepted.text().is_ok() && !accepted.stderr.contains("warning"), "{accepted}");
    assert!(sh("weft service inspect shop_web").ok().contains(r#""weft.scope": "node""#));
    warns(&deploy("volumes: [/data]", "{}"), "deleted with each task");

    let share = |name: &str| {
        format!("{{name: share, driver_opts: {{type: none, o: bind, device: $PWD/{name}}}}}")
    };
    sh("mkdir old new; weft stack rm shop").ok();
    deploy(mount, &share("old")).ok();
    shows(&lab, "weft exec shop_web.1 true && echo runs", "runs");
    warns(&deploy(mount, &share("new")), "volume share exists on n1 with other options");
    let options = "-o type=tmpfs -o device=tmpfs";
    warns(&sh(&format!("weft volume create {options} share")), "exists with other options");
    let run = "weft run --rm --mount src=share,dst=/data";
    let options = "volume-opt=type=tmpfs,volume-opt=device=tmpfs";
    warns(&sh(&format!("{run},{options} $IMAGE true")), "exists with other options");

    sh(&format!("{run},volume-driver=rexray $IMAGE true")).refused(125, &["rexray", "not found"]);
    sh("weft stack rm shop").ok();
    warns(&deploy(mount, "{driver: rexray, driver_opts: {size: 20}}"), "volume driver rexray");
    let config = "(index .Spec.TaskTemplate.ContainerSpec.Mounts 0).VolumeOptions.DriverConfig";
    let kept = sh(&format!("weft service inspect -f '{{{{json {config}}}}}' shop_web")).ok();
    assert_eq!(kept, r#"{"Name":"rexray","Options":{"size":"20"}}"#);
    shows(&lab, "weft stack ps --no-trunc shop", "missing plugin");
    assert_eq!(sh("weft ps -q").ok(), "");
}

#[test]
#[ignore = "soak: a further case"]
fn no_prune_takes_what_a_service_returns_to() {
    let lab = Lab::cluster("prune-returns", 1, 0);
    let sh = |script: &str| shell(&lab, 1, script);
    sh("weft service create -q --name agent --mode global --stop-signal KILL --update-monitor 100ms \
            --mount 'src=host-{{.Node.Hostname}},dst=/a' --mount 'src=slot-{{.Task.Slot}},dst=/b' \
            $IMAGE sh -c 'touch /a/file /b/file; sleep 1000'
        weft run -d --name crashing --restart always $IMAGE false
        weft node drain n1")
    .ok();
    // Nodes report their volumes with a delay. Until then, all count as needed.
    sh("weft run --rm -v spare:/d $IMAGE touch /d/file").ok();
    eventually("a prune works", weft_tests::TIMEOUT, || {
        sh("weft system prune -f --filter until=0s; weft volume prune -af").has("spare")
    });
    sh("weft volume ls -q").prints(&["host-n1", "slot-"]);
    sh("weft ps -a").prints(&["crashing"]);
}
