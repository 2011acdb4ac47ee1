//! The messages to one receiver.

use std::{sync::Arc, time::Duration};

use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;
use tracing::{info, warn};
use weft_manager_health::{
    Severity,
    news::{Backlog, Item, Observer, word},
};
use weft_model::{
    Command, Time,
    team::{AlertFormat, AlertProgress, AlertReceiver},
};

use crate::{
    https::webhook::{self, Entry},
    manager::Manager,
};

/// With the interval of the looks, a heartbeat comes each minute.
const HEARTBEAT: Duration = Duration::from_secs(55);
const RETRY: Duration = Duration::from_secs(15);

/// The problems and the state of leadership at one check of the cluster.
pub(super) struct Outlook<'a> {
    pub observer: Option<&'a Observer>,
    pub has_leader: bool,
    /// Whether it has had no leader for long.
    pub is_leaderless: bool,
    pub now: Time,
}

pub(super) struct Delivery {
    receiver: Arc<AlertReceiver>,
    told: Told,
    backlog: Backlog,
    not_before: Instant,
    request: Option<AbortOnDropHandle<Told>>,
}

#[derive(Clone)]
struct Told {
    /// Ahead of the state while that cannot be written.
    progress: AlertProgress,
    /// This manager's report that it has no leader, which cannot be in the state.
    leaderless: Option<Entry>,
}

impl Delivery {
    pub fn new(receiver: &Arc<AlertReceiver>) -> Self {
        let told = Told { progress: receiver.progress.clone(), leaderless: None };
        Self {
            receiver: Arc::clone(receiver),
            told,
            backlog: Backlog::default(),
            not_before: Instant::now(),
            request: None,
        }
    }

    pub fn is_for(&self, receiver: &AlertReceiver) -> bool {
        self.receiver.created == receiver.created
    }

    /// Takes the result of the last request, and what another leader has sent.
    pub async fn catch_up(&mut self, stored: &AlertProgress) {
        if let Some(request) = self.request.take_if(|request| request.is_finished())
            && let Ok(told) = request.await
        {
            if !told.progress.error.is_empty() {
                self.not_before = Instant::now() + RETRY;
            }
            self.told = told;
        }
        if stored.sent > self.told.progress.sent {
            self.told.progress = stored.clone();
        }
    }

    pub fn send_news(&mut self, manager: &Manager, outlook: &Outlook<'_>) {
        match outlook.observer {
            Some(observer) => {
                observer.update_backlog(&mut self.backlog, &self.told.progress, outlook.now)
            }
            None => self.backlog = Backlog::default(),
        }
        if self.request.is_some() || self.not_before > Instant::now() {
            return;
        }
        let mut next = self.told.clone();
        if self.receiver.format == AlertFormat::Heartbeat {
            if outlook.observer.is_some() {
                self.not_before = Instant::now() + HEARTBEAT;
                self.start(manager.clone(), Vec::new(), next);
            }
            return;
        }
        let ended = next.leaderless.take_if(|_| outlook.has_leader);
        let mut entries = Vec::from_iter(ended.map(|told| Entry {
            status: "resolved",
            hint: String::new(),
            ..told
        }));
        if outlook.is_leaderless && next.leaderless.is_none() {
            entries.push(next.leaderless.insert(leaderless(manager, outlook.now)).clone());
        }
        if let Some(observer) = outlook.observer {
            let items = observer.news(&self.backlog, &mut next.progress, outlook.now);
            entries.extend(items.into_iter().map(entry));
        }
        if !entries.is_empty() {
            self.start(manager.clone(), entries, next);
        }
    }

    fn start(&mut self, manager: Manager, entries: Vec<Entry>, next: Told) {
        let receiver = Arc::clone(&self.receiver);
        let mut told = self.told.clone();
        self.request = Some(AbortOnDropHandle::new(weft_proto::task::spawn(async move {
            let name = &receiver.name;
            match webhook::send(&receiver, &manager.cluster().to_string(), &entries).await {
                Ok(()) => {
                    for Entry { status, subject, text, .. } in &entries {
                        info!(receiver = name, status, subject, reason = text, "sent an alert");
                    }
                    told = next;
                    told.progress.error.clear();
                }
                Err(error) => {
                    warn!(receiver = name, error, "failed to send an alert");
                    told.progress.error = error;
                }
            }
            record(&manager, name, &told.progress).await;
            told
        })));
    }
}

async fn record(manager: &Manager, name: &str, progress: &AlertProgress) {
    if manager.is_leader()
        && manager.view().alert(name).is_ok_and(|stored| stored.progress != *progress)
    {
        let note = Command::NoteAlert { name: name.to_owned(), progress: progress.clone() };
        if let Err(status) = manager.core.write(vec![note]).await {
            warn!(
                receiver = name,
                error = status.message(),
                "failed to record an alert; the next leader may repeat it"
            );
        }
    }
}

fn entry(item: Item) -> Entry {
    let Item { id, is_resolved, subject, cause, severity, text, hint } = item;
    let status = if is_resolved { "resolved" } else { "problem" };
    Entry { id, status, subject, cause, severity: word(severity), text, hint }
}

/// The number of messages cannot be recorded without a leader, so the time tells these alerts apart.
fn leaderless(manager: &Manager, now: weft_model::Time) -> Entry {
    let state = manager.view();
    let name = state.node(manager.node()).map_or("", |node| &node.description.hostname);
    Entry {
        id: format!("{}/cluster", now.0 / 1000),
        status: "problem",
        subject: "cluster".to_owned(),
        cause: "quorum".to_owned(),
        severity: word(Severity::Critical),
        text: format!("manager {name} has had no leader for about a minute"),
        hint: format!("on {name}: weft doctor"),
    }
}
