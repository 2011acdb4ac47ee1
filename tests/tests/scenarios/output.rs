//! Output is whole or the command says why, and those who follow it block nobody.

use std::{
    fs::{self, File},
    io::{Read as _, Write as _},
    os::unix::net::UnixStream,
    path::PathBuf,
    process::Child,
};

use nix::sys::resource::{Resource, getrlimit, setrlimit};
use weft_tests::{Host, Lab, eventually};

use crate::run_commands::{TIMEOUT, run, sleeper};

/// A command of `weft` in the background, with both of its streams in a file.
struct Follower {
    process: Child,
    file: PathBuf,
}

impl Follower {
    fn start(lab: &Lab, line: &str) -> Self {
        let (output, file) = tempfile::NamedTempFile::new_in(lab.dir())
            .expect("a new file")
            .keep()
            .expect("the file is kept");
        let argv = lab.host(1).weft_argv(&line.split(' ').collect::<Vec<_>>());
        let mut command = lab.host(1).command(&argv.iter().map(String::as_str).collect::<Vec<_>>());
        let process = command
            .stdout(output.try_clone().expect("a second descriptor"))
            .stderr(output)
            .spawn()
            .expect("weft runs");
        Self { process, file }
    }

    fn text(&self) -> String {
        fs::read_to_string(&self.file).expect("the file is readable")
    }

    #[track_caller]
    fn hears(&self, text: &str, times: usize) {
        eventually(&format!("{text:?} arrives {times} times"), TIMEOUT, || {
            let heard = self.text();
            if heard.matches(text).count() == times { Ok(()) } else { Err(heard) }
        });
    }

    #[track_caller]
    fn succeeds(&mut self) {
        let end =
            || self.process.try_wait().expect("weft has run").ok_or_else(|| "it runs".to_owned());
        let status = eventually("the follower ends", TIMEOUT, end);
        assert!(status.success(), "{}", self.text());
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn append(path: &str, bytes: &[u8]) {
    File::options()
        .append(true)
        .open(path)
        .expect("the log exists")
        .write_all(bytes)
        .expect("the disk has room");
}

#[test]
#[ignore = "soak: a further case"]
fn service_logs_follow_new_tasks_and_wait_for_a_node() {
    let lab = Lab::cluster_with_real_timers("follow", 1, 1);
    let (manager, worker) = (lab.host(1), lab.host(2));
    let place = format!("node.hostname=={}", worker.name());
    let flags = ["--constraint", &place, "-e", "V=one", "-e", "KEY=x", "--log-opt", "env=V"];
    lab.service("talk", &flags, &["sh", "-c", "echo release $V; exec sleep 1000"]);
    let mut all = Follower::start(&lab, "service logs -f --raw --details talk");
    all.hears("V=one release one\n", 1);

    let say = |host: &Host, text: &str| {
        host.container("talk").sh(&format!("echo {text} >/proc/1/fd/1")).ok();
    };
    worker.kill9();
    all.hears("is unreachable", 1);
    worker.start();
    lab.nodes_ready(2);
    say(worker, "again");
    all.hears("again", 1);

    manager.cli("service update -d --env-add V=two talk").ok();
    all.hears("V=two release two\n", 1);
    manager.cli("service scale -d talk=2").ok();
    all.hears("release two", 2);
    all.hears("again", 1);
    manager.cli("service rm talk").ok();
    all.succeeds();
}

#[test]
#[ignore = "soak: a further case"]
fn service_logs_skip_tasks_without_a_container_and_end_with_a_job() {
    let lab = Lab::cluster("job-logs", 1, 0);
    let (host, image) = (lab.host(1), lab.image());
    let mount = "--mount type=bind,source=/missing,target=/m";
    host.cli(&format!("service create -d --name bad {mount} {image} true")).ok();
    eventually("a task has failed", TIMEOUT, || {
        host.cli("service ps --no-trunc bad").has("/missing")
    });
    assert_eq!(host.cli("service logs bad").ok(), "");

    let job = "--mode replicated-job --replicas 3 --max-concurrent 1";
    host.cli(&format!("service create -d --name job {job} {image} echo done")).ok();
    let mut follower = Follower::start(&lab, "service logs -f --raw job");
    follower.succeeds();
    assert_eq!(follower.text(), "done\n".repeat(3));
}

#[test]
#[ignore = "soak: a further case"]
fn followers_block_neither_a_node_nor_a_container() {
    let lab = Lab::cluster("followers", 1, 0);
    let host = lab.host(1);
    lab.service("talk", &["--replicas", "5"], &["sh", "-c", "echo hello; exec sleep 1000"]);
    // More streams than a connection carries, and more followers than a shim has connections.
    let followers: Vec<_> =
        (0..27).map(|_| Follower::start(&lab, "service logs -f talk")).collect();
    followers.iter().for_each(|follower| follower.hears("hello", 5));
    assert_eq!(host.cli("service logs talk").ok().lines().count(), 5);
    host.cli(&format!("kill {}", host.containers("talk")[0].id())).ok();
    host.kill9();
    followers[0].hears("lost the connection to the daemon", 1);
    host.start();
}

#[test]
fn both_log_formats_survive_a_torn_end() {
    let lab = Lab::alone("torn-log", 1);
    let host = lab.host(1);
    run(
        &lab,
        "--name talk --log-driver json-file",
        "test -e /seen && echo after || echo before; : >/seen",
    )
    .ok();
    let json = host.cli("inspect -f {{.LogPath}} talk").ok();
    append(&json, b"{\"log\":\"to\0\0\0");
    append(&json.replace("json.log", "log"), &[0; 3001]);
    host.cli("start -a talk").ok();
    let logs = host.cli("logs talk");
    assert_eq!(logs.ok(), "before\nafter");
    assert!(logs.stderr.contains("damaged"), "{logs}");
    let line = |line| serde_json::from_str::<serde_json::Value>(line).unwrap()["log"].clone();
    let text = fs::read_to_string(json).unwrap();
    assert_eq!(text.lines().map(line).collect::<Vec<_>>(), ["before\n", "after\n"]);
}

#[test]
fn full_disk_loses_no_attached_output_and_leaves_a_mark_in_the_log() {
    let lab = Lab::new("full-log", 1);
    let host = lab.host(1);
    let dir = host.state_dir().join("containers").display().to_string();
    host.sh(&format!("mkdir -p {dir}; mount -t tmpfs -o size=2m weft {dir}")).ok();
    host.start();
    assert_eq!(run(&lab, "--name big", "yes | head -c 4000000").stdout.len(), 4_000_000);
    let logs = host.cli("logs big");
    assert!(logs.stderr.contains("the disk was full"), "{}", logs.stderr);
}

#[test]
fn log_without_room_for_a_header_is_marked_and_continues() {
    let lab = Lab::new("no-room", 1);
    let host = lab.host(1);
    let dir = host.state_dir().join("containers").display().to_string();
    host.sh(&format!("mkdir -p {dir}; mount -t tmpfs -o size=2m weft {dir}")).ok();
    host.start();
    let quiet = sleeper(&lab, "quiet", "--log-opt max-size=4k --log-opt max-file=1");
    let logs_show = |output: &str| {
        eventually("the log has the output and one notice", TIMEOUT, || {
            let logs = host.cli("logs quiet");
            let has_notice = logs.stderr.matches("the disk was full").count() == 1;
            if has_notice && logs.stdout == output { Ok(()) } else { Err(logs.to_string()) }
        });
    };

    host.sh(&format!("cd {dir}/*/ && ! cat /dev/zero >filler")).ok();
    quiet.sh("echo lost >/proc/1/fd/1").ok();
    logs_show("");

    // The output does not fit into the file, so the rotation deletes the mark.
    let log = format!("{dir}/*/log");
    let inode = || host.sh(&format!("stat -c %i {log}")).text();
    let first = inode();
    quiet.sh("yes | dd bs=4096 count=1 iflag=fullblock >/proc/1/fd/1").ok();
    eventually("the log is rotated", TIMEOUT, || match inode() {
        Ok(now) if Ok(&now) != first.as_ref() => Ok(()),
        same => Err(format!("{same:?}")),
    });
    logs_show("");

    host.sh(&format!("rm {dir}/*/filler")).ok();
    quiet.sh("echo kept >/proc/1/fd/1").ok();
    logs_show("kept\n");
}

#[test]
fn crowded_sockets_refuse_followers_and_serve_commands() {
    // This process and the daemon each hold about a thousand connections.
    let (soft, hard) = getrlimit(Resource::RLIMIT_NOFILE).unwrap();
    setrlimit(Resource::RLIMIT_NOFILE, soft.max(4096).min(hard), hard).unwrap();
    let lab = Lab::new("crowd", 1);
    let (host, docker) = (lab.host(1), lab.dir().join("docker.sock"));
    host.start_with(&["--docker-socket", docker.to_str().unwrap()]);
    host.wait_until_ready();
    let crowd = |path: PathBuf, count| -> Vec<_> {
        (0..count).map(|_| UnixStream::connect(&path).unwrap()).collect()
    };
    let idle = crowd(host.run_dir().join("weft.sock"), 260);
    host.cli("events --until 0s").refused(1, &["too many clients"]);
    host.cli("ps").ok();

    let get = |path: &str| {
        let (mut socket, mut status) = (UnixStream::connect(&docker).unwrap(), [0; 12]);
        write!(socket, "GET {path} HTTP/1.1\r\nHost: weft\r\n\r\n").unwrap();
        socket.read_exact(&mut status).unwrap();
        String::from_utf8_lossy(&status[9..]).into_owned()
    };
    assert_eq!(get("/events"), "200");
    drop(idle);
    let _idle = crowd(docker.clone(), 965);
    assert_eq!([get("/events"), get("/containers/json")], ["503", "200"]);
}
