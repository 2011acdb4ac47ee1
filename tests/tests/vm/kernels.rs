//! Features that need the kernel or the system of a distribution: `tests/vm/NAME.sh`, with one test
//! each.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use weft_tests::{Output, weft_binary};

use crate::{
    lab::root,
    scripts::{Script, path},
};

/// Runs a command that builds a file and prints its path last.
fn build(command: &mut Command) -> PathBuf {
    // These describe the test. The build script of ring watches them, so all above it would be rebuilt.
    for name in std::env::vars_os().filter_map(|(name, _)| name.into_string().ok()) {
        if name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_") {
            command.env_remove(name);
        }
    }
    let built = Output::of(command.current_dir(root()), &["build"]).ok();
    root().join(built.lines().last().expect("a path"))
}

/// Installs the package on a release of Debian, restarts and upgrades it, reboots, and purges it.
fn package_on(release: &str, package: &Path) {
    let script = Script::new("package", 1).with("vm", format!("debian-{release}"));
    // The only program named weft must be that of the package.
    let script = script.with("program", "/bin/false").with("memory", "1g");
    let script = script.file("weft.deb", package).seconds(800);
    let lab = script.up();
    let mut output = script.run_in(&lab);
    lab.run(&["stop", "vm1"]).ok();
    lab.run(&["start", "vm1"]).ok();
    output.stdout += &script.run_in(&lab).stdout;
    for fact in [
        "the package installs a running, enabled daemon",
        "a container keeps running while the daemon restarts",
        "bad settings are not retried, and corrected ones start at once",
        "a container keeps running when the daemon is killed",
        "a container keeps running during an upgrade",
        "a shutdown stops containers with their own signal",
        "a container restarts after a reboot",
        "a container restarts after the package was removed and reinstalled",
        "a service answers on its published port and logs to the journal",
        "nothing is left after a purge",
    ] {
        has_line(&output, &format!("vm1| {fact}"));
    }
}

#[track_caller]
fn has_line(output: &Output, line: &str) {
    assert!(output.stdout.lines().any(|found| found == line), "{line:?} is not in: {output}");
}

#[test]
#[ignore = "soak: emulates machines"]
fn kernel_has_the_features_that_scripts_need() {
    let output = Script::new("facts", 1).with("packages", "openvswitch-switch").run();
    for fact in ["802.1Q", "macvlan", "ipvlan", "wireguard", "netem", "nat", "openvswitch"] {
        has_line(&output, &format!("vm1| {fact}"));
    }
}

#[test]
#[ignore = "soak: emulates machines"]
fn service_names_resolve_on_a_single_node() {
    let output = Script::new("daemon", 1).run();
    has_line(&output, "vm1| the names of both tasks resolve and both respond");
}

#[test]
#[ignore = "soak: emulates machines"]
fn service_manager_restarts_the_daemon_while_containers_run() {
    let output = Script::new("service", 1).run();
    for fact in [
        "the daemon restarts while a container with limits runs",
        "the service's cgroup contains only the daemon",
        "lost limits are restored",
        "no cgroup is left of the last container",
    ] {
        has_line(&output, &format!("vm1| {fact}"));
    }
}

#[test]
#[ignore = "soak: emulates machines"]
fn volume_is_mounted_from_an_nfs_server() {
    let output = Script::new("nfs", 1).run();
    has_line(&output, "vm1| the volume is filled and shared, and its files stay on the server");
}

#[test]
#[ignore = "soak: emulates machines"]
fn package_installs_and_purges_on_debian_13() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut deb = Command::new(root().join("deploy/deb.sh"));
    // An emulated processor takes minutes to unpack xz.
    deb.arg(weft_binary()).args(["--fast", "--compress-type", "gz", "--compress-system"]);
    deb.arg("--output").arg(dir.path().join("weft.deb"));
    package_on("13", &build(&mut deb));
}

#[test]
#[ignore = "soak: needs a release build"]
fn release_package_works_on_older_debian() {
    let built = || build(Command::new("make").args(["-s", "deb", "DEBIAN=11"]));
    let package = std::env::var_os("WEFT_DEB").map_or_else(built, PathBuf::from);
    ["11", "12"].iter().for_each(|release| package_on(release, &package));
}

#[test]
#[ignore = "soak: emulates machines"]
fn tasks_on_two_vms_ping_each_other_by_name() {
    let output = Script::new("pair", 2).run();
    has_line(&output, "vm1| task1 pings task2");
    has_line(&output, "vm2| task2 pings task1");
}

#[test]
#[ignore = "soak: emulates machines"]
fn macvlan_members_on_two_vms_reach_only_their_own_vlan() {
    let output = Script::new("macvlan-trunk", 2).run();
    for fact in [
        "members of a VLAN on two machines reach each other",
        "VLANs are isolated from each other",
        "a sub-interface is deleted with its last user",
        "the administrator's sub-interface remains",
        "private members are isolated from each other",
        "a passthru network accepts one member",
    ] {
        has_line(&output, &format!("vm1| {fact}"));
        has_line(&output, &format!("vm2| {fact}"));
    }
}

#[test]
#[ignore = "soak: emulates machines"]
fn ipvlan_members_share_a_mac_and_reach_another_vm() {
    let output = Script::new("ipvlan", 2).run();
    has_line(&output, "vm1| l2 members share a MAC and reach each other and the other machine");
    has_line(&output, "vm2| l3 members reach routed addresses");
}

#[test]
#[ignore = "soak: emulates machines"]
fn ingress_and_container_options_work_with_cgroup_v2() {
    let output = Script::new("ingress", 2).run();
    has_line(&output, "vm1| a task on another node sees the client's address");
    has_line(&output, "vm2| limits, pause and stats work with cgroup v2");
}

#[test]
#[ignore = "soak: emulates machines"]
fn published_port_responds_to_another_vm() {
    let output = Script::new("published", 2).run();
    has_line(&output, "vm1| the container sees the client's address");
    has_line(&output, "vm2| the published port responds without the daemon");
    has_line(&output, "vm2| the published port is closed without the container");
}

#[test]
#[ignore = "soak: needs a build for arm64"]
fn arm64_node_works_in_a_cluster_of_x86() {
    let built = || build(&mut Command::new(root().join("deploy/arm64.sh")));
    let weft = std::env::var_os("WEFT_ARM64").map_or_else(built, PathBuf::from);
    let weft = weft.to_str().expect("a path in UTF-8");
    let script = Script::new("arm64", 2).with("memory", "1g").seconds(1500);
    let output = script.last_with("arch", "arm64").last_with("program", weft).run();
    for fact in [
        "vm1| nodes: x86_64 aarch64",
        "vm1| a port that is published on x86_64 leads to a task on aarch64",
        "vm1| a manager on aarch64 has the state of the cluster",
        "vm2| a program with glibc runs on aarch64 under the filter",
        "vm2| terminal, init, limits and health checks work",
        "vm2| an image is made for arm64 and runs",
        "vm2| tasks on aarch64 reach the other node over plain and encrypted overlays",
    ] {
        has_line(&output, fact);
    }
}

#[test]
#[ignore = "soak: emulates machines"]
fn apparmor_confines_containers_and_keeps_the_hosts_profiles_away() {
    let output = Script::new("apparmor", 1).with("packages", "apparmor").seconds(900).run();
    for fact in [
        "without the parser, containers run and doctor warns",
        "containers and their commands get the default profile",
        "the host's profiles reach only unconfined containers",
        "the default profile refuses mounts, and options relax it",
        "a named profile applies, and a missing one is refused",
        "a confined program of the host can signal a container",
        "a removed profile is loaded again",
        "a daemon that cannot use its profiles still runs containers",
    ] {
        has_line(&output, &format!("vm1| {fact}"));
    }
}

/// Runs a script that uses `wireguard.sh` in two VMs.
fn run_encrypted(name: &str) -> Output {
    Script::new(name, 2).file("wireguard.sh", &path("wireguard")).run()
}

#[test]
#[ignore = "soak: emulates machines"]
fn encrypted_network_with_wireguard_in_the_kernel() {
    let output = run_encrypted("wireguard-kernel");
    for vm in ["vm1", "vm2"] {
        for fact in [
            "names and transfers work over the kernel's WireGuard",
            "rules hold, and denials are counted",
            "a transfer survives a key rotation",
            "a restarted daemon changes nothing, and all traffic is encrypted",
        ] {
            has_line(&output, &format!("{vm}| {fact}"));
        }
    }
}

#[test]
#[ignore = "soak: emulates machines"]
fn encrypted_network_with_kernel_and_userspace_wireguard() {
    let output = run_encrypted("wireguard-mixed");
    for vm in ["vm1", "vm2"] {
        for fact in [
            "kernel and userspace WireGuard interoperate",
            "a transfer survives a lossy link, and all traffic is encrypted",
        ] {
            has_line(&output, &format!("{vm}| {fact}"));
        }
    }
}

#[test]
#[ignore = "soak: emulates machines"]
fn overlay_tests_pass_with_wireguard_in_the_kernel() {
    // The soak has just built the whole workspace, so the newest of these programs is current.
    let is_test = |path: &PathBuf| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        name.starts_with("kernel-") && path.extension().is_none()
    };
    let units = fs::read_dir(weft_tests::built("build/weft-overlay")).expect("the build directory");
    let built = units.flatten().filter_map(|unit| fs::read_dir(unit.path().join("out")).ok());
    let programs = built.flatten().flatten().map(|entry| entry.path()).filter(is_test);
    let newest = programs.max_by_key(|path| path.metadata().and_then(|it| it.modified()).ok());
    let newest = newest.expect("the test `kernel` of weft-overlay is not built: use --workspace");
    let output =
        Script::new("wireguard-overlay", 1).with("memory", "1g").file("kernel", &newest).run();
    has_line(&output, "vm1| test encrypted::kernel::teardown_leaves_nothing ... ok");
}

#[test]
#[ignore = "soak: emulates machines"]
fn containers_on_open_vswitch_reach_each_other() {
    let output = Script::new("ovs", 1).with("packages", "openvswitch-switch").run();
    for fact in [
        "a missing Open vSwitch is reported",
        "containers reach each other over an administrator's bridge",
        "a restarted daemon keeps its ports",
        "a manually deleted port is restored",
        "the administrator's bridge remains",
        "Weft creates and deletes the bridge of a network",
    ] {
        has_line(&output, &format!("vm1| {fact}"));
    }
}

#[test]
#[ignore = "soak: emulates machines"]
fn cluster_works_behind_the_firewalld_of_debian() {
    let script = Script::new("firewalld", 1).with("vm", "debian-12").with("memory", "1g");
    // firewalld does not start without the names of protocols.
    let output = script.with("packages", ["firewalld", "netbase"]).seconds(1100).run();
    for fact in [
        "a cluster works behind firewalld",
        "the cluster works after a reload and a restart",
        "a reset leaves nothing in firewalld",
    ] {
        has_line(&output, &format!("vm1| {fact}"));
    }
}
