//! Tests of commands that cannot run, and of invalid requests.

use tonic::Code;
use weft_proto::v1::exec_request::{Request, Start};

use crate::{
    api::node::{command, first_pid, guests, with_sleeper},
    lab::eventually,
};

#[test]
fn command_that_cannot_run_has_the_exit_code_of_a_shell() {
    with_sleeper("apinorun", async |node, name| {
        for (args, code) in [(["nosuch"], 127), (["/no/such"], 127), (["/etc"], 126)] {
            let result = node.run(command(&name, &args), "").await.expect("run");
            assert_eq!((result.code, result.started, result.stdout.len()), (Some(code), 0, 0));
            assert!(result.err().contains(args[0]) && result.err().ends_with('\n'), "{result:?}");
        }
        let unknown_user = Start { user: "www".into(), ..command(&name, &["true"]) };
        let result = node.run(unknown_user, "").await.expect("run");
        assert_eq!((result.code, result.started), (Some(126), 0));
        assert!(result.err().contains("unable to find user www"), "{result:?}");
        let detached = Start { detach: true, ..command(&name, &["nosuch"]) };
        assert_eq!(node.run(detached, "").await.expect("run").code, Some(127));
    });
}

#[test]
fn invalid_requests_return_a_status() {
    with_sleeper("apirefuse", async |node, name| {
        let ended = node.task("", "ended.1", &["true"]);
        let over = ended.name.clone();
        node.lab.run(ended).await;
        let table = [
            (command("nosuch", &["true"]), Code::NotFound, "no such container: nosuch"),
            (command("", &["true"]), Code::InvalidArgument, "no container specified"),
            (command(&over, &["true"]), Code::FailedPrecondition, "is not running"),
            (command(&name, &[]), Code::InvalidArgument, "no command specified"),
        ];
        for (start, code, why) in table {
            let status = node.run(start, "").await.expect_err(why);
            assert_eq!(status.code(), code, "{status}");
            assert!(status.message().contains(why), "{status}");
        }
        let first = node.session(Request::Stdin(b"x".to_vec())).await.err().expect("refused");
        assert_eq!(first.code(), Code::InvalidArgument);
        let none = node.containers.clone().exec(tokio_stream::empty()).await.expect_err("refused");
        assert_eq!(none.code(), Code::InvalidArgument);
    });
}

#[test]
fn invalid_message_ends_the_session_and_its_command() {
    with_sleeper("apimistake", async |node, name| {
        let first = first_pid(node, &name).await;
        let sleep = || command(&name, &["sleep", "1000"]);
        let table = [
            (Request::Signal(65), "65"),
            (Request::Signal(0), "0"),
            (Request::Stdin(b"x".to_vec()), "no standard input"),
            (Request::Start(sleep()), "already running"),
        ];
        for (mistake, why) in table {
            let mut session = node.start(sleep()).await;
            eventually("the command runs", || guests(first).len() == 1).await;
            session.say(mistake).await;
            let status = session.rest().await.expect_err(why);
            assert_eq!(status.code(), Code::InvalidArgument, "{status}");
            assert!(status.message().contains(why), "{status}");
            eventually("the command is gone", || guests(first).is_empty()).await;
        }
    });
}
