//! Corrections of the state's time, which otherwise never decreases: after a clock was ahead, all
//! delays would stand still until it had caught up.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use super::{Rule, State};
use crate::{
    command::{Applied, Command},
    time::Time,
};

/// A clock that is behind the state by less is left to catch up. Those of two leaders never agree.
const TOLERANCE: Duration = Duration::from_secs(5);

/// Number of client certificates, or of join tokens, from which the expired ones are deleted.
const EXPIRED_KEPT: usize = 500;

impl State {
    /// Returns by how much the state's time is ahead of a clock, unless that is little.
    pub fn ahead_of(&self, clock: Time) -> Option<Duration> {
        Some(self.now.since(clock)).filter(|gap| *gap > TOLERANCE)
    }

    /// Returns the command that sets the state's time back to a clock, if it is needed.
    pub fn rewind_to(&self, clock: Time) -> Option<Command> {
        self.ahead_of(clock).map(|_| Command::RewindClock { to: clock })
    }

    /// Returns whether the expired ones among `count` records are kept: the clock may be ahead.
    pub(super) fn keeps_expired(&self, count: usize) -> bool {
        self.follows(Rule::ExpiredAreKept) && count < EXPIRED_KEPT
    }

    /// Returns when the state's time was last set back, and by how much.
    pub fn rewound(&self) -> Option<(Time, Duration)> {
        self.rewound
    }

    /// Moves the times after `to` back by the gap, but never past an earlier one: their order tells
    /// which task of a slot is the newest.
    pub(super) fn rewind_clock(&mut self, to: Time) -> Applied {
        let gap = self.now.since(to);
        let mut moved = BTreeMap::new();
        self.each_time(&mut |time| _ = moved.insert(*time, *time));
        let mut earliest = Time::default();
        for time in moved.values_mut() {
            if *time > to {
                *time = earliest.max(*time - gap);
            }
            earliest = *time + Duration::from_millis(1);
        }
        self.each_time(&mut |time| *time = moved.get(time).copied().unwrap_or(*time));
        self.rewound = Some((to, gap));
        Applied::default()
    }

    /// Visits the times that delays and decisions go by. Dates of creation and of expiry stay as
    /// they are, because the clock may be wrong now rather than before.
    fn each_time(&mut self, visit: &mut dyn FnMut(&mut Time)) {
        macro_rules! each {
            ($object:ident in $field:ident: $times:expr) => {
                for (id, old) in self.$field.clone().iter() {
                    let mut new = Arc::clone(old);
                    let $object = Arc::make_mut(&mut new);
                    $times.into_iter().for_each(&mut *visit);
                    if new != *old {
                        self.$field.insert_mut(id.to_owned(), new);
                    }
                }
            };
        }
        visit(&mut self.now);
        each!(it in tasks: [&mut it.meta.created, &mut it.meta.updated, &mut it.status.since]
            .into_iter()
            .chain([&mut it.start_at])
            .chain(&mut it.ran_since)
            .chain(&mut it.stops_by)
            .chain(&mut it.status.primary_since)
            .chain(it.stuck.as_mut().map(|stuck| &mut stuck.since)));
        each!(it in services: it.update.iter_mut()
            .flat_map(|update| update.completed.iter_mut().chain([&mut update.started]))
            .chain(it.runs.as_mut().map(|runs| &mut runs.handled))
            .chain([&mut it.meta.updated]));
        each!(it in nodes: [&mut it.meta.updated, &mut it.since]
            .into_iter()
            .chain(it.tunnel.as_mut().map(|tunnel| &mut tunnel.since)));
        each!(it in moves: it.stopped.iter_mut().chain([&mut it.meta.created, &mut it.meta.updated]));
        each!(it in networks: it.subnets.iter_mut().flat_map(|subnet| subnet.resting.values_mut()));
        each!(it in host_certificates: it.times_mut());
        each!(it in bindings: [&mut it.meta.updated]);
        each!(it in stack_releases: it.iter_mut().map(|release| &mut release.time));
        each!(it in stack_changes: it.iter_mut().map(|release| &mut release.time));
        each!(it in route_moves: it.switched.iter_mut());
        each!(it in faults: [&mut it.ends]);
        each!(it in requests: [&mut it.at]);
    }
}
