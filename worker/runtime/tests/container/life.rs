//! Tests of the lifecycle: exit codes, signals, logs, errors.

use std::time::{Duration, Instant};

use weft_worker_runtime::{ContainerId, Error, Image, LogQuery, Phase, Runtime};

use crate::lab::Lab;

#[test]
fn output_and_exit_code_are_returned_and_nothing_is_left() {
    Lab::test("life", async |lab| {
        let (exit, out, err) = lab.run(lab.shell("a", "echo out; echo err >&2; exit 7")).await;
        assert_eq!((exit.code, exit.signal, exit.oom, exit.error), (7, None, false, None));
        assert_eq!((out.as_str(), err.as_str()), ("out\n", "err\n"));
        let id = lab.id("a");
        assert!(
            matches!(lab.embedded.status(&id).await.expect("status").phase, Phase::Exited(e) if e.code == 7)
        );
        lab.embedded.remove(&id).await.expect("remove");
        lab.embedded.remove(&id).await.expect("again");
        assert!(matches!(lab.embedded.status(&id).await, Err(Error::NotFound { .. })));
        lab.assert_nothing_left();
    });
}

#[test]
fn missing_command_is_named_and_exits_with_127() {
    Lab::test("notfound", async |lab| {
        for (n, (args, code)) in
            [(["nosuch"], 127), (["/nosuch"], 127), (["/etc"], 126), (["/plain"], 126)]
                .iter()
                .enumerate()
        {
            std::fs::write(lab.rootfs().join("plain"), "x").expect("write");
            let id = lab.created(lab.config(&n.to_string(), args)).await;
            let error = lab.embedded.start(&id).await.expect_err("must fail");
            assert_eq!(error.exit_code(), *code, "{error}");
            assert!(error.to_string().contains(args[0]), "{error}");
            let exit = lab.embedded.wait(&id).await.expect("wait");
            assert_eq!(exit.code, *code);
            assert!(matches!(lab.embedded.start(&id).await, Err(Error::AlreadyStarted { .. })));
            lab.embedded.remove(&id).await.expect("remove");
        }
        lab.assert_nothing_left();
    });
}

#[test]
fn invalid_executable_exits_with_126() {
    Lab::test("noexec", async |lab| {
        let file = lab.rootfs().join("bin/garbage");
        std::fs::write(&file, "\u{1}\u{2}").expect("write");
        let mode = std::os::unix::fs::PermissionsExt::from_mode(0o755);
        std::fs::set_permissions(&file, mode).expect("chmod");
        let id = lab.created(lab.config("a", &["garbage"])).await;
        let error = lab.embedded.start(&id).await.expect_err("must fail");
        assert_eq!(error.exit_code(), 126, "{error}");
        assert_eq!(lab.embedded.wait(&id).await.expect("wait").code, 126);
    });
}

#[test]
fn stop_kills_after_the_grace_period() {
    Lab::test("stop", async |lab| {
        let polite =
            lab.shell("polite", "trap 'exit 3' TERM; echo ready; while :; do sleep 0.05; done");
        let (id, _) = lab.started(polite).await;
        ready(lab, &id).await;
        let exit = lab.embedded.stop(&id, Duration::from_secs(10)).await.expect("stop");
        assert_eq!((exit.code, exit.signal), (3, None));

        let (id, _) =
            lab.started(lab.shell("deaf", "echo ready; while :; do sleep 0.05; done")).await;
        ready(lab, &id).await;
        let since = Instant::now();
        let exit = lab.embedded.stop(&id, Duration::from_millis(200)).await.expect("stop");
        assert_eq!((exit.code, exit.signal), (137, Some(9)));
        assert!(since.elapsed() >= Duration::from_millis(200));
        assert_eq!(lab.embedded.stop(&id, Duration::ZERO).await.expect("again"), exit);
    });
}

async fn ready(lab: &Lab, id: &ContainerId) {
    let query = LogQuery { follow: true, ..LogQuery::default() };
    let mut log = lab.embedded.logs(id, query).await.expect("logs");
    let first = log.next().await.expect("a record").expect("good");
    assert_eq!(&first.data[..], b"ready\n");
}

#[test]
fn end_is_reported_to_subscribers() {
    Lab::test("ended", async |lab| {
        let mut ended = lab.embedded.ended();
        let (id, _) = lab.sleeper().await;
        lab.embedded.kill(&id, libc::SIGKILL).await.expect("kill");
        let told = ended.recv().await.expect("told");
        assert_eq!(told.id, id);
        assert!(matches!(told.phase, Phase::Exited(e) if e.signal == Some(9) && e.code == 137));
        assert!(matches!(lab.embedded.kill(&id, 15).await, Err(Error::NotRunning { .. })));
    });
}

#[test]
fn log_that_is_opened_during_the_creation_has_its_details() {
    Lab::test("early-log", async |lab| {
        let mut config = lab.shell("a", "true");
        config.env_in_run_dir = true;
        config.spec.env = vec!["RELEASE=two".to_owned()];
        config.spec.log.options.insert("env".to_owned(), "RELEASE".to_owned());
        let id = config.id.clone();
        let open_at_once = async {
            loop {
                match lab.embedded.logs(&id, LogQuery::default()).await {
                    Err(Error::NotFound { .. }) => tokio::task::yield_now().await,
                    opened => break opened.expect("logs"),
                }
            }
        };
        let (_, log) = tokio::join!(lab.created(config), open_at_once);
        assert_eq!(log.details.env, [("RELEASE".to_owned(), "two".to_owned())].into());
    });
}

#[test]
fn follower_gets_all_output() {
    Lab::test("follow", async |lab| {
        let (id, _) = lab
            .started(lab.shell("a", "for i in 1 2 3; do echo $i; sleep 0.1; done; printf end"))
            .await;
        let query = LogQuery { follow: true, ..LogQuery::default() };
        assert_eq!(lab.read_log(&id, query).await.0, "1\n2\n3\nend");
        let query = LogQuery { tail: Some(2), ..LogQuery::default() };
        assert_eq!(lab.read_log(&id, query).await.0, "3\nend");
    });
}

#[test]
fn log_size_is_limited() {
    Lab::test("rotate", async |lab| {
        // 40 MiB, more than the three files of 8 MiB.
        let (exit, out, _) = lab
            .run(lab.shell("a", "yes 0123456789abcde | head -c 41943040; echo; echo last"))
            .await;
        assert_eq!(exit.code, 0);
        assert!(out.ends_with("last\n"));
        let dir = lab.state_dir().join("containers").join(lab.id("a").as_str());
        let sizes: Vec<u64> = ["log", "log.1", "log.2"]
            .iter()
            .map(|f| std::fs::metadata(dir.join(f)).expect("a file").len())
            .collect();
        assert!(sizes.iter().all(|s| *s <= 8 << 20), "{sizes:?}");
        assert!(!dir.join("log.3").exists());
    });
}

#[test]
fn invalid_configurations_are_rejected_and_leave_nothing() {
    Lab::test("refuse", async |lab| {
        let good = || lab.config("a", &["true"]);
        let mut missing = good();
        missing.image = Image::Rootfs(lab.dir.path().join("nowhere"));
        let mut file = good();
        file.image = Image::Rootfs(lab.rootfs().join("bin/busybox"));
        let mut ours = good();
        ours.image = Image::Rootfs(lab.state_dir());
        let mut nothing = good();
        nothing.spec.args.clear();
        let mut cap = good();
        cap.spec.cap_add = vec!["NONSENSE".into()];
        let mut sysctl = good();
        sysctl.spec.sysctls.insert("net.../x".into(), "1".into());
        let mut netns = good();
        netns.network = weft_worker_runtime::NetNamespace::Join("/nowhere/net".into());
        for (config, word) in [
            (missing, "nowhere"),
            (file, "not a directory"),
            (ours, "keys"),
            (nothing, "no command"),
            (cap, "NONSENSE"),
            (sysctl, "kernel setting"),
            (netns, "/nowhere/net"),
        ] {
            let error = lab.embedded.create(config).await.expect_err(word);
            assert!(error.to_string().contains(word), "{error}");
            lab.assert_nothing_left();
        }
        lab.embedded.create(good()).await.expect("create");
        assert!(matches!(lab.embedded.create(good()).await, Err(Error::Exists { .. })));
        assert!(lab.embedded.status(&lab.id("a")).await.is_ok(), "the existing container is kept");
    });
}

#[test]
fn renewed_container_keeps_its_files() {
    Lab::test("renew", async |lab| {
        let script = "echo run >>/tmp/runs; cat /tmp/runs; cat /etc/hosts";
        let (_, out, _) = lab.run(lab.shell("a", script)).await;
        assert_eq!(out, "run\n");
        let id = lab.id("a");
        for n in 2..4 {
            if n == 3 {
                // Also after the kernel resources were released.
                lab.embedded.release(&id).await.expect("release");
            }
            let mut ended = lab.embedded.ended();
            let created = lab.embedded.renew(&id).await.expect("renew");
            assert!(created.netns.exists() && created.dns.is_some());
            assert!(matches!(lab.embedded.renew(&id).await, Err(Error::AlreadyStarted { .. })));
            lab.embedded.start(&id).await.expect("start");
            assert_eq!(ended.recv().await.expect("told").id, id);
            assert_eq!(lab.embedded.wait(&id).await.expect("wait").code, 0);
        }
        assert_eq!(lab.output(&id).await.0, "run\n".repeat(1 + 2 + 3));
        lab.embedded.remove(&id).await.expect("remove");
        lab.assert_nothing_left();
    });
}

/// A frozen child: opencontainers/runc#2105.
#[test]
fn container_with_its_own_cgroups_is_entered_stopped_and_removed() {
    // The substitution ends when the process has closed the output. Frozen, it would keep that open.
    const NEST: &str = r#"cold=$(sleep 1000 2>/dev/null >&2 & echo $!)
        for procs in $(ls /sys/fs/cgroup/cgroup.procs || ls /sys/fs/cgroup/[fp]*/cgroup.procs); do
            cd ${procs%/*}; mkdir -p init a/cold
            echo 1 >init/cgroup.procs; echo $cold >a/cold/cgroup.procs
            echo FROZEN >a/cold/freezer.state || echo 1 >a/cold/cgroup.freeze
            long=$(printf '%0200d/' $(seq 12)); mkdir -p $long; cd $long; mkdir -p $long && echo made
        done"#;
    Lab::test("nested", async |lab| {
        let mut config = lab.config("a", &["sleep", "1000"]);
        config.spec.privileged = true;
        let (id, _) = lab.started(config).await;
        assert!(lab.exec_shell(&id, "", NEST).await.expect("exec").contains("made"));
        for paused in [true, false] {
            lab.embedded.set_paused(&id, paused).await.expect("pause");
        }
        assert_eq!(lab.embedded.stop(&id, Duration::ZERO).await.expect("stop").code, 137);
        lab.embedded.release(&id).await.expect("release");
        lab.embedded.renew(&id).await.expect("renew");
        lab.embedded.start_with(&id, &[]).await.expect("start");
        assert!(lab.exec_shell(&id, "", NEST).await.expect("exec").contains("made"));
        lab.embedded.remove(&id).await.expect("remove");
        lab.assert_nothing_left();
    });
}
