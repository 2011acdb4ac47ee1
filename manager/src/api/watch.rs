//! The watch service.

mod events;

use std::{
    collections::{BTreeMap, VecDeque},
    pin::Pin,
    sync::Arc,
};

use futures::{Stream, StreamExt as _, stream};
use tokio::{sync::watch, time::Instant};
use tonic::{Code, Request, Response, Status};
use weft_model::{
    NodeId, State,
    spec::{Field, Invalid},
    team::User,
};
use weft_proto::{
    convert::{
        details::with_reason,
        environment::shown_to,
        network,
        reason::Reason,
        service,
        status::{hinted, invalid},
        task,
    },
    v1::{
        ManagerStatus, WatchKind, WatchRequest, WatchResponse, watch_response::Object,
        watch_service_server::WatchService,
    },
};

use self::events::{Event, Filter, Subject, WORDS};
use super::{Answer, Api, nodes};
use crate::{
    gate::Caller,
    history::{Next, Step},
    manager::Manager,
    resolve,
    shared::no_leader,
};

/// The kinds of a watch that names none. Such programs expect no others.
const DEFAULT: [&str; 4] = ["node", "network", "service", "task"];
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
            state: None,
            ready: VecDeque::new(),
            bookmarks: request.bookmarks,
            ended: false,
            managers: BTreeMap::new(),
            user: match caller.get() {
                Some(Caller::User(user)) => Some(Arc::clone(user)),
                _ => None,
            },
            resumed_for: (request.from_revision > 0).then(|| request.service.clone()),
        };
        if watching.seen == 0 {
            watching.list();
        } else if matches!(watching.manager.core.history.after(watching.seen), Next::Lost) {
            watching.take_from_log().await?;
        }
        let changes = stream::unfold(watching, |mut watching| async move {
            let next = watching.next().await?;
            Some((next, watching))
        });
        let shown = changes.map(move |change| change.map(|change| shown_to(&caller, change)));
        Ok(Response::new(Box::pin(shown)))
    }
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
        let is_wanted = |word: &&str| {
            request.objects.iter().any(|it| it == word)
                || request.objects.is_empty() && DEFAULT.contains(word)
                || request.with_faults && *word == "fault"
        };
        let WatchRequest { skip_other_services, skip_derived, .. } = *request;
        Ok(Self {
            words: WORDS.into_iter().filter(is_wanted).collect(),
            service,
            skip_other_services,
            skip_derived,
        })
    }
}

/// An open watch. It reads the history only when its client requests more, so a slow client costs
/// nothing until it has fallen behind the history.
struct OpenWatch {
    manager: Manager,
    newest: watch::Receiver<u64>,
    filter: Filter,
    seen: u64,
    /// The state of that revision, after the first step.
    state: Option<Arc<State>>,
    ready: VecDeque<Queued>,
    /// Whether to send bookmarks while nothing changes.
    bookmarks: bool,
    /// Whether the last message was an error.
    ended: bool,
    /// The status of each manager that the client has last received, and whether its disk was full.
    managers: BTreeMap<NodeId, (ManagerStatus, bool)>,
    /// The caller, with the rights that it had when the watch began.
    user: Option<Arc<User>>,
    /// The text that selects a service, until a resumed watch has taken its first step.
    resumed_for: Option<String>,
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
        let state = self.manager.seen(self.manager.core.history.newest());
        let wanted = self.filter.events(&State::default(), &state).into_iter();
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
                    let (kind, object) = (event.0.into(), self.object(event.1, &state));
                    return Ok(WatchResponse { revision, kind, object });
                }
                Some(Queued::Bookmark) => return Ok(self.bookmark()),
                None => {}
            }
            self.newest.mark_unchanged();
            match self.manager.core.history.after(self.seen) {
                Next::Step(step) => {
                    self.take(&step)?;
                    tokio::task::coop::consume_budget().await;
                }
                Next::Wait if self.take_managers() => {}
                Next::Lost => {
                    self.take_from_log().await?;
                    tokio::task::coop::consume_budget().await;
                }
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
    fn take(&mut self, step: &Step) -> Result<(), Status> {
        self.check_selection(step)?;
        let [before, after] =
            [&step.before, &step.after].map(|it| self.manager.seen(Arc::clone(it)));
        let wanted = self.filter.events(&before, &after);
        let last = wanted.len().saturating_sub(1);
        for (index, event) in wanted.into_iter().enumerate() {
            let revision = if index == last { step.revision } else { self.seen };
            // The objects that a removed one refers to may have been removed as well.
            let state = if event.0 == WatchKind::Removed { &before } else { &after };
            let state = Arc::clone(state);
            self.ready.push_back(Queued::Change { event, state, revision });
        }
        self.seen = step.revision;
        self.state = Some(Arc::clone(&step.after));
        Ok(())
    }

    /// Checks that the client's cache is of the objects that this watch selects. No event would correct it.
    fn check_selection(&mut self, step: &Step) -> Result<(), Status> {
        let has_other_rights = |state: &State| {
            self.user.as_ref().is_some_and(|own| {
                state.user(&own.name).is_ok_and(|then| then.id == own.id && then.grant != own.grant)
            })
        };
        if has_other_rights(&step.before) || has_other_rights(&step.after) {
            return Err(start_again("the user's grant has changed".to_owned()));
        }
        let Some(text) = self.resumed_for.take().filter(|text| !text.is_empty()) else {
            return Ok(());
        };
        let before = self.manager.seen(Arc::clone(&step.before));
        match resolve::service(&before, &text) {
            Ok(then) if Some(then.id) != self.filter.service => {
                Err(start_again(format!("service {} has been created anew", then.spec.name)))
            }
            Ok(_) | Err(_) => Ok(()),
        }
    }

    async fn take_from_log(&mut self) -> Result<(), Status> {
        let core = &self.manager.core;
        let step = core.history.replay(&core.store, self.seen, self.state.take()).await;
        self.take(&step.ok_or_else(|| lost(self.seen))?)
    }

    /// Queues the managers whose part in Raft has changed, which no state shows. Returns whether there are any.
    fn take_managers(&mut self) -> bool {
        let (state, revision) = (self.manager.core.history.newest(), self.seen);
        if self.filter.words.contains(&"node") && state.revision() == revision {
            let status = self.manager.store().status();
            let changed = state.manager_nodes().filter(|it| {
                let node = nodes::shown(&state, it, &status);
                node.manager.map(|it| (it, node.disk_full)).as_ref() != self.managers.get(&it.id)
            });
            self.ready.extend(changed.map(|it| Queued::Change {
                event: (WatchKind::Updated, Subject::Node(it.id)),
                state: Arc::clone(&state),
                revision,
            }));
        }
        !self.ready.is_empty()
    }

    fn object(&mut self, subject: Subject, state: &State) -> Option<Object> {
        Some(match subject {
            Subject::Node(id) => {
                let node = nodes::shown(state, state.node(id)?, &self.manager.store().status());
                self.managers.extend(node.manager.clone().map(|it| (id, (it, node.disk_full))));
                Object::Node(node)
            }
            Subject::Network(id) => Object::Network(network::network(state, state.network(id)?)),
            Subject::Service(id) => Object::Service(service::service(state, state.service(id)?)),
            Subject::Task(id) => Object::Task(task::task(state, state.task(id)?)),
            Subject::Built(object) => *object,
        })
    }
}

fn lost(revision: u64) -> Status {
    start_again(format!("the changes after revision {revision} are no longer kept"))
}

fn start_again(message: String) -> Status {
    let status = hinted(Code::OutOfRange, message, Some(START_AGAIN));
    with_reason(status, Reason::RevisionNotKept)
}

fn future(revision: u64, newest: u64) -> Status {
    let message = format!("revision {revision} is in the future: the newest is {newest}");
    with_reason(hinted(Code::OutOfRange, message, Some(START_AGAIN)), Reason::RevisionInFuture)
}
