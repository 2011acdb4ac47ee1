//! Judges a release by whether it leaves its database a primary.

use std::time::Duration;

use weft_model::{Service, State, Time, spec::UpdateConfig};

use crate::{
    rollout,
    slots::{is_current, serves},
};

/// Time for a database to choose a primary after the start of a member.
const ELECTION: Duration = Duration::from_secs(60);
/// Time for a new check to find a primary that exists.
const DISCOVERY: Duration = Duration::from_secs(10);

pub(crate) enum Verdict {
    Passed,
    /// The release is judged again at this time, or with the next change.
    Open(Option<Time>),
    Failed(String),
}

pub(crate) fn has_new_check(service: &Service) -> bool {
    service
        .previous
        .as_ref()
        .is_some_and(|previous| previous.primary_check != service.spec.primary_check)
}

pub(crate) fn judge(state: &State, service: &Service, now: Time) -> Verdict {
    let Some(update) = service.release_on_trial().filter(|_| service.spec.primary_check.is_some())
    else {
        return Verdict::Passed;
    };
    for task in state.tasks_of(service.id).filter(|task| is_current(service, task)) {
        if let Some(error) = task.primary_check_error() {
            return Verdict::Failed(format!("{}: {error}", task.name()));
        }
    }
    let parts = || state.with_fellows(service);
    if state.primary(service).is_some() || parts().any(|part| part.spec.primary_check.is_none()) {
        let tried = update.started + UpdateConfig::MONITOR;
        return if has_new_check(service) && now < tried {
            Verdict::Open(Some(tried))
        } else {
            Verdict::Passed
        };
    }
    let live = || parts().flat_map(|part| state.tasks_of(part.id)).filter(|task| task.is_live());
    let Some(last_start) = live().map(|task| task.status.since).max() else {
        return Verdict::Passed;
    };
    let is_replacing = parts().any(|part| rollout::leaving(state, part).next().is_some());
    if is_replacing
        || !state.tasks_of(service.id).all(|task| !task.is_live() || serves(state, task))
    {
        return Verdict::Open(None);
    }
    let deadline = if last_start < update.started {
        update.started + DISCOVERY
    } else {
        last_start + ELECTION
    };
    if now < deadline {
        return Verdict::Open(Some(deadline));
    }
    Verdict::Failed("no task passes the primary check".to_owned())
}
