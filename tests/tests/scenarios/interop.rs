//! Programs that are too large for `make test`. Each test runs a script of `interop/`.

mod rclone;

use crate::docker_api::{ScriptLab, run_script, start_daemon};

#[test]
#[ignore = "interop: needs other programs"]
fn traefik_routes_to_services_and_containers() {
    run_script("interop/traefik", 2);
}

#[test]
#[ignore = "interop: needs other programs"]
fn podman_joins_a_network_and_exchanges_images() {
    run_script("interop/podman", 2);
}

#[test]
#[ignore = "interop: needs other programs"]
fn cnitool_and_nomad_join_a_network() {
    run_script("interop/cni", 2);
}

#[test]
#[ignore = "interop: needs other programs"]
fn machines_of_qemu_and_libvirt_join_a_network() {
    run_script("interop/machines", 2);
}

#[test]
#[ignore = "interop: needs other programs"]
fn running_swarm_is_moved_node_by_node() {
    // Beside a Swarm, the usual port is taken.
    let listen = "--listen-addr=[::]:2477";
    let scripts = ScriptLab::new("interop/migration", 2, &[listen]);
    scripts.run("interop/migration");
    for host in scripts.lab.hosts() {
        host.stop();
        start_daemon(host, &[listen, "--docker-socket=/run/docker.sock", "--docker-group=docker"]);
    }
    scripts.run("interop/migration_tools");
}

#[test]
#[ignore = "interop: needs other programs"]
fn stack_files_are_deployed() {
    run_script("interop/stacks", 2);
}

fn run_docker_py(name: &str) {
    ScriptLab::new(name, 1, &["--registry-mirror=http://10.99.0.254:5000"]).run(name);
}

#[test]
#[ignore = "interop: needs other programs"]
fn suite_of_docker_py_on_one_host() {
    run_docker_py("interop/docker_py_host");
}

#[test]
#[ignore = "interop: needs other programs"]
fn suite_of_docker_py_in_a_swarm() {
    run_docker_py("interop/docker_py_swarm");
}

#[test]
#[ignore = "interop: needs other programs"]
fn random_sequences_keep_the_data_that_compose_keeps() {
    run_script("interop/compose_sequences", 2);
}

#[test]
#[ignore = "interop: needs other programs"]
fn scenarios_of_compose() {
    let name = "interop/compose_scenarios";
    ScriptLab::new(name, 1, &["--registry-mirror=http://10.99.0.254:5000"]).run(name);
}

#[test]
#[ignore = "interop: needs other programs"]
fn example_in_go_logs_in_deploys_waits_and_watches() {
    const EXAMPLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../target/go/deploy");
    let (lab, _registry, image) = crate::team::table::cluster("go");
    let sh = |script: &str| crate::secrets::shell(&lab, 1, script);
    let file = "services: {web: {image: $APP, init: true, command: $RUN, deploy: {replicas: 2}}}";
    std::fs::write(lab.dir().join("compose.yaml"), file).unwrap();
    let key = sh("weft user add --key --managers --deploy shop ci").ok();
    let deploy = |key: &str, project: &str, command: &str| {
        sh(&format!(
            "export APP={image} RUN='{command}'; weft compose -p {project} config --request | WEFT_KEY={key} {EXAMPLE}"
        ))
    };
    deploy(&key, "shop", "sleep 9999").prints(&[
        "SUCCEEDED",
        "shop_web.2",
        "n2 TASK_STATE_RUNNING",
    ]);
    deploy(&key, "shop", "false").refused(1, &["service shop_web: ", "has failed"]);
    deploy(&key, "bank", "sleep 9999").refused(1, &["PermissionDenied"]);
    let of_other_cluster = format!("{}{}{}", &key[..8], "0".repeat(50), &key[58..]);
    deploy(&of_other_cluster, "shop", "sleep 9999").refused(1, &["unknown authority"]);
}
