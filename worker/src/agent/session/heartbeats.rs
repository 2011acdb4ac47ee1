//! Heartbeats have a task of their own, because the session waits for the disk.

use std::time::Duration;

use tokio::{sync::mpsc, time::MissedTickBehavior};
use tokio_util::task::AbortOnDropHandle;
use weft_proto::session::FromWorker;

/// Heartbeats that are sent while the session is stuck. After them, a node whose disk has failed
/// counts as lost.
const UNCONFIRMED_MAX: usize = 60;

pub(super) struct Heartbeats {
    sent: mpsc::Receiver<Result<(), String>>,
    _task: AbortOnDropHandle<()>,
}

impl Heartbeats {
    pub(super) fn start(up: mpsc::Sender<FromWorker>, interval: Duration) -> Self {
        let (results, sent) = mpsc::channel(UNCONFIRMED_MAX);
        let task = weft_proto::task::spawn(async move {
            let mut beat = tokio::time::interval(interval);
            beat.set_missed_tick_behavior(MissedTickBehavior::Delay);
            while let Ok(result) = results.reserve().await {
                beat.tick().await;
                result.send(super::send(&up, FromWorker::Heartbeat).await);
            }
        });
        Self { sent, _task: AbortOnDropHandle::new(task) }
    }

    /// Waits for a heartbeat, and allows more of them. Fails if one could not be sent.
    pub(super) async fn confirm(&mut self) -> Result<(), String> {
        let mut results = Vec::new();
        match self.sent.recv_many(&mut results, UNCONFIRMED_MAX).await {
            0 => Err("the heartbeats have ended".to_owned()),
            _ => results.into_iter().collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn stuck_session_has_heartbeats_for_a_minute() {
        let (up, manager) = mpsc::channel(1000);
        let mut heartbeats = Heartbeats::start(up, Duration::from_secs(1));
        for expected in [60, 120] {
            tokio::time::sleep(Duration::from_secs(300)).await;
            assert_eq!(manager.len(), expected);
            heartbeats.confirm().await.unwrap();
        }
    }
}
