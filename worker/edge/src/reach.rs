//! Finds out whether this node reaches any task, for the health checks of load balancers.

use std::{
    io::ErrorKind,
    net::SocketAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use tokio::{net::TcpStream, task::JoinSet, time::timeout};

use crate::{table::Table, upstream::CONNECT_WITHIN};

const INTERVAL: Duration = Duration::from_secs(1);
/// Most tasks that one round asks.
const SAMPLE: usize = 32;

#[derive(Default)]
pub struct Reach(Arc<Mutex<Rounds>>);

#[derive(Default)]
struct Rounds {
    is_cut_off: bool,
    is_running: bool,
    ended: Option<Instant>,
}

impl Reach {
    /// Returns whether no task has answered in the last round, and begins the next one.
    pub fn is_cut_off(&self, table: &Table) -> bool {
        let mut rounds = self.0.lock();
        if !rounds.is_running && rounds.ended.is_none_or(|ended| ended.elapsed() >= INTERVAL) {
            rounds.is_running = true;
            let tasks = Vec::from_iter(table.tasks().map(|task| task.address).take(SAMPLE));
            let rounds = Arc::clone(&self.0);
            tokio::spawn(async move {
                let is_cut_off = !tasks.is_empty() && !any_answers(tasks).await;
                let ended = Some(Instant::now());
                *rounds.lock() = Rounds { is_cut_off, is_running: false, ended };
            });
        }
        rounds.is_cut_off
    }
}

/// The kernel of a task refuses port 0, so its program sees nothing, and may also be broken: that is the
/// same at all nodes.
async fn any_answers(tasks: Vec<SocketAddr>) -> bool {
    let mut attempts = JoinSet::new();
    for task in tasks {
        attempts.spawn(timeout(CONNECT_WITHIN, TcpStream::connect((task.ip(), 0))));
    }
    while let Some(attempt) = attempts.join_next().await {
        if let Ok(Ok(Err(error))) = attempt
            && error.kind() == ErrorKind::ConnectionRefused
        {
            return true;
        }
    }
    false
}
