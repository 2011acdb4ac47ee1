//! Compares what two states allow. Every change passes [`openings`], whatever its cause; with the
//! states exchanged, it tells what the change closes.

mod routes;
mod rules;

pub use self::{
    routes::{doubtful_logins, keep as keep_route_restrictions},
    rules::unmatched_rules,
};
pub use crate::spec::guard::{Guard, wider};
use crate::{
    State,
    spec::{
        ServiceSpec,
        guard::{self, some_of},
    },
    stack,
};

/// Something that was denied, and is allowed.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Opening {
    pub service: String,
    pub stack: String,
    pub guard: Guard,
    pub text: String,
}

impl Opening {
    fn new(guard: Guard, spec: &ServiceSpec, text: String) -> Self {
        let stack = stack::name(&spec.labels).unwrap_or_default().to_owned();
        Self { service: spec.name.clone(), stack, guard, text }
    }

    pub fn notice(&self) -> String {
        format!("this opens access: {}", self.text)
    }
}

pub fn openings(before: &State, after: &State) -> Vec<Opening> {
    let mut all = rules::of_services(before, after);
    all.extend(rules::of_policies(before, after));
    all.extend(routes::openings(before, after));
    all.sort();
    all.dedup();
    all
}

/// Gives an earlier spec the rules and route restrictions of the `present` one, where it allows more.
pub fn keep_restrictions(earlier: &mut ServiceSpec, present: &ServiceSpec) {
    guard::keep(&mut earlier.rules, &present.rules);
    keep_route_restrictions(earlier, present);
}
