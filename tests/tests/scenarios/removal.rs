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
