//! Tests of the userspace WireGuard process: adoption, restart and removal.

use std::{os::unix::net::UnixListener, path::Path, thread, time::Duration};

use nix::{
    sched::{CloneFlags, unshare},
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use tokio::time::timeout;
use weft_model::WireguardBackend;
use weft_overlay::wireguard::{Client, Config, Identity, Key, SOCKET};
use weft_worker::network::tunnel::{Choice, WireguardConfig};
use weft_worker::{helper::HelperError, network::tunnel::Process};

/// Maximum time until a killed process is replaced.
const BACK: Duration = Duration::from_secs(1);

fn wire(program: &str, run_dir: &Path) -> Process {
    let mut process = Process::new(run_dir);
    process.supervisor.set_program(program.as_ref());
    process
}

fn pid(run_dir: &Path) -> Pid {
    let status = Client::connect(run_dir).expect("running").status().expect("response");
    Pid::from_raw(status.pid.cast_signed())
}

/// Whether the process responds. A killed one still accepts connections for a moment.
fn answers(run_dir: &Path) -> bool {
    Client::connect(run_dir).is_ok_and(|mut client| client.status().is_ok())
}

fn is_there(pid: Pid) -> bool {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    stat.rsplit(") ").next().is_some_and(|rest| !rest.is_empty() && !rest.starts_with('Z'))
}

#[tokio::test]
async fn process_outlives_its_daemon_and_is_restarted_after_a_crash() {
    let run = tempfile::tempdir().expect("tempdir");
    let mut first = wire(crate::HELPER, run.path());
    first.ensure().await.expect("start");
    let started = pid(run.path());
    first.ensure().await.expect("already running");
    drop(first);
    let mut next = wire(crate::HELPER, run.path());
    next.ensure().await.expect("adopted");
    assert_eq!(pid(run.path()), started);
    kill(started, Signal::SIGKILL).expect("own process");
    let back = async {
        next.supervisor.ended().await;
        while next.ensure().await.is_err() || !answers(run.path()) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(BACK, back).await.expect("in time");
    let again = pid(run.path());
    assert_ne!(again, started);
    next.supervisor.stop().await;
    assert!(!is_there(again));
    assert!(Client::connect(run.path()).is_err());
    next.supervisor.stop().await;
}

#[tokio::test]
async fn only_a_hanging_process_is_replaced() {
    let run = tempfile::tempdir().expect("tempdir");
    let mut process = wire(crate::HELPER, run.path());
    process.ensure().await.expect("start");
    let started = pid(run.path());
    process.end_if_hung().await;
    assert!(is_there(started));
    kill(started, Signal::SIGSTOP).expect("own process");
    process.end_if_hung().await;
    timeout(BACK, async {
        while is_there(started) || process.ensure().await.is_err() || !answers(run.path()) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    })
    .await
    .expect("in time");
    assert_ne!(pid(run.path()), started);
    process.supervisor.stop().await;
}

#[tokio::test]
async fn process_is_stopped_without_adoption() {
    let run = tempfile::tempdir().expect("tempdir");
    wire(crate::HELPER, run.path()).ensure().await.expect("start");
    let started = pid(run.path());
    wire(crate::HELPER, run.path()).supervisor.stop().await;
    assert!(!is_there(started));
}

#[tokio::test]
async fn exiting_process_is_not_adopted() {
    let run = tempfile::tempdir().expect("tempdir");
    let dying = UnixListener::bind(run.path().join(SOCKET)).expect("a socket");
    // Accepts the connection and exits without a response.
    let death = thread::spawn(move || drop(dying.accept()));
    let mut process = wire(crate::HELPER, run.path());
    process.ensure().await.expect("restarted");
    assert!(answers(run.path()));
    process.supervisor.stop().await;
    death.join().expect("a connection");
}

#[tokio::test]
async fn lanes_of_a_running_process_are_kept() {
    // The process binds ports, which are free in a new namespace.
    unshare(CloneFlags::CLONE_NEWNET).expect("root");
    let run = tempfile::tempdir().expect("tempdir");
    let mut process = wire(crate::HELPER, run.path());
    process.ensure().await.expect("start");
    let settings = WireguardConfig { engine: Some(WireguardBackend::Userspace), lanes: Some(1) };
    let chosen = || Choice::new(settings).expect("choice").keeping_lanes(run.path()).lanes;
    assert_eq!(chosen(), 1, "no settings yet");
    let ports = vec![51_820, 51_822, 51_824];
    let identity = Identity { private_key: Key([8; 32]), address: [100, 64, 0, 2].into(), ports };
    let config = Config { identities: vec![identity], ..Config::default() };
    Client::connect(run.path()).expect("running").set(config).expect("settings are accepted");
    assert_eq!(chosen(), 3);
    process.supervisor.stop().await;
    assert_eq!(chosen(), 1, "the process has exited");
}

#[tokio::test]
async fn crashing_process_is_restarted_with_a_delay() {
    let run = tempfile::tempdir().expect("tempdir");
    let mut process = wire("/bin/true", run.path());
    let error = process.ensure().await.expect_err("no socket");
    assert!(matches!(error, HelperError::Silent(..)), "{error:?}");
    // On a busy machine, a start can take longer than the first delays.
    let delayed =
        async { while !matches!(process.ensure().await, Err(HelperError::Waiting(_))) {} };
    timeout(Duration::from_secs(30), delayed).await.expect("restart is delayed");
    let error = wire("/nowhere/weft", run.path()).ensure().await.expect_err("no such program");
    assert!(matches!(error, HelperError::Start(..)), "{error:?}");
    assert!(
        timeout(Duration::from_millis(1), process.supervisor.ended()).await.is_err(),
        "no process to stop"
    );
}
