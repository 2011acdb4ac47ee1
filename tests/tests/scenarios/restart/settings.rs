//! Restarts of the daemon with changed settings. It must start even if a setting cannot take effect
//! yet.

use std::{process::Child, time::Duration};

use weft_tests::{Host, Lab, eventually};

const PATIENCE: Duration = Duration::from_secs(20);
const SLEEP: &[&str] = &["sleep", "1000000"];

#[track_caller]
fn start_with(host: &Host, settings: &[&str]) {
    host.start_with(settings);
    eventually("the daemon responds", PATIENCE, || host.weft(&["version"]).text());
}

#[track_caller]
fn restart_with(host: &Host, settings: &[&str]) {
    host.stop();
    start_with(host, settings);
}

/// Waits until the doctor reports that a setting is not in effect, or no longer does.
#[track_caller]
fn doctor_says(host: &Host, setting: &str, pending: bool) {
    let line = format!("{setting} is not in effect");
    eventually(&format!("{line}: {pending}"), PATIENCE, || {
        let said = host.weft(&["doctor"]);
        if said.stdout.contains(&line) == pending { Ok(()) } else { Err(said.to_string()) }
    });
}

#[test]
#[ignore = "soak: a further case"]
fn subnet_of_the_default_bridge_changes() {
    let lab = Lab::alone("set-bip", 1);
    let host = lab.host(1);
    lab.run("box", &[], SLEEP);
    host.cli("stop box").ok();

    // A part of the LAN would cut the host off from its gateway.
    restart_with(host, &["--bip", "10.99.0.129/25"]);
    doctor_says(host, "--bip 10.99.0.129/25", true);
    let said = host.weft(&["doctor"]).stdout;
    assert!(said.contains("overlaps 10.99.0.0/24 of the route of this host by eth0"), "{said}");
    host.sh("busybox ping -c1 -W2 10.99.0.254").ok();

    // The route of a VPN for a whole private range is no obstacle.
    host.sh("ip route add 10.0.0.0/8 via 10.99.0.254").ok();
    restart_with(host, &["--bip", "10.7.0.1/24"]);
    host.cli("start box").ok();
    let address = || host.container_named("box").address("bridge").expect("address");
    assert!(address().starts_with("10.7.0."), "{}", address());
    host.container_named("box").pings("10.7.0.1");

    // A running container keeps its address, which delays the setting.
    restart_with(host, &["--bip", "10.8.0.1/24"]);
    assert!(address().starts_with("10.7.0."), "{}", address());
    host.container_named("box").pings("10.7.0.1");
    doctor_says(host, "--bip 10.8.0.1/24", true);
    host.cli("stop box").ok();
    doctor_says(host, "--bip 10.8.0.1/24", false);
    host.cli("start box").ok();
    assert!(address().starts_with("10.8.0."), "{}", address());
    host.container_named("box").pings("10.8.0.1");

    // The daemon assigns addresses from a part of the subnet.
    host.cli("rm -f box").ok();
    restart_with(host, &["--fixed-cidr", "10.8.0.128/28"]);
    let last: u8 = lab
        .run("box", &[], SLEEP)
        .address("bridge")
        .expect("address")
        .strip_prefix("10.8.0.")
        .and_then(|last| last.parse().ok())
        .expect("the address is in the same subnet");
    assert!((128..144).contains(&last), "{last}");
    host.cli("rm -f box").ok();
}

#[test]
#[ignore = "soak: a further case"]
fn daemon_starts_before_its_bridge_exists() {
    let lab = Lab::new("set-bridge", 1);
    let host = lab.host(1);
    start_with(host, &["--bridge", "lan0", "--fixed-cidr", "10.9.0.0/24"]);
    doctor_says(host, "--bridge lan0", true);
    lab.try_run(&["--rm"], &["true"]).refused(125, &["no bridge lan0", "ip link add lan0"]);
    lab.try_run(&["--rm", "--network", "none"], &["true"]).ok();
    host.sh(
        "ip link add lan0 type bridge; ip addr add 192.168.5.1/24 dev lan0; ip link set lan0 up",
    )
    .ok();
    doctor_says(host, "--bridge lan0", false);
    doctor_says(host, "--fixed-cidr 10.9.0.0/24", true);
    let on_it = lab.run("box", &[], SLEEP);
    assert!(on_it.address("bridge").expect("address").starts_with("192.168.5."));
    on_it.pings("192.168.5.1");
    host.cli("rm -f box").ok();
}

/// Starts a daemon whose options are all given explicitly.
fn start_daemon(host: &Host, umask: &str, options: &[&str]) -> Child {
    let (state, run) = (host.state_dir(), host.run_dir());
    let directories = [state, run].map(|dir| dir.display().to_string());
    let command = format!("umask {umask}; exec \"$@\"");
    let daemon = host.weft_argv(&["daemon", "--state-dir", &directories[0]]);
    let mut argv = vec!["sh", "-c", &command, "sh"];
    argv.extend(daemon.iter().map(String::as_str));
    argv.extend(["--run-dir", &directories[1]]);
    argv.extend(options);
    let child = host.command(&argv).spawn().expect("the daemon can be started");
    eventually("the daemon responds", PATIENCE, || host.weft(&["version"]).text());
    child
}

fn kill_daemon(mut daemon: Child) {
    daemon.kill().expect("child process");
    daemon.wait().expect("child process");
}

#[test]
#[ignore = "soak: a further case"]
fn daemon_starts_before_its_address_exists() {
    let lab = Lab::new("set-listen", 1);
    let host = lab.host(1);
    let vpn = ["--listen-addr", "10.88.0.1:2377", "--metrics-addr", "10.88.0.1:9323"];
    let first = start_daemon(host, "022", &[&vpn[..], &["--ip", "10.88.0.1"]].concat());
    doctor_says(host, "--listen-addr 10.88.0.1:2377", true);
    doctor_says(host, "--ip 10.88.0.1", true);
    let early = host.weft(&["cluster", "init", "--advertise-addr", &host.ip()]);
    early.refused(1, &["10.88.0.1:2377", "hint: add the address to this host"]);
    host.sh("ip addr add 10.88.0.1/24 dev eth0").ok();
    doctor_says(host, "--ip 10.88.0.1", false);
    host.cli("cluster init --advertise-addr 10.88.0.1").ok();
    lab.run("box", &[], SLEEP);
    kill_daemon(first);
    host.sh("ip addr del 10.88.0.1/24 dev eth0").ok();

    let second = start_daemon(host, "022", &vpn);
    assert!(host.status("box").expect("the container is listed").starts_with("Up"));
    lab.try_run(&["--rm"], &["true"]).ok();
    doctor_says(host, "--listen-addr 10.88.0.1:2377", true);
    doctor_says(host, "--metrics-addr 10.88.0.1:9323", true);
    host.sh("ip addr add 10.88.0.1/24 dev eth0").ok();
    doctor_says(host, "--listen-addr 10.88.0.1:2377", false);
    doctor_says(host, "--metrics-addr 10.88.0.1:9323", false);
    eventually("the node is ready", PATIENCE, || {
        host.cli("node ls --format {{.Status}}").is("Ready")
    });
    host.cli("rm -f box").ok();
    kill_daemon(second);
}

#[test]
#[ignore = "soak: a further case"]
fn file_modes_do_not_depend_on_the_umask() {
    let lab = Lab::new("set-umask", 1);
    let host = lab.host(1);
    for umask in ["077", "027", "000"] {
        let daemon = start_daemon(host, umask, &[]);
        let (state, run) = (host.state_dir(), host.run_dir());
        let modes =
            host.sh(&format!("stat -c %a {0} {1} {1}/weft.sock", state.display(), run.display()));
        assert_eq!(modes.ok(), "700\n700\n660", "umask {umask}");
        let read =
            "cat /etc/resolv.conf /etc/hosts /etc/hostname >/dev/null && stat -c %a /etc/hosts";
        let network = "network create shop";
        host.cli(network).ok();
        let as_user = ["--rm", "-u", "1000", "--network", "shop"];
        assert_eq!(lab.try_run(&as_user, &["sh", "-c", read]).ok(), "644", "umask {umask}");
        host.cli("network rm shop").ok();
        kill_daemon(daemon);
    }
}

#[test]
fn invalid_values_are_named_with_their_line() {
    let lab = Lab::new("set-invalid", 1);
    let (host, path) = (lab.host(1), lab.dir().join("weft.toml"));
    let start = |text: &str, environment: &str, flags: &str| {
        std::fs::write(&path, format!("# Settings\nmtu = 1400\n{text}\nicc = false\n"))
            .expect("writable");
        let (state, run) = (host.state_dir(), host.run_dir());
        let (state, run, path) = (state.display(), run.display(), path.display());
        let program = &host.weft_argv(&[])[0];
        host.sh(&format!(
            "{environment} timeout 20 {program} daemon --state-dir {state} --run-dir {run} \
             --config {path} {flags}"
        ))
    };
    for text in [r#"bip = "x""#, r#"dns = ["x"]"#, r#"log-level = "x""#, r#"log-driver = "x""#] {
        start(text, "", "").refused(1, &["weft.toml: line 3: "]);
    }
    let of_flag = start("", "", "--bip 10.7.0.0/24");
    assert!(!of_flag.refused(1, &["--bip"]).stderr.contains("weft.toml"), "{of_flag}");
    start("bipp = 1", "WEFT_SETTINGS_EXIT_CODE=78", "").refused(78, &["weft.toml: line 3: "]);
}
