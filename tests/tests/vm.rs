//! Scripts for the VM lab (`deploy/lab/vm`): `tests/vm/NAME.sh`, with one test each. Every VM has
//! its own kernel, that of a distribution, with modules that the test machine may lack.
#![cfg(target_arch = "x86_64")]
#![forbid(unsafe_code)]

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::Duration,
};

use weft_tests::{Output, eventually, weft_binary};

/// Timeout of a VM in seconds; an emulated one on a busy machine is slow.
const LIMIT: &str = "400";
/// Memory of a VM that transfers files, in MiB. The disk is in memory, and a manager reserves 64
/// MiB of it.
const ROOM: &str = "896";
/// Timeout for processes to start, and for killed ones to end.
const PATIENCE: Duration = Duration::from_secs(20);

fn tests_dir() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// Returns `vm run OPTIONS SCRIPT` with the binary that was built for these tests.
fn command(options: &[&str], script: &Path) -> Command {
    let mut command = Command::new(tests_dir().join("../deploy/lab/vm"));
    command.env("WEFT", weft_binary()).stdin(Stdio::null());
    command.arg("run").args(["--timeout", LIMIT]).args(options).arg(script);
    command
}

/// Runs `tests/vm/NAME.sh` in VMs until it ends.
fn run(name: &str, options: &[&str]) -> Output {
    let mut command = command(options, &script(name));
    Output::of(&mut command, &[&["vm", "run"], options, &[name]].concat())
}

fn script(name: &str) -> PathBuf {
    tests_dir().join(format!("vm/{name}.sh"))
}

/// Runs a command that builds a file and prints its path last.
fn build(command: &mut Command) -> PathBuf {
    let root = tests_dir().join("..");
    let built = Output::of(command.current_dir(&root), &["build"]).ok();
    root.join(built.lines().last().expect("a path"))
}

/// Installs the package on a release of Debian, restarts and upgrades it, reboots, and purges it.
fn package_on(release: &str, package: &Path) {
    let add = format!("{}:/lab/weft.deb", package.display());
    // The script boots systemd twice on an emulated processor.
    let options = ["--timeout", "1700", "--debian", release, "--memory", "1024", "--add", &add];
    let mut command = command(&options, &script("package"));
    // The only program named weft must be that of the package.
    let output = Output::of(command.env("WEFT", "/bin/false"), &["vm", "run", "package", release]);
    assert_eq!(output.code, 0, "{output}");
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
fn succeeded(output: Output) -> Output {
    assert_eq!(output.code, 0, "{output}");
    output
}

#[track_caller]
fn has_line(output: &Output, line: &str) {
    assert!(output.stdout.lines().any(|found| found == line), "{line:?} is not in: {output}");
}

fn children(pid: u32) -> Vec<u32> {
    let parent_of = |entry: &Path| -> Option<u32> {
        let stat = fs::read_to_string(entry.join("stat")).ok()?;
        // The format is "PID (NAME) STATE PARENT ..."; the name may contain spaces.
        stat.rsplit(") ").next()?.split(' ').nth(1)?.parse().ok()
    };
    let entries = fs::read_dir("/proc").expect("/proc").flatten();
    let all = entries.filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok());
    all.filter(|child| parent_of(Path::new(&format!("/proc/{child}"))) == Some(pid)).collect()
}

#[test]
#[ignore = "soak: emulates machines"]
fn exit_code_and_output_of_a_script_are_returned() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    fs::write(file.path(), "from outside\n").expect("writable");
    let add = format!("{}:/etc/added", file.path().display());
    let output = run("harness", &["--vms", "2", "--add", &add]);
    assert_eq!(output.code, 7, "{output}");
    for line in ["received vm1 of 2", "from outside", "vm1 responds", "no newline"] {
        has_line(&output, &format!("vm2| {line}"));
    }
}

#[test]
fn invalid_options_are_rejected_with_a_hint() {
    let good = script("harness");
    let refused = |command: &mut Command, words: &[&str]| {
        Output::of(command, &["vm", "run"]).refused(125, words);
    };
    refused(&mut command(&[], Path::new("/nonexistent.sh")), &["no script /nonexistent.sh"]);
    refused(&mut command(&["--memory", "99999999"], &good), &["do not fit", "hint: ", "--memory"]);
    refused(&mut command(&["--vms", "0"], &good), &["--vms 0", "1 to 32"]);
    refused(&mut command(&["--add", "/nonexistent"], &good), &["/nonexistent: No such file"]);
    refused(
        command(&[], &good).env("WEFT", "/nonexistent"),
        &["/nonexistent is missing", "hint: "],
    );
    refused(command(&[], &good).env("ACCEL", "magic"), &["ACCEL=magic", "hint: ", "ACCEL=tcg"]);
    // QEMU is not installed.
    let empty = tempfile::tempdir().expect("a directory");
    let path = Command::new("python3").args(["-c", "import sys; print(sys.executable)"]).output();
    let python = String::from_utf8(path.expect("python3").stdout).expect("a path");
    let mut alone = Command::new(python.trim());
    alone.arg(tests_dir().join("../deploy/lab/vm")).arg("run").arg(&good);
    alone.env("PATH", empty.path()).env("WEFT", weft_binary());
    refused(&mut alone, &["qemu-system-x86_64 is missing", "hint: deploy/setup.sh lab"]);
}

#[test]
#[ignore = "soak: emulates machines"]
fn vms_end_after_a_timeout_and_with_a_killed_lab() {
    let mut late = Command::new(tests_dir().join("../deploy/lab/vm"));
    late.args(["run", "--timeout", "1"]).arg(script("harness")).env("WEFT", weft_binary());
    let output = Output::of(&mut late, &["vm", "run", "--timeout", "1"]);
    assert_eq!(output.code, 124, "{output}");
    assert!(output.stderr.contains("error: not within 1 s: vm1"), "{output}");

    let mut lab: Child = command(&["--vms", "2"], &script("harness"))
        .stdout(Stdio::null())
        .spawn()
        .expect("the lab starts");
    let qemus = eventually("two VMs are running", PATIENCE, || {
        let found = children(lab.id());
        let qemu = |pid: &u32| {
            fs::read(format!("/proc/{pid}/cmdline"))
                .is_ok_and(|line| line.starts_with(b"/usr/bin/qemu-system"))
        };
        if found.len() == 2 && found.iter().all(qemu) {
            Ok(found)
        } else {
            Err(format!("{found:?}"))
        }
    });
    lab.kill().expect("the lab can be killed");
    lab.wait().expect("the lab is a child process");
    eventually("no VM is left", PATIENCE, || {
        let left = qemus.iter().filter(|pid| Path::new(&format!("/proc/{pid}")).exists());
        let left: Vec<_> = left.collect();
        if left.is_empty() { Ok(()) } else { Err(format!("{left:?}")) }
    });
}

#[test]
#[ignore = "soak: emulates machines"]
fn kernel_has_the_features_that_scripts_need() {
    let output = succeeded(run("facts", &["--ovs"]));
    for fact in ["802.1Q", "macvlan", "ipvlan", "wireguard", "netem", "nat", "openvswitch"] {
        has_line(&output, &format!("vm1| {fact}"));
    }
}

#[test]
#[ignore = "soak: emulates machines"]
fn service_names_resolve_on_a_single_node() {
    let output = succeeded(run("daemon", &[]));
    has_line(&output, "vm1| the names of both tasks resolve and both respond");
}

#[test]
#[ignore = "soak: emulates machines"]
fn service_manager_restarts_the_daemon_while_containers_run() {
    let output = succeeded(run("service", &[]));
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
    let output = succeeded(run("nfs", &[]));
    has_line(&output, "vm1| the volume is filled and shared, and its files stay on the server");
}

#[test]
#[ignore = "soak: emulates machines"]
fn package_installs_and_purges_on_debian_13() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut deb = Command::new(tests_dir().join("../deploy/deb.sh"));
    // An emulated processor takes minutes to unpack xz.
    deb.arg(weft_binary()).args(["--fast", "--compress-type", "gz", "--compress-system"]);
    deb.arg("--output").arg(dir.path().join("weft.deb"));
    package_on("13", &build(&mut deb));
}

#[test]
#[ignore = "soak: needs a release build"]
fn release_package_works_on_older_debian() {
    let package = build(Command::new("make").args(["-s", "deb", "DEBIAN=11"]));
    ["11", "12"].iter().for_each(|release| package_on(release, &package));
}

#[test]
#[ignore = "soak: emulates machines"]
fn tasks_on_two_vms_ping_each_other_by_name() {
    let output = succeeded(run("pair", &["--vms", "2"]));
    has_line(&output, "vm1| task1 pings task2");
    has_line(&output, "vm2| task2 pings task1");
}

#[test]
fn macvlan_members_on_two_vms_reach_only_their_own_vlan() {
    let output = succeeded(run("macvlan-trunk", &["--vms", "2"]));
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
    let output = succeeded(run("ipvlan", &["--vms", "2"]));
    has_line(&output, "vm1| l2 members share a MAC and reach each other and the other machine");
    has_line(&output, "vm2| l3 members reach routed addresses");
}

#[test]
#[ignore = "soak: emulates machines"]
fn ingress_and_container_options_work_with_cgroup_v2() {
    let output = succeeded(run("ingress", &["--vms", "2", "--memory", ROOM]));
    has_line(&output, "vm1| a task on another node sees the client's address");
    has_line(&output, "vm2| limits, pause and stats work with cgroup v2");
}

#[test]
#[ignore = "soak: emulates machines"]
fn published_port_responds_to_another_vm() {
    let output = succeeded(run("published", &["--vms", "2"]));
    has_line(&output, "vm1| the container sees the client's address");
    has_line(&output, "vm2| the published port responds without the daemon");
    has_line(&output, "vm2| the published port is closed without the container");
}

#[test]
#[ignore = "soak: needs a build for arm64"]
fn arm64_node_works_in_a_cluster_of_x86() {
    let built = || build(&mut Command::new(tests_dir().join("../deploy/arm64.sh")));
    let weft = std::env::var_os("WEFT_ARM64").map_or_else(built, PathBuf::from);
    let weft = weft.to_str().expect("a path in UTF-8");
    let options = ["--timeout", "1500", "--vms", "2", "--memory", "1024", "--arm64", weft];
    let output = succeeded(run("arm64", &options));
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
    let output = succeeded(run("apparmor", &["--apparmor", "--timeout", "900"]));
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
    let shared = format!("{}:/lab/wireguard.sh", script("wireguard").display());
    run(name, &["--vms", "2", "--memory", ROOM, "--add", &shared])
}

#[test]
#[ignore = "soak: emulates machines"]
fn encrypted_network_with_wireguard_in_the_kernel() {
    let output = succeeded(run_encrypted("wireguard-kernel"));
    for vm in ["vm1", "vm2"] {
        for fact in [
            "names and transfers work over the kernel's WireGuard",
            "a transfer survives a key rotation",
            "a restarted daemon changes nothing, and all traffic is encrypted",
        ] {
            has_line(&output, &format!("{vm}| {fact}"));
        }
    }
}

#[test]
fn encrypted_network_with_kernel_and_userspace_wireguard() {
    let output = succeeded(run_encrypted("wireguard-mixed"));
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
    let built = fs::read_dir(weft_binary().with_file_name("deps")).expect("the build directory");
    let programs = built.flatten().map(|entry| entry.path()).filter(is_test);
    let newest = programs.max_by_key(|path| path.metadata().and_then(|it| it.modified()).ok());
    let newest = newest.expect("the test `kernel` of weft-overlay is not built: use --workspace");
    let add = format!("{}:/lab/kernel", newest.display());
    let output = succeeded(run("wireguard-overlay", &["--memory", "1024", "--add", &add]));
    has_line(&output, "vm1| test encrypted::kernel::teardown_leaves_nothing ... ok");
}

#[test]
#[ignore = "soak: emulates machines"]
fn containers_on_open_vswitch_reach_each_other() {
    let output = succeeded(run("ovs", &["--ovs"]));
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
    let options = ["--timeout", "1100", "--debian", "12", "--firewalld", "--memory", "1024"];
    let output = succeeded(run("firewalld", &options));
    for fact in [
        "a cluster works behind firewalld",
        "the cluster works after a reload and a restart",
        "a reset leaves nothing in firewalld",
    ] {
        has_line(&output, &format!("vm1| {fact}"));
    }
}
