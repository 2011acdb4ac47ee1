//! Decides whether a member of a database that replicates itself may be stopped.
//!
//! The members are the slots of a service whose replicas have their own data, or those of all
//! services that name one database. Every voluntary stop asks [`check_stop`].

pub mod absence;
pub(crate) mod addresses;
pub(crate) mod primary;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use weft_model::{
    Command, Service, State, Task, Time,
    object::{NodeState, PendingReason, Slot},
    stack,
};

use crate::{
    clearance::Contacts,
    draft::Draft,
    hold, rollout, scale,
    slots::{self, fills, is_current, is_ending, is_in_touch, matches_spec, node_of, serves},
    volumes::{self, Obstacle},
};

/// Maximum number of missing members that a message names.
const NAMED_MAX: usize = 3;
/// Time for a node to report a stop that it has claimed, beyond the task's grace period.
const CLAIM: Duration = Duration::from_secs(30);
/// Time for a node that has just reached a leader to report the tasks that have ended.
const REPORTS: Duration = Duration::from_secs(1);

/// Reason why a member keeps running.
#[derive(Clone, Debug)]
pub struct Wait {
    pub obstacle: Obstacle,
    /// Time at which the answer may change although the state does not.
    pub until: Option<Time>,
}

pub(crate) struct Member<'a> {
    pub service: &'a Service,
    pub slot: Slot,
    /// Newest first.
    pub tasks: Vec<Arc<Task>>,
}

/// The way in which a member is missing. The text follows its name.
enum Absence {
    /// The member needs help.
    Lasting(String),
    Passing(&'static str),
    /// The member serves, and counts from this time.
    Until(Time, &'static str),
}

/// Checks that a task may be stopped although nothing is wrong with it.
///
/// # Errors
/// If it serves, and as many other members are missing as its service updates at once.
/// With `contacts`, so is a member on a node that this leader has not heard.
pub fn check_stop(
    state: &State,
    task: &Task,
    now: Time,
    contacts: Option<&Contacts>,
) -> Result<(), Wait> {
    let service = state.service(task.service).filter(|service| service.has_members());
    let Some(service) =
        service.filter(|service| task.is_ready() && service.missing_allowed() < usize::MAX)
    else {
        return Ok(());
    };
    let mut missing = Vec::new();
    for member in all(state, service).iter().filter(|member| !member.has(task)) {
        let absence = member.absence(state, task, now).or_else(|| member.unheard(contacts?, now));
        missing.extend(absence.map(|absence| (member.name(), absence)));
    }
    if missing.len() < service.missing_allowed() {
        return Ok(());
    }
    let mut texts = Vec::new();
    let mut lasting = 0;
    let mut times = Vec::new();
    for (name, absence) in &missing {
        let text = match absence {
            Absence::Lasting(text) => {
                lasting += 1;
                text.as_str()
            }
            Absence::Passing(text) => text,
            Absence::Until(until, text) => {
                times.push(*until);
                text
            }
        };
        texts.push(format!("{name} {text}"));
    }
    texts.truncate(NAMED_MAX);
    let reason = format!("{} is not stopped while {}", task.name(), texts.join(", and "));
    let hint = if lasting < service.missing_allowed() {
        String::new()
    } else if let Some(failed) = state.fellows(service).find(|fellow| fellow.is_paused()) {
        match stack::name(&failed.spec.labels) {
            Some(stack) => format!("deploy a corrected release, or: weft stack rollback {stack}"),
            None => format!(
                "weft service rollback {}; weft service rollback {}",
                service.spec.name, failed.spec.name
            ),
        }
    } else {
        format!("bring the missing members back; {}", override_hint(service, lasting + 1))
    };
    Err(Wait { obstacle: Obstacle { reason, hint }, until: times.into_iter().min() })
}

fn override_hint(service: &Service, missing: usize) -> String {
    let name = &service.spec.name;
    format!(
        "or risk an outage, and let {missing} be missing: weft service update --update-parallelism {missing} {name}"
    )
}

/// Asks [`check_stop`] for a node, and returns the commands that keep others from getting the same answer.
pub fn claim_stops<'a>(
    state: &State,
    tasks: impl Iterator<Item = &'a Arc<Task>>,
    now: Time,
    contacts: Option<&Contacts>,
) -> Result<Vec<Command>, Wait> {
    let mut commands = Vec::new();
    for task in tasks {
        check_stop(state, task, now, contacts)?;
        if state.service(task.service).is_some_and(|service| service.has_members()) {
            commands.push(Command::ClaimStop {
                task: task.id,
                until: now + task.container.stop_grace + CLAIM,
            });
        }
    }
    Ok(commands)
}

/// Asks [`check_stop`] for a controller, and notes the reason of a refusal for [`explain`].
pub(crate) fn may_stop(draft: &mut Draft, task: &Task) -> bool {
    let Err(wait) = check_stop(draft.state(), task, draft.now(), draft.contacts.as_deref()) else {
        return true;
    };
    if let Some(until) = wait.until {
        draft.wake(until);
    }
    draft.delayed_stops.insert(task.id, wait.obstacle);
    false
}

/// Returns whether a primary lets the other services of its database update first, which saves a failover.
pub(crate) fn goes_last(draft: &mut Draft, service: &Service, task: &Task) -> bool {
    let state = draft.state();
    let needs_help =
        |other: &Arc<Task>| other.stuck.as_ref().is_some_and(|stuck| !stuck.hint.is_empty());
    let earlier = state.fellows(service).find(|fellow| {
        hold::open_update(state, fellow).is_some()
            && rollout::leaving(state, fellow).any(|other| serves(state, other))
            && !state.tasks_of(fellow.id).any(|other| other.node.is_none() && needs_help(other))
    });
    let Some(earlier) = earlier.filter(|_| state.is_primary(task) == Some(true)) else {
        return false;
    };
    let reason =
        format!("{} is the primary, and is replaced after {}", task.name(), earlier.spec.name);
    draft.delayed_stops.insert(task.id, Obstacle::new(reason, ""));
    true
}

/// Records the refusals of this round with their tasks, and clears the earlier ones.
pub(crate) fn explain(draft: &mut Draft) {
    let delayed = std::mem::take(&mut draft.delayed_stops);
    let since = draft.now();
    let mut commands = Vec::new();
    for task in draft.tasks().into_iter().filter(|task| task.node.is_some()) {
        let obstacle = delayed.get(&task.id).filter(|_| task.is_live());
        let known = task.stuck.as_ref().map(|stuck| Obstacle::new(&stuck.reason, &stuck.hint));
        if known.as_ref() != obstacle {
            let stuck = obstacle.cloned().map(|Obstacle { reason, hint }| PendingReason {
                awaits_service: false,
                reason,
                hint,
                since,
            });
            commands.push(Command::Explain { task: task.id, stuck });
        }
    }
    commands.into_iter().for_each(|command| draft.decide(command));
}

/// Returns warnings about the members of a service whose spec has just changed.
pub fn notices(state: &State, service: &Service) -> Vec<String> {
    if !service.has_members() {
        return Vec::new();
    }
    let wanted = scale::wanted(state, service);
    let surplus = || state.tasks_of(service.id).filter(|task| !wanted.contains(&task.slot));
    let outdated =
        rollout::leaving(state, service).filter(|task| !state.has_spec(task, &service.spec));
    let wait = outdated
        .chain(surplus())
        .find(|task| serves(state, task))
        .and_then(|task| check_stop(state, task, state.now(), None).err())
        .filter(|wait| !wait.obstacle.hint.is_empty());
    let mut notices = Vec::from_iter(
        wait.map(|Wait { obstacle, .. }| format!("{}; {}", obstacle.reason, obstacle.hint)),
    );
    // During an update, the previous spec is scaled too.
    let occupied = BTreeSet::from_iter(
        state.tasks_of(service.id).filter(|task| serves(state, task)).map(|task| task.slot),
    );
    let before = service.previous.as_ref().and_then(|previous| previous.mode.replicas());
    let before = before.max(u32::try_from(occupied.len()).ok());
    if let Some((before, after)) = before.zip(service.spec.mode.replicas())
        && (1..before).contains(&after)
    {
        let name = &service.spec.name;
        notices.push(format!(
            "with {after} of its {before} members, {name} may survive fewer failures"
        ));
    }
    notices
}

/// Returns the members of the database of a service.
pub(crate) fn all<'a>(state: &'a State, service: &'a Service) -> Vec<Member<'a>> {
    let mut members = Vec::new();
    for part in state.with_fellows(service) {
        let mut slots = slots::of(state, part);
        let wanted: BTreeSet<Slot> = match part.spec.mode.replicas() {
            // Scaling to 0 is how one stops a member that has its own service.
            Some(0) if part.id != service.id => [Slot::Replica(1)].into(),
            Some(_) => scale::wanted(state, part),
            None => state
                .nodes()
                .filter(|node| matches_spec(state, part, node))
                .map(|node| Slot::Node(node.id))
                .filter(|slot| slots.contains_key(slot))
                .collect(),
        };
        for slot in wanted {
            members.push(Member {
                service: part,
                slot,
                tasks: slots.remove(&slot).unwrap_or_default(),
            });
        }
    }
    members
}

impl Member<'_> {
    fn name(&self) -> String {
        match self.slot {
            Slot::Replica(number) => format!("{}.{number}", self.service.spec.name),
            Slot::Node(node) => format!("{}.{}", self.service.spec.name, node.short()),
        }
    }

    fn has(&self, task: &Task) -> bool {
        self.service.id == task.service && self.slot == task.slot
    }

    /// Returns why the member cannot stand in for the task `asker`.
    fn absence(&self, state: &State, asker: &Task, now: Time) -> Option<Absence> {
        let Some(task) = self.tasks.iter().rfind(|task| serves(state, task)) else {
            return Some(self.without_service(state));
        };
        if let Some(node) =
            node_of(state, task).filter(|node| node.is_rebooting() && task.node != asker.node)
        {
            return Some(Absence::Lasting(format!(
                "is on {}, which reboots",
                node.description.hostname
            )));
        }
        if let Some(until) = task.stops_by.filter(|until| *until > now) {
            return Some(Absence::Until(until, "stops for a backup"));
        }
        let stopping = state.moves().filter(|found| found.stage.excludes_tasks());
        if stopping
            .flat_map(|found| found.spec.volumes.keys())
            .any(|name| volumes::mounts(state, self.service, task, name))
        {
            return Some(Absence::Passing("moves to another node"));
        }
        let config = self.service.update_config();
        let mut settling = config.delay;
        // A rollout watches its own first batch, but not that of another service.
        if self.service.id != asker.service {
            if self.service.is_paused() && is_current(self.service, task) && task.attempt > 0 {
                return Some(Absence::Lasting("has failed its update".to_owned()));
            }
            settling = settling.max(config.first_watch());
        }
        let until = task.status.since + settling;
        let has_returned =
            self.tasks.iter().any(|old| old.id != task.id && old.ran_since.is_some());
        (has_returned && until > now).then_some(Absence::Until(until, "has only just started"))
    }

    /// Returns an absence until the member's node has reported to this leader. The stored state is the
    /// former leader's, and the host may have failed since.
    fn unheard(&self, contacts: &Contacts, now: Time) -> Option<Absence> {
        let nodes = self.tasks.iter().filter(|task| task.is_ready()).filter_map(|task| task.node);
        let first = nodes.filter_map(|node| contacts.get(&node).copied()).min();
        let until = first.unwrap_or(now) + REPORTS;
        (until > now).then_some(Absence::Until(until, "has yet to report to the new leader"))
    }

    fn without_service(&self, state: &State) -> Absence {
        let lasting = |text: &str| Absence::Lasting(text.to_owned());
        if self.service.stopped || self.service.spec.mode.replicas() == Some(0) {
            return lasting("is stopped");
        }
        let open = || self.tasks.iter().filter(|task| !task.status.state.is_final());
        let mut unseen = open().filter(|task| !is_in_touch(state, task));
        if !open().any(|task| is_in_touch(state, task))
            && let Some(node) = unseen.find_map(|task| node_of(state, task))
        {
            let how = if node.state == NodeState::Down { "is down" } else { "does not answer" };
            return lasting(&format!("is on {}, which {how}", node.description.hostname));
        }
        let is_updated = hold::open_update(state, self.service).is_some();
        match open().find(|task| fills(state, task)) {
            _ if open().any(|task| is_ending(state, task)) => Absence::Passing("restarts"),
            None if self.tasks.is_empty() => Absence::Passing("starts"),
            None => lasting("has ended"),
            Some(task) if task.stuck.as_ref().is_some_and(|stuck| !stuck.hint.is_empty()) => {
                lasting("is pending")
            }
            Some(task) if is_updated && !slots::may_stay(state, self.service, task) => {
                Absence::Passing("restarts")
            }
            Some(task) if task.status.unready => lasting("is not ready"),
            Some(task) if task.attempt > 1 => lasting("keeps failing"),
            Some(_) => Absence::Passing("starts"),
        }
    }
}
