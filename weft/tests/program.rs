//! Exit codes and output of the binary without a daemon.

use std::process::Command;

#[test]
fn exit_codes_without_a_daemon() {
    for (line, code, text) in [
        ("--version", 0, env!("CARGO_PKG_VERSION")),
        ("node frobnicate", 2, "error: node:"),
        ("-H unix:///nonexistent/weft.sock node ls", 125, "/nonexistent/weft.sock"),
    ] {
        let mut weft = Command::new(env!("CARGO_BIN_EXE_weft"));
        let output = weft.args(line.split(' ')).output().unwrap();
        let printed = if code == 0 { output.stdout } else { output.stderr };
        let printed = String::from_utf8(printed).unwrap();
        assert_eq!(output.status.code(), Some(code), "{line}: {printed}");
        assert!(printed.contains(text), "{line}: {printed}");
    }
}
