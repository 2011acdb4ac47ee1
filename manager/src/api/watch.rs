//! The watch service.

use std::{collections::VecDeque, pin::Pin, sync::Arc};

use futures::{Stream, StreamExt as _, stream};
use tokio::{sync::watch, time::Instant};
use tonic::{Code, Request, Response, Status};
use weft_model::{
    ServiceId, State,
    spec::{Field, Invalid},
};
use weft_proto::{
    convert::{
        details::with_reason,
        environment::shown_to,
        fault, network,
        reason::Reason,
        service,
        status::{hinted, invalid},
        task,
    },
    v1::{
        WatchKind, WatchRequest, WatchResponse, watch_response, watch_service_server::WatchService,
    },
};

use super::{Answer, Api, nodes};
use crate::{
    history::{Event, Next, Object, Step, listing},
    manager::Manager,
    resolve,
    shared::no_leader,
};

/// Valid values of `WatchRequest.objects`.
const WORDS: [&str; 5] = ["node", "network", "service", "task", "fault"];

/// Hint for a revision from which a watch cannot continue.
const START_AGAIN: &str = "start again from revision 0";

type Changes = Pin<Box<dyn Stream<Item = Result<WatchResponse, Status>> + Send>>;

#[tonic::async_trait]
impl WatchService for Api {
    type WatchStream = Changes;

    async fn watch(&self, request: Request<WatchRequest>) -> Answer<Changes> {
        let manager = self.manager()?;
        let (_, caller, request) = request.into_parts();
        // Include everything that the caller may already have seen.
        let state = manager.current().await?;
        let filter = Filter::new(&state, &request)?;
        // The revision is from another cluster, or from before a recovery.
        if request.from_revision > state.revision() {
            return Err(future(request.from_revision, state.revision()));
        }
        let mut watching = OpenWatch {
            newest: manager.core.history.watch(),
            manager,
            filter,
            seen: request.from_revision,
            ready: VecDeque::new(),
            bookmarks: request.bookmarks,
            ended: false,
        };
        if watching.seen == 0 {
            watching.list();
        } else if matches!(watching.manager.core.history.after(watching.seen), Next::Lost) {
            return Err(lost(watching.seen));
        }
        let changes = stream::unfold(watching, |mut watching| async move {
            let next = watching.next().await?;
            Some((next, watching))
        });
        let shown = changes.map(move |change| change.map(|change| shown_to(&caller, change)));
        Ok(Response::new(Box::pin(shown)))
    }
}

/// The objects that the caller has selected.
struct Filter {
    /// Some of [`WORDS`]; empty for all.
    objects: Vec<String>,
    service: Option<ServiceId>,
    skip_other_services: bool,
    /// Clients of earlier releases do not expect faults among all objects.
    faults: bool,
}

impl Filter {
    fn new(state: &State, request: &WatchRequest) -> Result<Self, Status> {
        if let Some(bad) = request.objects.iter().find(|word| !WORDS.contains(&word.as_str())) {
            let reason = format!("must be one of {}", WORDS.join(", "));
            return Err(invalid(&Invalid::new(Field::WatchedObjects, bad, reason)));
        }
        let service = match request.service.as_str() {
            "" => None,
            text => Some(resolve::service(state, text)?.id),
        };
        let skip_other_services = request.skip_other_services;
        let faults = request.with_faults || request.objects.iter().any(|word| word == "fault");
        Ok(Self { objects: request.objects.clone(), service, skip_other_services, faults })
    }

    fn wants(&self, event: &Event) -> bool {
        let (word, of_service) = match &event.object {
            Object::Node(_) => ("node", true),
            Object::Network(_) => ("network", true),
            Object::Service(it) => {
                ("service", !self.skip_other_services || self.service == Some(it.id))
            }
            Object::Task(task) => ("task", self.service.is_none_or(|id| task.service == id)),
            Object::Fault(_) => return self.faults,
        };
        of_service && (self.objects.is_empty() || self.objects.iter().any(|it| it == word))
    }
}

/// An open watch. It reads the history only when its client requests more, so a slow client costs
/// nothing until it has fallen behind the history.
struct OpenWatch {
    manager: Manager,
    newest: watch::Receiver<u64>,
    filter: Filter,
    seen: u64,
    ready: VecDeque<Queued>,
    /// Whether to send bookmarks while nothing changes.
    bookmarks: bool,
    /// Whether the last message was an error.
    ended: bool,
}

/// A message that is built when its turn comes: those of all tasks may have gigabytes.
enum Queued {
    Change { event: Event, state: Arc<State>, revision: u64 },
    Bookmark,
}

impl OpenWatch {
    /// Queues all objects, followed by a bookmark. A client that is interrupted before the bookmark
    /// must start again.
    fn list(&mut self) {
        let state = self.manager.core.history.newest();
        let wanted = listing(&state).into_iter().filter(|event| self.filter.wants(event));
        let queued = |event| Queued::Change { event, state: Arc::clone(&state), revision: 0 };
        self.ready = wanted.map(queued).collect();
        self.seen = state.revision();
        self.ready.push_back(Queued::Bookmark);
    }

    fn bookmark(&self) -> WatchResponse {
        let kind = WatchKind::Bookmark.into();
        WatchResponse { revision: self.seen, kind, object: None }
    }

    async fn next(&mut self) -> Option<Result<WatchResponse, Status>> {
        if self.ended {
            return None;
        }
        let next = self.change_or_bookmark().await;
        self.ended = next.is_err();
        Some(next)
    }

    async fn change_or_bookmark(&mut self) -> Result<WatchResponse, Status> {
        let wait = self.manager.core.timings.bookmark;
        let mut until = Instant::now() + wait;
        loop {
            match self.ready.pop_front() {
                Some(Queued::Change { event, state, revision }) => {
                    return Ok(self.message(&event, &state, revision));
                }
                Some(Queued::Bookmark) => return Ok(self.bookmark()),
                None => {}
            }
            self.newest.mark_unchanged();
            match self.manager.core.history.after(self.seen) {
                Next::Step(step) => self.take(&step),
                Next::Lost => return Err(lost(self.seen)),
                Next::Wait => match tokio::time::timeout_at(until, self.newest.changed()).await {
                    Ok(Ok(())) => {}
                    Ok(Err(_)) => return Err(Status::unavailable("this manager is shutting down")),
                    Err(_) => {
                        self.check_leader().await?;
                        if self.bookmarks {
                            return Ok(self.bookmark());
                        }
                        until = Instant::now() + wait;
                    }
                },
            }
        }
    }

    /// Checks that this manager still receives changes: without a connection to the leader it would
    /// stay silent.
    async fn check_leader(&self) -> Result<(), Status> {
        let leadership = self.manager.store().leadership().borrow().clone();
        match leadership.leader {
            _ if leadership.is_leader() => self.manager.current().await.map(drop),
            Some(_) => Ok(()),
            None => Err(no_leader(&self.manager.core)),
        }
    }

    /// Queues the events of a step. Only the last message has the step's revision, so that a client
    /// that is interrupted earlier gets the whole step again.
    fn take(&mut self, step: &Step) {
        let wanted: Vec<_> = step.events.iter().filter(|event| self.filter.wants(event)).collect();
        let last = wanted.len().saturating_sub(1);
        for (index, event) in wanted.into_iter().enumerate() {
            let revision = if index == last { step.revision } else { self.seen };
            // The objects that a removed one refers to may have been removed as well.
            let state = if event.kind == WatchKind::Removed { &step.before } else { &step.after };
            let (event, state) = (event.clone(), Arc::clone(state));
            self.ready.push_back(Queued::Change { event, state, revision });
        }
        self.seen = step.revision;
    }

    fn message(&self, event: &Event, state: &Arc<State>, revision: u64) -> WatchResponse {
        let object = match &event.object {
            Object::Node(node) => {
                let status = self.manager.store().status();
                watch_response::Object::Node(nodes::shown(state, node, &status))
            }
            Object::Network(it) => watch_response::Object::Network(network::network(state, it)),
            Object::Service(it) => watch_response::Object::Service(service::service(state, it)),
            Object::Task(it) => watch_response::Object::Task(task::task(state, it)),
            Object::Fault(it) => watch_response::Object::Fault(fault::fault(state, it)),
        };
        WatchResponse { revision, kind: event.kind.into(), object: Some(object) }
    }
}

fn lost(revision: u64) -> Status {
    let message = format!("the changes after revision {revision} are no longer kept");
    let status = hinted(Code::OutOfRange, message, Some(START_AGAIN));
    with_reason(status, Reason::RevisionNotKept)
}

fn future(revision: u64, newest: u64) -> Status {
    let message = format!("revision {revision} is in the future: the newest is {newest}");
    with_reason(hinted(Code::OutOfRange, message, Some(START_AGAIN)), Reason::RevisionInFuture)
}
