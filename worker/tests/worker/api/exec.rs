//! Tests of commands in containers: input, output, exit codes, disconnects.

use std::fs;

use weft_proto::v1::exec_request::{Request, Start, WindowSize};
use weft_worker_runtime::{ContainerId, Runtime as _};

use crate::{
    api::node::{command, first_pid, guests, with_sleeper},
    lab::eventually,
};

#[test]
fn input_output_and_exit_code() {
    with_sleeper("apiexec", async |node, name| {
        let script = "cat; echo err >&2; echo $A $HOSTNAME $PWD; exit 6";
        let start = Start {
            stdin: true,
            env: vec!["A=1".into()],
            workdir: "/bin".into(),
            ..command(&name, &["sh", "-c", script])
        };
        let result = node.run(start.clone(), "in\n").await.expect("run");
        let id = name.rsplit('.').next().expect("id");
        assert_eq!(result.out(), format!("in\n1 {} /bin\n", &id[..12]));
        assert_eq!((result.err().as_str(), result.code, result.started), ("err\n", Some(6), 1));

        // Closes the input with a message instead of ending the request stream.
        let mut session = node.start(start).await;
        session.say(Request::Stdin(b"again\n".to_vec())).await;
        session.say(Request::StdinClosed(true)).await;
        let result = session.rest().await.expect("rest");
        assert!(result.out().starts_with("again\n1 "), "{result:?}");
        assert_eq!(result.code, Some(6));
    });
}

#[test]
fn command_without_input_reads_end_of_file() {
    with_sleeper("apinostdin", async |node, name| {
        // The caller keeps its side of the stream open.
        let result = node.start(command(&name, &["cat"])).await.rest().await.expect("rest");
        assert_eq!((result.out().as_str(), result.code), ("", Some(0)));
    });
}

#[test]
fn command_may_close_its_input() {
    with_sleeper("apiepipe", async |node, name| {
        let script = "exec <&-; echo closed; sleep 0.05; echo still here; exit 3";
        let start = Start { stdin: true, ..command(&name, &["sh", "-c", script]) };
        let mut session = node.start(start).await;
        session.until("closed").await;
        for _ in 0..64 {
            session.say(Request::Stdin(vec![b'x'; 4096])).await;
        }
        let result = session.rest().await.expect("rest");
        assert_eq!((result.out().as_str(), result.code), ("still here\n", Some(3)));
    });
}

#[test]
fn slow_reader_blocks_the_command_without_losing_output() {
    const BYTES: u64 = 30_000_000;
    with_sleeper("apislow", async |node, name| {
        let first = first_pid(node, &name).await;
        let count = BYTES.to_string();
        let mut session = node.start(command(&name, &["head", "-c", &count, "/dev/zero"])).await;
        // Without a reader, the command blocks long before its end.
        let written = || -> Option<u64> {
            let [head] = &guests(first)[..] else { return None };
            let io = fs::read_to_string(head.join("io")).ok()?;
            io.lines().find_map(|line| line.strip_prefix("wchar: "))?.parse().ok()
        };
        let (mut last, mut same) = (None, 0);
        eventually("the command is blocked", || {
            let now = written().filter(|bytes| *bytes > 0);
            same = if now.is_some() && now == last { same + 1 } else { 0 };
            last = now;
            // A hundred checks at intervals of 5 ms.
            same > 100
        })
        .await;
        assert!(last.is_some_and(|bytes| bytes < BYTES / 2), "{last:?}");
        let result = session.rest().await.expect("rest");
        assert_eq!((result.stdout.len() as u64, result.code), (BYTES, Some(0)));
        assert!(result.stdout.iter().all(|byte| *byte == 0));
    });
}

#[test]
fn last_output_of_short_commands_is_received() {
    with_sleeper("apilast", async |node, name| {
        for round in 0..20 {
            let script = format!("seq 3000; echo last{round} >&2");
            let result = node.run(command(&name, &["sh", "-c", &script]), "").await.expect("run");
            assert_eq!(result.out().lines().count(), 3000, "round {round}");
            assert_eq!((result.err(), result.code), (format!("last{round}\n"), Some(0)));
        }
    });
}

#[test]
fn background_process_does_not_block_the_caller() {
    with_sleeper("apibehind", async |node, name| {
        for script in ["sleep 1000 & echo hi", "yes & echo hi"] {
            let result = node.run(command(&name, &["sh", "-c", script]), "").await.expect("run");
            assert!(result.out().contains("hi\n"), "{script}");
            assert_eq!(result.code, Some(0));
        }
    });
}

#[test]
fn exec_with_a_terminal() {
    with_sleeper("apitty", async |node, name| {
        let script = "tty; stty size; read a; stty size; echo got $a; cat; exit 4";
        let start = Start {
            tty: true,
            stdin: true,
            size: Some(WindowSize { rows: 30, columns: 90 }),
            ..command(&name, &["sh", "-c", script])
        };
        let mut session = node.start(start).await;
        assert!(session.until("30 90").await.out().contains("/dev/pts/"));
        session.say(Request::Resize(WindowSize { rows: 40, columns: 100 })).await;
        session.say(Request::Stdin(b"hello\n".to_vec())).await;
        let result = session.until("got hello").await;
        assert!(result.out().contains("40 100"), "{result:?}");
        // Closing the input ends `cat`, as Ctrl-D does.
        session.say(Request::StdinClosed(true)).await;
        let result = session.rest().await.expect("rest");
        assert_eq!((result.code, result.stderr.len()), (Some(4), 0));

        let start = Start {
            tty: true,
            stdin: true,
            ..command(&name, &["sh", "-c", "echo ready; sleep 1000"])
        };
        let mut session = node.start(start).await;
        session.until("ready").await;
        session.say(Request::Stdin(vec![3])).await;
        assert_eq!(session.rest().await.expect("rest").code, Some(130), "Ctrl-C");
    });
}

#[test]
fn terminal_without_input_gets_only_output() {
    with_sleeper("apilook", async |node, name| {
        let start = Start { tty: true, ..command(&name, &["sh", "-c", "stty size; echo end"]) };
        let result = node.run(start, "").await.expect("run");
        assert_eq!(
            result.out(),
            "24 80\r\nend\r\n",
            "the size is the default one, and no ^D is echoed"
        );
        assert_eq!(result.code, Some(0));
    });
}

#[test]
fn signals_and_the_containers_end_reach_the_command() {
    with_sleeper("apisignal", async |node, name| {
        let start = || command(&name, &["sh", "-c", "echo up; exec sleep 1000"]);
        let mut session = node.start(start()).await;
        session.until("up").await;
        session.say(Request::Signal(15)).await;
        assert_eq!(session.rest().await.expect("rest").code, Some(143));
        let mut session = node.start(start()).await;
        session.until("up").await;
        let id = name.rsplit('.').next().expect("id");
        let id = ContainerId::new(id).expect("id");
        node.lab.embedded.kill(&id, libc::SIGKILL).await.expect("kill");
        assert_eq!(session.rest().await.expect("rest").code, Some(137));
    });
}

#[test]
fn command_is_killed_when_its_caller_disconnects() {
    with_sleeper("apigone", async |node, name| {
        let first = first_pid(node, &name).await;
        for script in ["echo up; exec sleep 1000", "echo up; exec yes"] {
            let mut session = node.start(command(&name, &["sh", "-c", script])).await;
            session.until("up").await;
            assert_eq!(guests(first).len(), 1);
            drop(session);
            eventually("the command is gone", || guests(first).is_empty()).await;
            // A caller that has closed its side of the stream is detected, too.
            let mut session = node.start(command(&name, &["sh", "-c", script])).await;
            session.requests = None;
            session.until("up").await;
            drop(session);
            eventually("the second command is gone", || guests(first).is_empty()).await;
        }
    });
}

#[test]
fn detached_command_outlives_its_caller() {
    with_sleeper("apidetach", async |node, name| {
        let first = first_pid(node, &name).await;
        // More output than a pipe holds, which must be read although there is no reader.
        let script = "seq 100000; echo err >&2; exec sleep 1000";
        let start = Start { detach: true, ..command(&name, &["sh", "-c", script]) };
        let result = node.run(start, "").await.expect("run");
        assert_eq!((result.started, result.code, result.stdout.len()), (1, None, 0));
        eventually("the last command runs", || {
            let one = guests(first).first().cloned();
            one.and_then(|path| fs::read(path.join("cmdline")).ok())
                .is_some_and(|line| line.starts_with(b"sleep"))
        })
        .await;
    });
}
