//! Programs that are too large for `make test`. Each test runs a script of `interop/`.

use crate::docker_api::run_script;

#[test]
#[ignore = "make interop"]
fn traefik_routes_to_services_and_containers() {
    run_script("interop/traefik", 2);
}

#[test]
#[ignore = "make interop"]
fn podman_joins_a_network_and_exchanges_images() {
    run_script("interop/podman", 2);
}

#[test]
#[ignore = "make interop"]
fn cnitool_and_nomad_join_a_network() {
    run_script("interop/cni", 2);
}

#[test]
#[ignore = "make interop"]
fn machines_of_qemu_and_libvirt_join_a_network() {
    run_script("interop/machines", 2);
}

#[test]
#[ignore = "make interop"]
fn running_swarm_is_moved_node_by_node() {
    run_script("interop/migration", 2);
}

#[test]
#[ignore = "make interop"]
fn stack_files_are_deployed() {
    run_script("interop/stacks", 2);
}
