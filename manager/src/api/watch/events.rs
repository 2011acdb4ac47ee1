//! The events between two states. An object has one if `List` would show it differently, also
//! where only a field has changed that is derived from other objects.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use weft_model::{NetworkId, NodeId, ServiceId, State, TaskId, secret::SecretKind, state::Pair};
use weft_proto::{
    convert::{fault, network, secret, service, task, team},
    v1::{WatchKind, watch_response::Object},
};

use crate::api::{alerts, bindings, devices, moves, policies, routes};

/// Valid values of `WatchRequest.objects`, with referenced objects first.
pub(super) const WORDS: [&str; 14] = [
    "node", "network", "secret", "config", "service", "task", "fault", "route", "policy", "device",
    "binding", "move", "user", "alert",
];

pub(super) struct Filter {
    /// Some of [`WORDS`].
    pub words: Vec<&'static str>,
    pub service: Option<ServiceId>,
    pub skip_other_services: bool,
    pub skip_derived: bool,
}

/// The messages of all tasks may have gigabytes, so the numerous kinds are built when they are sent.
pub(super) enum Subject {
    Node(NodeId),
    Network(NetworkId),
    Service(ServiceId),
    Task(TaskId),
    Built(Box<Object>),
}

pub(super) type Event = (WatchKind, Subject);

impl Filter {
    pub(super) fn events(&self, before: &State, after: &State) -> Vec<Event> {
        let mut step = Difference { before, after, events: Vec::new() };
        for word in &self.words {
            match *word {
                "node" => step.nodes(),
                "network" => step.networks(self),
                "service" => step.services(self),
                "task" => step.tasks(self),
                "fault" => step.faults(),
                word => step.few(|state| listed(word, state)),
            }
        }
        step.events
    }
}

struct Difference<'a> {
    before: &'a State,
    after: &'a State,
    events: Vec<Event>,
}

fn ids<'a, T, Id>(pairs: &'a [Pair<'_, T>], id: fn(&T) -> Id) -> impl Iterator<Item = Id> + 'a
where
    Id: 'a,
{
    pairs.iter().flat_map(Pair::any).map(move |it| id(it))
}

impl<'a> Difference<'a> {
    /// Adds the events of the `candidates` that differ, removals last.
    fn compare<Id: Copy + Ord, T: PartialEq + 'a, Shown: PartialEq>(
        &mut self,
        candidates: BTreeSet<Id>,
        get: impl Fn(&'a State, Id) -> Option<&'a Arc<T>>,
        show: impl Fn(&State, &T) -> Shown,
        subject: fn(Id) -> Subject,
    ) {
        let mut removed = Vec::new();
        for id in candidates {
            match (get(self.before, id), get(self.after, id)) {
                (None, Some(_)) => self.events.push((WatchKind::Created, subject(id))),
                (Some(_), None) => removed.push((WatchKind::Removed, subject(id))),
                (Some(old), Some(new))
                    if old != new || show(self.before, old) != show(self.after, new) =>
                {
                    self.events.push((WatchKind::Updated, subject(id)));
                }
                _ => {}
            }
        }
        self.events.append(&mut removed);
    }

    fn nodes(&mut self) {
        let (before, after) = (self.before, self.after);
        let mut candidates = BTreeSet::from_iter(ids(&before.changed_nodes(after), |it| it.id));
        if !before.has_same_cluster(after) {
            candidates.extend(after.nodes().map(|it| it.id));
        }
        self.compare(
            candidates,
            State::node,
            |state, _| state.cluster().map(|it| it.spec.wireguard_port),
            Subject::Node,
        );
    }

    fn networks(&mut self, filter: &Filter) {
        let (before, after) = (self.before, self.after);
        let mut candidates = BTreeSet::from_iter(ids(&before.changed_networks(after), |it| it.id));
        if !filter.skip_derived {
            let concerned = before.concerned(after);
            candidates
                .extend(after.ingress_networks().filter(|_| concerned.all_nodes).map(|it| it.id));
            candidates.extend(concerned.networks);
        }
        for default in before.default_network().into_iter().chain(after.default_network()) {
            candidates.remove(&default.id);
        }
        self.compare(candidates, State::network, network::network, Subject::Network);
    }

    fn services(&mut self, filter: &Filter) {
        let (before, after) = (self.before, self.after);
        let mut candidates = BTreeSet::from_iter(ids(&before.changed_services(after), |it| it.id));
        if !filter.skip_derived {
            candidates.extend(ids(&before.changed_tasks(after), |it| it.service));
            if !before.changed_nodes(after).is_empty() {
                candidates.extend(after.services().map(|it| it.id));
            }
        }
        candidates.retain(|id| !filter.skip_other_services || filter.service == Some(*id));
        self.compare(candidates, State::service, service::service, Subject::Service);
    }

    fn tasks(&mut self, filter: &Filter) {
        let (before, after) = (self.before, self.after);
        let (changed, nodes) = (before.changed_tasks(after), before.changed_nodes(after));
        let on_nodes = nodes.iter().filter_map(|it| it.new).flat_map(|it| after.tasks_on(it.id));
        let removed = nodes
            .iter()
            .filter(|it| it.new.is_none())
            .flat_map(Pair::any)
            .flat_map(|it| before.tasks_on(it.id));
        let due = (!filter.skip_derived).then(|| after.tasks()).into_iter().flatten();
        let due = due.filter(|it| (it.start_at > before.now()) != (it.start_at > after.now()));
        let tasks = changed.iter().flat_map(Pair::any).chain(on_nodes).chain(removed).chain(due);
        let candidates = tasks
            .filter(|it| filter.service.is_none_or(|id| it.service == id))
            .map(|it| it.id)
            .collect();
        self.compare(candidates, State::task, task::task, Subject::Task);
    }

    /// The time that a fault has left differs in every state.
    fn faults(&mut self) {
        for pair in self.before.changed_faults(self.after) {
            let (kind, state, it) = match (pair.old, pair.new) {
                (None, Some(new)) => (WatchKind::Created, self.after, new),
                (Some(old), Some(new)) if old != new => (WatchKind::Updated, self.after, new),
                (Some(old), None) => (WatchKind::Removed, self.before, old),
                _ => continue,
            };
            self.events.push((kind, Subject::Built(Object::Fault(fault::fault(state, it)).into())));
        }
    }

    fn few(&mut self, list: impl Fn(&State) -> BTreeMap<String, Object>) {
        let mut old = list(self.before);
        for (key, new) in list(self.after) {
            let kind = match old.remove(&key) {
                None => WatchKind::Created,
                Some(old) if old != new => WatchKind::Updated,
                Some(_) => continue,
            };
            self.events.push((kind, Subject::Built(new.into())));
        }
        self.events
            .extend(old.into_values().map(|it| (WatchKind::Removed, Subject::Built(it.into()))));
    }
}

/// Returns all objects of a kind that is compared as a whole, by ID or name.
fn listed(word: &str, state: &State) -> BTreeMap<String, Object> {
    let secrets = |kind, object: fn(_) -> Object| {
        state
            .secrets(kind)
            .map(|it| (it.id.to_string(), object(secret::secret(state, it))))
            .collect()
    };
    match word {
        "secret" => secrets(SecretKind::Secret, Object::Secret),
        "config" => secrets(SecretKind::Config, Object::Config),
        "route" => routes::all(state, state.now())
            .into_iter()
            .filter_map(|it| Some((it.spec.as_ref()?.name.clone(), Object::Route(it))))
            .collect(),
        "user" => state
            .users()
            .map(|it| (it.name.clone(), Object::User(team::user(state, it, state.now()))))
            .collect(),
        "alert" => {
            state.alerts().map(|it| (it.name.clone(), Object::Alert(alerts::to_wire(it)))).collect()
        }
        "policy" => state
            .policies()
            .map(|(on, it)| (it.name.clone(), Object::Policy(policies::to_wire(on, it))))
            .collect(),
        "device" => state
            .devices()
            .map(|(it, access)| {
                (it.id.to_string(), Object::Device(devices::without_status(state, it, access)))
            })
            .collect(),
        "binding" => bindings::all(state)
            .into_iter()
            .map(|it| match state.binding(&it.name) {
                Some(_) => (it.name.clone(), Object::Binding(it)),
                None => (format!("{}@{}", it.name, it.node_id), Object::Binding(it)),
            })
            .collect(),
        _ => state
            .moves()
            .map(|it| (it.id.to_string(), Object::VolumeMove(moves::show::started(state, it))))
            .collect(),
    }
}
