//! A problem: an object, a cause and a severity.

use std::{fmt, time::Duration};

use jiff::Timestamp;
use weft_model::Time;
use weft_proto::{
    facts::time,
    v1::{self, Severity},
};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subject {
    pub kind: &'static str,
    pub name: String,
    /// The nodes or the service that it belongs to.
    pub ids: Vec<String>,
    /// The short ID of a node that has the name of an earlier one.
    pub twin: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    pub subject: Subject,
    pub cause: String,
    pub severity: Severity,
    /// Grows when the problem gets worse within its severity, or happens again.
    pub extent: u64,
    /// Time for which it must last before it is sent as an alert.
    pub patience: Duration,
    /// Whether short occurrences add up to a problem.
    pub may_recur: bool,
    pub text: String,
    pub hint: String,
}

impl Subject {
    pub fn new(kind: &'static str, name: &str) -> Self {
        Self { kind, name: name.to_owned(), ids: Vec::new(), twin: None }
    }

    /// Returns a name that no other object of the kind has.
    pub fn unique_name(&self) -> String {
        match &self.twin {
            Some(id) => format!("{} ({id})", self.name),
            None => self.name.clone(),
        }
    }

    #[must_use]
    pub fn of(mut self, id: impl ToString) -> Self {
        self.ids.push(id.to_string());
        self
    }

    pub fn problem(&self, cause: &str, severity: Severity, text: String, hint: String) -> Problem {
        Problem {
            subject: self.clone(),
            cause: cause.to_owned(),
            severity,
            extent: 0,
            patience: Problem::PATIENCE,
            may_recur: false,
            text,
            hint,
        }
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.kind, self.unique_name())
    }
}

impl Problem {
    pub const PATIENCE: Duration = Duration::from_secs(30);
    /// The patience with work that somebody has begun, such as a start or a reboot.
    pub const PLANNED: Duration = Duration::from_secs(5 * 60);

    /// Identifies the problem, whatever its severity.
    pub fn key(&self) -> String {
        format!("{}#{}", self.subject, self.cause)
    }

    pub fn needs_action(&self) -> bool {
        self.severity >= Severity::Warning
    }

    pub fn into_wire(self) -> v1::Problem {
        v1::Problem {
            kind: self.subject.kind.to_owned(),
            name: self.subject.name,
            cause: self.cause,
            severity: self.severity.into(),
            text: self.text,
            hint: self.hint,
            object_ids: self.subject.ids,
        }
    }
}

pub fn timestamp(time: Time) -> Timestamp {
    Timestamp::from_millisecond(time.0.cast_signed()).unwrap_or_default()
}

/// Formats a duration for the middle of a sentence.
pub(crate) fn span(duration: Duration) -> String {
    time::human(duration.as_secs().cast_signed()).to_lowercase()
}
