//! Removal of Weft from a host: `weft system reset` and `make uninstall`.

use weft_tests::Lab;

#[test]
fn reset_removes_only_the_daemon_that_was_named() {
    let lab = Lab::alone("reset", 1);
    let host = lab.host(1);
    let (state, other) = (host.state_dir(), lab.dir().join("other"));
    let (own, other) = (state.display().to_string(), other.display().to_string());
    // Without --force and without an answer, a reset that is not refused removes nothing.
    let reset = |flags: &str| {
        let program = &host.weft_argv(&[])[0];
        host.sh(&format!("{program} system reset {flags} </dev/null"))
    };
    reset("--node n2").refused(1, &["--node cannot be used", "hint: run it on node n2"]);
    reset(&format!("--state-dir {other}")).refused(1, &[&own, &other, "hint: "]);
    host.stop();
    reset("").refused(1, &[&host.uri(), "--state-dir"]);
    assert!(state.exists());
    reset(&format!("--force --state-dir {own}")).ok();
    assert!(!state.join("local").exists());
}

#[test]
fn reset_keeps_the_files_that_were_there_before_the_first_start() {
    let lab = Lab::new("reset-foreign", 1);
    let host = lab.host(1);
    let state = host.state_dir().display().to_string();
    let folders = "containers images local logs volumes";
    host.sh(&format!(
        "for it in {folders}; do mkdir -p {state}/$it/mine; touch {state}/$it/mine/file; done"
    ))
    .ok();
    host.start();
    host.cli("volume create data").ok();
    host.stop();
    host.start();
    host.cli("system reset --force").ok();
    let left = host.sh(&format!("cd {state}; find * -type f | sort | xargs")).ok();
    assert_eq!(
        left,
        Vec::from_iter(folders.split(' ').map(|it| format!("{it}/mine/file"))).join(" ")
    );
}

#[test]
fn uninstall_asks_before_it_removes_data() {
    let lab = Lab::new("uninstall", 1);
    let (dir, deploy) = (lab.dir().display(), concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy"));
    // A private /etc and /run hide the settings and the systemd of this machine, and a script that
    // records its arguments stands for the program.
    let script = format!(
        r#"set -ex; cd $(mktemp -dp {dir}); mkdir bin; export PREFIX=$PWD UNIT_DIR=$PWD
        mount -t tmpfs none /etc; mount -t tmpfs none /run
        installed() {{
            mkdir -p /etc/weft; cp {deploy}/weft.toml /etc/weft
            printf '#!/bin/sh\necho "$*" >called\n' >bin/weft; chmod +x bin/weft
        }}
        answer() {{ echo $1 | script -qec "{deploy}/uninstall.sh $PREFIX" /dev/null; }}
        installed; {deploy}/uninstall.sh $PREFIX </dev/null
        grep -e --keep-state called; test ! -e /etc/weft; test ! -e bin/weft
        installed; echo 'mtu = 1400' >>/etc/weft/weft.toml; answer n
        grep -e --keep-state called; test -e /etc/weft/weft.toml
        installed; echo 'mtu = 1400' >>/etc/weft/weft.toml; answer y
        grep 'system reset --force$' called; test ! -e /etc/weft
        rm called; installed
        python3 -c 'import signal, socket; s=socket.socket(1); s.bind("\0weft.daemon"); signal.pause()' &
        trap "kill $!" EXIT; until ss -xa | grep @weft.daemon; do sleep 0.1; done
        PURGE=1 {deploy}/uninstall.sh $PREFIX
        test ! -e called; test ! -e bin/weft; test -e /etc/weft/weft.toml"#
    );
    lab.host(1).run(&["unshare", "-m", "--propagation", "private", "sh", "-c", &script]).ok();
}
