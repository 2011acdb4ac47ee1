//! Rotation of the root certificate.

use std::{
    io::{BufRead as _, BufReader},
    process::{Child, Stdio},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use weft_tests::{Host, Lab, eventually};

const PATIENCE: Duration = Duration::from_secs(60);

/// A TCP connection between two tasks, and the `exec` that shows its output.
struct Flow {
    exec: Child,
    lines: Arc<AtomicUsize>,
}

impl Flow {
    fn start(manager: &Host, from: &str, to: &str) -> Self {
        manager.eventually("the service responds", 20, |host| {
            host.weft(&["exec", from, "peer", "tcp", to, "80"]).text()
        });
        let mut exec = start(manager, &["exec", from, "peer", "flow", to, "80"]);
        let output = BufReader::new(exec.stdout.take().expect("stdout is piped"));
        let lines = Arc::new(AtomicUsize::new(0));
        let seen = Arc::clone(&lines);
        std::thread::spawn(move || {
            output.lines().map_while(Result::ok).for_each(|_| {
                seen.fetch_add(1, Ordering::Relaxed);
            });
        });
        Self { exec, lines }
    }

    #[track_caller]
    fn expect_progress(&self) {
        let before = self.lines.load(Ordering::Relaxed);
        eventually("the connection and the exec make progress", PATIENCE, || {
            let now = self.lines.load(Ordering::Relaxed);
            if now > before + 10 { Ok(()) } else { Err(format!("{now} lines, {before} before")) }
        });
    }
}

impl Drop for Flow {
    fn drop(&mut self) {
        let _ = self.exec.kill();
        let _ = self.exec.wait();
    }
}

fn start(host: &Host, args: &[&str]) -> Child {
    let argv = host.weft_argv(args);
    let argv: Vec<_> = argv.iter().map(String::as_str).collect();
    let mut command = host.command(&argv);
    command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("weft can be started")
}

#[test]
fn root_certificate_is_rotated_without_interrupting_connections() {
    let lab = Lab::cluster_with_real_timers("root", 2, 1);
    let manager = lab.host(1);
    lab.network("shop", "10.20.0.0/24");
    let one_each = ["--replicas", "2", "--replicas-max-per-node", "1"];
    let on_managers = ["--network", "shop", "--constraint", "node.role==manager"];
    lab.serve("web", &[&one_each[..], &on_managers].concat());
    let flows =
        [("web.1", "web.2"), ("web.2", "web.1")].map(|(from, to)| Flow::start(manager, from, to));
    let old_token = lab.token("worker");
    let old_root = manager.cli("cluster ca").ok();

    lab.host(3).stop();
    let mut rotation = start(manager, &["cluster", "ca", "--rotate"]);
    let progress = BufReader::new(rotation.stderr.take().expect("stdout is piped"));
    let mut progress = progress.lines().map_while(Result::ok);
    assert!(
        progress.any(|line| line.contains("waiting for n3")),
        "the rotation does not wait for n3"
    );
    flows.iter().for_each(Flow::expect_progress);
    lab.host(3).start();
    let output = rotation.wait_with_output().expect("the rotation ends");
    let said: Vec<_> = progress.collect();
    assert!(output.status.success(), "{said:?}");
    assert!(said.iter().any(|line| line.contains("Join tokens have changed")), "{said:?}");

    let new_root = String::from_utf8(output.stdout).expect("PEM").trim().to_owned();
    assert_ne!(new_root, old_root);
    for host in lab.hosts() {
        assert_eq!(host.cli("cluster ca").ok(), new_root);
    }
    lab.nodes_ready(3);
    flows.iter().for_each(Flow::expect_progress);
    let late = &lab.more_hosts(4, 1)[0];
    late.start();
    let remote = format!("{}:2377", manager.ip());
    let join = |token: &str| late.weft(&["cluster", "join", "--token", token, &remote]);
    join(&old_token).refused(1, &["join token", "weft cluster join-token"]);
    join(&lab.token("worker")).ok();
    lab.nodes_ready(4);
}
