//! Replaces tasks in batches. This is the only controller that stops a serving task in a slot that
//! is still needed.

use weft_model::{
    Service, Task,
    object::{Slot, UpdateState, UpdateStatus},
    spec::UpdateOrder,
};

use crate::ids::IdSource;
use crate::{
    draft::Draft,
    fill::{self, NewTask},
    hold,
    members::{self, primary},
    restart::Start,
    rollout::{self, Phase, Rollout},
    scale,
    slots::{self, serves},
    update,
};

type Phases<'a> = [(Slot, Phase<'a>)];

/// Advances the rollout of every service that has one.
pub(crate) fn run(draft: &mut Draft, ids: &mut dyn IdSource) {
    for service in draft.services() {
        let update = hold::open_update(draft.state(), &service);
        let is_idle =
            update.is_none() && rollout::leaving(draft.state(), &service).next().is_none();
        if is_idle || service.stopped || service.spec.mode.is_job() {
            continue;
        }
        let slots = slots::of(draft.state(), &service);
        let Some(rollout) = Rollout::of(draft, &service, &slots) else { continue };
        let phases = rollout.phases();
        hand_over(draft, &rollout, &phases);
        begin(draft, &service, &rollout, &phases, ids);
        let is_done = phases.iter().all(|(slot, phase)| {
            matches!(phase, Phase::Done | Phase::Leaving(_)) || rollout.is_given_up(*slot)
        });
        if is_done {
            finish(draft, &service, &rollout, &phases, update);
        }
    }
}

/// Stops the tasks whose successors can take over.
fn hand_over(draft: &mut Draft, rollout: &Rollout<'_>, phases: &Phases<'_>) {
    // A node that was silent returns with successors beyond the batch.
    let mut room =
        room(rollout, phases, |_, phase| matches!(phase, Phase::Changing | Phase::Watched(_)));
    for (_, phase) in phases {
        match *phase {
            Phase::Yielding(old)
                if (room > 0 || !serves(draft.state(), old)) && members::may_stop(draft, old) =>
            {
                room = room.saturating_sub(1);
                slots::stop(draft, old);
            }
            Phase::Overlapping(old, until) if until <= draft.now() => slots::stop(draft, old),
            Phase::Overlapping(_, until) | Phase::Watched(until) => draft.wake(until),
            _ => {}
        }
    }
}

/// Begins to replace as many tasks as the batch has room for.
fn begin(
    draft: &mut Draft,
    service: &Service,
    rollout: &Rollout<'_>,
    phases: &Phases<'_>,
    ids: &mut dyn IdSource,
) {
    let due = phases.iter().filter_map(|(slot, phase)| match *phase {
        Phase::Due(old, start) => Some((rollout.is_given_up(*slot), old, start)),
        _ => None,
    });
    let mut due: Vec<_> = due.collect();
    // A member that waits to be scaled away needs no successor.
    if service.has_members() {
        let wanted = scale::wanted(draft.state(), service);
        due.retain(|(_, old, _)| wanted.contains(&old.slot));
    }
    due.sort_by_key(|(is_given_up, old, start)| {
        // With the primary last, an update costs one failover.
        let is_primary = draft.state().is_primary(old);
        (*is_given_up, start.attempt == 0, serves(draft.state(), old), is_primary)
    });
    let room = room(rollout, phases, |slot, phase| match phase {
        Phase::Done | Phase::Stalled | Phase::Due(..) | Phase::Leaving(_) => false,
        // A retry that never gets ready must not hold up the slots that were not tried yet.
        Phase::Preparing => !rollout.is_given_up(slot),
        Phase::Yielding(_) | Phase::Overlapping(..) | Phase::Changing | Phase::Watched(_) => true,
    });
    let next_batch = rollout.last_start().map(|start| start + rollout.config.delay);
    for (turn, (_, old, start)) in due.into_iter().enumerate() {
        // Members that do not serve may all need the new spec to find each other.
        let is_urgent = service.has_members() && !old.is_ready();
        if turn >= room && !is_urgent {
            continue;
        }
        let order = rollout.order(old.slot);
        match next_batch.map_or(start.at, |at| at.max(start.at)) {
            at if at > draft.now() => draft.wake(at),
            // The slots before it may have used up the canaries.
            _ if slots::may_stay(draft.state(), service, old) => {}
            _ if order == UpdateOrder::StopFirst && !members::may_stop(draft, old) => {}
            _ if members::goes_last(draft, service, old) => {}
            _ => succeed(draft, service, old, order, start, ids),
        }
    }
}

/// Returns the parallelism less the slots that use it up.
fn room(
    rollout: &Rollout<'_>,
    phases: &Phases<'_>,
    counts: impl Fn(Slot, &Phase<'_>) -> bool,
) -> usize {
    let used = phases.iter().filter(|(slot, phase)| counts(*slot, phase)).count();
    match rollout.config.parallelism {
        0 => usize::MAX,
        most => (most as usize).saturating_sub(used),
    }
}

fn succeed(
    draft: &mut Draft,
    service: &Service,
    old: &Task,
    order: UpdateOrder,
    start: Start,
    ids: &mut dyn IdSource,
) {
    let (state, held) = (draft.state(), order == UpdateOrder::StopFirst);
    let takes_over = state.hands_over(service);
    let new = NewTask { slot: old.slot, start, takes_over, held, predecessor: Some(old) };
    fill::create(draft, service, new, ids);
}

/// Ends a rollout after the monitoring period of its last task.
fn finish(
    draft: &mut Draft,
    service: &Service,
    rollout: &Rollout<'_>,
    phases: &Phases<'_>,
    update: Option<&UpdateStatus>,
) {
    let watch = match update.map(|update| update.state) {
        Some(UpdateState::Updating) => rollout.config.final_watch(),
        Some(_) => rollout.config.monitor.unwrap_or_default(),
        None => Default::default(),
    };
    let until = rollout.last_watch().map(|start| start + watch);
    if let Some(at) = until.filter(|at| *at > draft.now()) {
        return draft.wake(at);
    }
    if rollout.clearances.as_ref().is_some_and(|cleared| !cleared.may_finish(service)) {
        return draft.wake(draft.now() + crate::clearance::POLL);
    }
    for (_, phase) in phases {
        if let Phase::Leaving(task) = phase {
            if !members::may_stop(draft, task) {
                return;
            }
            slots::stop(draft, task);
        }
    }
    if let Some(update) = update
        && matches!(primary::judge(draft.state(), service, draft.now()), primary::Verdict::Passed)
    {
        update::complete(draft, service, update);
    }
}
