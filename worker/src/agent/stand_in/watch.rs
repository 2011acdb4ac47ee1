//! The loop of the stand-in.

use std::{
    collections::BTreeMap,
    error::Error,
    fs, io,
    os::fd::AsFd as _,
    path::{Path, PathBuf},
    process::ExitCode,
    time::Duration,
};

use nix::sys::socket::{Backlog, listen};
use tokio::{
    io::AsyncReadExt as _,
    net::{UnixListener, UnixStream},
    signal::unix::{SignalKind, signal},
    time::{Instant, sleep, timeout},
};
use tonic::Status;
use weft_identity::{Identity, LiveIdentity};
use weft_model::{TaskId, TaskState, command::TaskReport, object::DAEMON_GRACE};
use weft_proto::convert::status::is_not_member;
use weft_worker_runtime::{ContainerId, Phase, saved_phase};

use super::{ANSWER_WITHIN, Ending, Orders, Reporter, SOCKET, WITHDRAW_WITHIN};
use crate::agent::report::task_report;

/// Longest interval between two reports.
const BEAT: Duration = Duration::from_secs(1);
/// Interval at which the containers are checked, and a report that failed is repeated.
const POLL: Duration = Duration::from_millis(200);

/// Runs the process. Standard input has its orders, and standard output is its listening socket.
pub fn main(run_dir: &Path) -> ExitCode {
    match run(run_dir) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: only the daemon can start this process: {error}");
            ExitCode::FAILURE
        }
    }
}

fn run(run_dir: &Path) -> Result<(), Box<dyn Error>> {
    let listener = io::stdout().as_fd().try_clone_to_owned()?;
    let listener = std::os::unix::net::UnixListener::from(listener);
    // Makes this process the peer of new connections, so that a daemon can end it if it hangs.
    listen(&listener, Backlog::MAXCONN)?;
    let mut input = Vec::new();
    io::Read::read_to_end(&mut io::stdin(), &mut input)?;
    let orders: Orders = weft_proto::msgpack::decode(&input)?;
    let [chain, key, roots] = &orders.identity;
    let identity = LiveIdentity::new(Identity::from_pem(chain, key, roots)?);
    identity.update_private_paths(|paths| paths.clone_from(&orders.private_paths));
    weft_identity::Proxy::set(orders.proxy.clone());
    identity.use_extra_port(orders.extra_port);
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let listener = UnixListener::from_std(listener)?;
        let mut terminate = signal(SignalKind::terminate())?;
        let reporter = |manager: &_| Reporter::new(&identity, *manager, &orders.boot);
        let mut watch = Watch {
            managers: orders.managers.iter().filter_map(reporter).collect(),
            run_dir: run_dir.to_owned(),
            state_dir: orders.state_dir,
            tasks: orders.tasks.into_iter().map(|task| (task, false)).collect(),
            ended: Vec::new(),
        };
        // At a shutdown the containers get the signal, too, and their ends are not their own.
        let (withdraw, _client) = tokio::select! {
            biased;
            _ = terminate.recv() => (true, None),
            (byte, client) = request(&listener) => (byte == Ending::Withdraw as u8, Some(client)),
            () = watch.keep() => (false, None),
        };
        if withdraw {
            // Without an answer, the managers notice the missing reports.
            let _ = timeout(WITHDRAW_WITHIN, watch.withdraw()).await;
        }
        Ok(fs::remove_file(run_dir.join(SOCKET))?)
    })
}

/// Waits for a client that writes an [`Ending`].
async fn request(listener: &UnixListener) -> (u8, UnixStream) {
    loop {
        if let Ok((mut client, _)) = listener.accept().await
            && let Ok(Ok(byte)) = timeout(ANSWER_WITHIN, client.read_u8()).await
        {
            return (byte, client);
        }
        sleep(POLL).await;
    }
}

struct Watch {
    /// The one that answered last comes first.
    managers: Vec<Reporter>,
    run_dir: PathBuf,
    state_dir: PathBuf,
    /// Tasks that are not known to have ended, and whether their process was missing at the last
    /// check.
    tasks: BTreeMap<TaskId, bool>,
    /// Ends that no manager has confirmed.
    ended: Vec<TaskReport>,
}

impl Watch {
    /// Reports until the managers need no more reports, or the grace period is over.
    async fn keep(&mut self) {
        let (mut answered, mut remaining) = (Instant::now(), DAEMON_GRACE);
        let mut is_due = true;
        while answered.elapsed() < remaining + ANSWER_WITHIN {
            self.check_containers();
            if is_due || !self.ended.is_empty() {
                match self.report(false).await {
                    Ok(Some(time)) => (answered, remaining) = (Instant::now(), time),
                    Ok(None) => return,
                    Err(_) => {}
                }
            }
            sleep(POLL).await;
            is_due = answered.elapsed() + POLL >= BEAT;
        }
    }

    async fn withdraw(&mut self) {
        while self.report(true).await.is_err() {
            sleep(POLL).await;
        }
    }

    async fn report(&mut self, withdraw: bool) -> Result<Option<Duration>, Status> {
        let Some(manager) = self.managers.first_mut() else { return Ok(None) };
        match manager.report(self.ended.clone(), withdraw).await {
            Ok(remaining) => {
                self.ended.clear();
                Ok(remaining)
            }
            Err(status) if is_not_member(&status) => Ok(None),
            Err(status) => {
                self.managers.rotate_left(1);
                Err(status)
            }
        }
    }

    fn check_containers(&mut self) {
        self.tasks.retain(|task, was_missing| {
            let id = ContainerId::new(task.to_string()).ok();
            let exit_code = match id.and_then(|id| saved_phase(&self.run_dir, &self.state_dir, &id))
            {
                Some(Phase::Exited(exit)) => Some(exit.code),
                // The shim saves the result a moment after the end.
                None if std::mem::replace(was_missing, true) => None,
                Some(_) | None => return true,
            };
            self.ended.push(end_of(*task, exit_code));
            false
        });
    }
}

fn end_of(task: TaskId, exit_code: Option<i32>) -> TaskReport {
    let (state, message, error) = match exit_code {
        Some(0) => (TaskState::Complete, "finished", String::new()),
        Some(code) => (TaskState::Failed, "failed", format!("task: non-zero exit ({code})")),
        None => (TaskState::Failed, "failed", "the container no longer exists".to_owned()),
    };
    TaskReport { error, exit_code, ..task_report(task, state, message) }
}
