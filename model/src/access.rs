//! Compares what two states allow. Every change passes [`openings`], whatever its cause; with the
//! states exchanged, it tells what the change closes.

mod routes;
mod rules;

use crate::{State, spec::ServiceSpec, stack};

/// The kinds of restrictions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Guard {
    Accept,
    Egress,
    Policy,
    /// The limits of a service that a user has deployed.
    Confinement,
    Allow,
    Password,
}

impl Guard {
    /// Returns whether the nodes that serve routes enforce it, and not those with the tasks.
    pub fn is_at_edge(self) -> bool {
        matches!(self, Self::Allow | Self::Password)
    }
}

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
    rules::keep(&mut earlier.rules, &present.rules);
    keep_route_restrictions(earlier, present);
}

pub use routes::{doubtful_logins, keep as keep_route_restrictions};
pub use rules::{unmatched_rules, wider};

/// Joins the first few of many values.
fn some_of<T: ToString>(values: impl IntoIterator<Item = T>) -> Option<String> {
    const SHOWN: usize = 5;
    let mut texts = Vec::from_iter(values.into_iter().map(|value| value.to_string()));
    if texts.len() > SHOWN {
        let more = texts.split_off(SHOWN).len();
        texts.push(format!("and {more} more"));
    }
    (!texts.is_empty()).then(|| texts.join(", "))
}
