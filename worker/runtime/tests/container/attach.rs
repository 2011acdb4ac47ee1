//! Tests of clients attached to a container's main process.

use weft_worker_runtime::{
    AttachConfig, AttachOutput, AttachRecord, AttachSession, ContainerId, Error, OutputStream,
    Runtime, WindowSize,
};

use crate::lab::{Lab, eventually, kill_9};

const OUTPUT: AttachConfig = AttachConfig { stdin: false, stdout: true, stderr: true, size: None };
const ALL: AttachConfig = AttachConfig { stdin: true, ..OUTPUT };

async fn attached(lab: &Lab, id: &ContainerId, config: AttachConfig) -> AttachSession {
    lab.embedded.attach(id, config).await.expect("attach")
}

/// Reads until the end and returns stdout, stderr and the number of lost bytes.
async fn all(mut output: AttachOutput) -> (Vec<u8>, Vec<u8>, u64) {
    let (mut out, mut err, mut lost) = (Vec::new(), Vec::new(), 0);
    while let Some(record) = output.next().await {
        match record.expect("a record") {
            AttachRecord::Data { stream: OutputStream::Stdout, data } => {
                out.extend_from_slice(&data);
            }
            AttachRecord::Data { stream: OutputStream::Stderr, data } => {
                err.extend_from_slice(&data);
            }
            AttachRecord::Lost(bytes) => lost += bytes,
        }
    }
    (out, err, lost)
}

/// Reads until the output contains `text`.
async fn until(output: &mut AttachOutput, text: &str) -> String {
    let mut seen = String::new();
    while !seen.contains(text) {
        match output.next().await.expect("more").expect("a record") {
            AttachRecord::Data { data, .. } => seen.push_str(&String::from_utf8_lossy(&data)),
            AttachRecord::Lost(bytes) => panic!("{bytes} lost"),
        }
    }
    seen
}

#[test]
fn client_attached_before_the_start_gets_all_output() {
    Lab::test("attach", async |lab| {
        for n in 0..5 {
            let script = "echo first; echo err >&2; seq 1 20000; printf last";
            let id = lab.created(lab.shell(&n.to_string(), script)).await;
            let clients = [attached(lab, &id, OUTPUT).await, attached(lab, &id, OUTPUT).await];
            lab.embedded.start(&id).await.expect("start");
            let numbers: String = (1..=20000).map(|n| format!("{n}\n")).collect();
            for client in clients {
                let (out, err, lost) = all(client.output).await;
                assert_eq!(String::from_utf8_lossy(&out), format!("first\n{numbers}last"));
                assert_eq!((err.as_slice(), lost), (b"err\n".as_slice(), 0));
            }
            let logged = lab.output(&id).await;
            assert_eq!(logged.0, format!("first\n{numbers}last"), "the log has it, too");
            let late = lab.embedded.attach(&id, OUTPUT).await;
            assert!(matches!(late, Err(Error::NotRunning { .. })), "{late:?}");
        }
    });
}

#[test]
fn only_requested_streams_are_sent() {
    Lab::test("attachone", async |lab| {
        let id = lab.created(lab.shell("a", "echo out; echo err >&2")).await;
        let client = attached(lab, &id, AttachConfig { stdout: false, ..OUTPUT }).await;
        lab.embedded.start(&id).await.expect("start");
        let (out, err, _) = all(client.output).await;
        assert_eq!((out.as_slice(), err.as_slice()), (b"".as_slice(), b"err\n".as_slice()));
    });
}

#[test]
fn input_and_its_end_are_forwarded() {
    Lab::test("feed", async |lab| {
        let mut config = lab.shell("a", "cat; echo end");
        (config.spec.open_stdin, config.stdin_once) = (true, true);
        let id = lab.created(config).await;
        let AttachSession { output, stdin, .. } = attached(lab, &id, ALL).await;
        let mut stdin = stdin.expect("an input");
        // More than all buffers hold, so that both directions must work at the same time.
        let text = "0123456789abcdef".repeat(64 << 10);
        let start = lab.embedded.start(&id);
        let fed = async {
            stdin.write_all(text.as_bytes()).await.expect("fed");
            drop(stdin);
        };
        let (started, (), (out, _, lost)) = tokio::join!(start, fed, all(output));
        started.expect("start");
        assert_eq!(lost, 0);
        assert!(out == format!("{text}end\n").as_bytes(), "{} bytes", out.len());
        // Without an open input, clients get none.
        let id = lab.created(lab.shell("b", "cat; echo end")).await;
        let client = attached(lab, &id, ALL).await;
        assert!(client.stdin.is_none());
        lab.embedded.start(&id).await.expect("start");
        assert_eq!(all(client.output).await.0, b"end\n");
    });
}

#[test]
fn shared_input_stays_open_after_a_client() {
    Lab::test("keepin", async |lab| {
        let mut config = lab.shell("a", "while read a; do echo got $a; done");
        config.spec.open_stdin = true;
        let (id, _) = lab.started(config).await;
        for name in ["one", "two"] {
            let mut client = attached(lab, &id, ALL).await;
            let mut stdin = client.stdin.take().expect("an input");
            stdin.write_all(format!("{name}\n").as_bytes()).await.expect("fed");
            drop(stdin);
            assert_eq!(until(&mut client.output, "\n").await, format!("got {name}\n"));
        }
        assert!(lab.embedded.status(&id).await.expect("status").pid.is_some());
    });
}

#[test]
fn slow_client_slows_the_container_down_and_gets_all_output() {
    Lab::test("slow", async |lab| {
        // Far more than the log keeps.
        let mut config = lab.shell("a", "head -c 5000000 /dev/zero; echo end >&2");
        config.spec.log.options.insert("max-size".into(), "100k".into());
        let id = lab.created(config).await;
        let slow = attached(lab, &id, OUTPUT).await;
        let pid = lab.embedded.start(&id).await.expect("start");
        waits_for_its_reader(pid).await;
        let (out, err, lost) = all(slow.output).await;
        assert_eq!((out.len(), err.as_slice(), lost), (5_000_000, b"end\n".as_slice(), 0));
    });
}

/// Waits until a child of `pid` sleeps after it has written more than a pipe holds.
async fn waits_for_its_reader(pid: i32) {
    let read = |path: String| std::fs::read_to_string(path).unwrap_or_default();
    let is_held_up = |child: &str| {
        let io = read(format!("/proc/{child}/io"));
        let written = io.lines().find_map(|line| line.strip_prefix("wchar: ")?.parse().ok());
        written > Some(150_000) && read(format!("/proc/{child}/stat")).contains(") S ")
    };
    let children = || read(format!("/proc/{pid}/task/{pid}/children"));
    eventually("the writer waits", || children().split_whitespace().any(is_held_up)).await;
}

#[test]
fn output_outlives_the_container_and_a_deaf_client_holds_up_no_removal() {
    Lab::test("parting", async |lab| {
        let mut config = lab.shell("a", "yes; true");
        config.spec.open_stdin = true;
        let id = lab.created(config).await;
        let AttachSession { output, stdin, .. } = attached(lab, &id, ALL).await;
        let pid = lab.embedded.start(&id).await.expect("start");
        // More than the process's pipe holds, so that the shim leaves input unread.
        stdin.expect("an input").write_all(&[0; 100_000]).await.expect("fed");
        waits_for_its_reader(pid).await;
        lab.embedded.kill(&id, 9).await.expect("kill");
        lab.embedded.wait(&id).await.expect("wait");
        let logged = lab.output(&id).await.0;
        lab.embedded.remove(&id).await.expect("remove");
        lab.assert_nothing_left();
        assert_eq!(all(output).await.0.len(), logged.len());
    });
}

#[test]
fn client_learns_that_its_output_is_cut_when_the_shim_dies() {
    Lab::test("cutoff", async |lab| {
        let (id, _) = lab.started(lab.shell("a", "exec sleep 1000")).await;
        let mut client = attached(lab, &id, OUTPUT).await;
        kill_9(lab.embedded.status(&id).await.expect("status").shim_pid);
        let end = client.output.next().await.expect("an error").expect_err("no record");
        assert_eq!(end.kind(), std::io::ErrorKind::UnexpectedEof);
    });
}

#[test]
fn main_process_has_a_terminal() {
    Lab::test("maintty", async |lab| {
        let script =
            "tty; stty size; echo $TERM; read a; stty size; echo got $a; echo e >&2; exit 4";
        let mut config = lab.shell("a", script);
        (config.spec.tty, config.spec.open_stdin, config.stdin_once) = (true, true, true);
        let id = lab.created(config).await;
        let size = Some(WindowSize { rows: 30, columns: 90 });
        let mut client = attached(lab, &id, AttachConfig { size, ..ALL }).await;
        lab.embedded.start(&id).await.expect("start");
        let seen = until(&mut client.output, "xterm").await;
        assert!(seen.contains("/dev/pts/0") && seen.contains("30 90"), "{seen}");
        // Closing one client's input does not close the terminal's.
        drop(client.stdin.take());
        let mut second = attached(lab, &id, ALL).await;
        let terminal = second.terminal.take().expect("a terminal");
        terminal.resize(WindowSize { rows: 40, columns: 100 }).await.expect("resize");
        second.stdin.as_mut().expect("an input").write_all(b"hello\n").await.expect("write");
        let (out, err, _) = all(second.output).await;
        let out = String::from_utf8_lossy(&out).into_owned();
        assert!(out.contains("40 100") && out.contains("got hello\r\ne\r\n"), "{out}");
        assert!(err.is_empty());
        assert_eq!(lab.embedded.wait(&id).await.expect("wait").code, 4);
        assert!(lab.output(&id).await.0.contains("got hello"), "the log has it, too");
    });
}

#[test]
fn control_c_reaches_the_main_process_with_and_without_init() {
    Lab::test("mainctrlc", async |lab| {
        for (name, init) in [("a", false), ("b", true)] {
            let mut config =
                lab.shell(name, "trap 'exit 9' INT; echo ready; while :; do sleep 0.02; done");
            (config.spec.tty, config.spec.open_stdin, config.spec.init) = (true, true, init);
            let id = lab.created(config).await;
            let mut client = attached(lab, &id, ALL).await;
            lab.embedded.start(&id).await.expect("start");
            until(&mut client.output, "ready").await;
            client.stdin.as_mut().expect("an input").write_all(&[3]).await.expect("write");
            assert_eq!(lab.embedded.wait(&id).await.expect("wait").code, 9, "{name}");
        }
    });
}

#[test]
fn disconnecting_clients_do_not_affect_the_container() {
    Lab::test("goaway", async |lab| {
        let mut config = lab.shell("a", "until test -e /go; do echo x; sleep 0.01; done; exit 5");
        config.spec.open_stdin = true;
        let (id, pid) = lab.started(config).await;
        for _ in 0..100 {
            drop(attached(lab, &id, ALL).await);
        }
        std::fs::write(format!("/proc/{pid}/root/go"), "").expect("touch");
        assert_eq!(lab.embedded.wait(&id).await.expect("wait").code, 5);
        let status = lab.embedded.status(&id).await.expect("status");
        let fds =
            || std::fs::read_dir(format!("/proc/{}/fd", status.shim_pid)).expect("fd").count();
        eventually("the shim has let go of all clients", || fds() < 16).await;
    });
}
