//! The content of a page, as the script gets it. All of it is plain text.

use jiff::Timestamp;
use serde::Serialize;
use weft_operations::overview::{Problem, Trouble};

use crate::address::Address;

#[derive(Debug, Default, Serialize)]
pub(crate) struct View {
    pub title: String,
    /// Time at which the cluster was read.
    pub at: Option<Timestamp>,
    /// Number of problems in the whole cluster.
    pub problems: usize,
    pub blocks: Vec<Block>,
    pub log: Option<Log>,
    /// Whether a part is on its way.
    pub loading: bool,
}

#[derive(Debug, Serialize)]
pub(crate) struct Log {
    pub title: String,
    /// ID of a service or task.
    pub target: String,
}

#[derive(Debug, Serialize)]
#[serde(tag = "kind", rename_all = "lowercase")]
pub(crate) enum Block {
    Status {
        headline: String,
        bad: bool,
        findings: Vec<Finding>,
    },
    Note {
        text: String,
    },
    Facts {
        facts: Vec<(&'static str, Vec<Cell>)>,
    },
    Progress {
        subject: Cell,
        text: String,
        done: usize,
        total: u32,
    },
    Table {
        title: String,
        head: Vec<&'static str>,
        rows: Vec<Vec<Cell>>,
        pager: Vec<Cell>,
    },
    Charts {
        charts: Vec<Chart>,
        points: usize,
    },
    /// Columns of boxes, and lines between the boxes with these addresses.
    Map {
        columns: Vec<(String, Vec<(Cell, String)>)>,
        lines: Vec<[String; 2]>,
        /// The same for connections that are denied. A box without an address is known by its text.
        bad_lines: Vec<[String; 2]>,
    },
}

#[derive(Debug, Serialize)]
pub(crate) struct Finding {
    pub what: Cell,
    pub hint: String,
}

#[derive(Debug, Serialize)]
pub(crate) struct Chart {
    pub title: &'static str,
    pub now: String,
    pub peak: String,
    /// The newest first.
    pub values: Vec<u64>,
}

#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct Cell {
    pub text: String,
    /// Address of another page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub to: Option<String>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub bad: bool,
}

pub(crate) fn text(text: impl ToString) -> Cell {
    Cell { text: text.to_string(), ..Cell::default() }
}

impl Cell {
    pub fn to(self, kind: &str, name: &str) -> Self {
        Self { to: Some(Address::new(kind, name).to_string()), ..self }
    }

    pub fn bad_if(self, bad: bool) -> Self {
        Self { bad, ..self }
    }
}

impl Finding {
    pub fn problem(problem: &Problem, kind: &str, name: &str) -> Self {
        Self { what: text(&problem.text).to(kind, name).bad_if(true), hint: problem.hint.clone() }
    }

    pub fn of(problem: &weft_proto::v1::Problem) -> Self {
        let (kind, name) = match problem.kind.as_str() {
            "node" => ("nodes", problem.object_ids.first().map_or("", String::as_str)),
            "service" | "hazard" | "rollback" => ("services", problem.name.as_str()),
            "route" => ("routes", ""),
            "path" => ("links", ""),
            _ => ("", ""),
        };
        let Trouble { label, problem, .. } = problem.into();
        match label {
            "note" => Self::note(&problem.text, kind, name),
            "unknown" => Self::problem(
                &Problem { text: format!("unknown: {}", problem.text), ..problem },
                kind,
                name,
            ),
            _ => Self::problem(&problem, kind, name),
        }
    }

    pub fn note(note: &str, kind: &str, name: &str) -> Self {
        Self { what: text(note).to(kind, name), hint: String::new() }
    }
}
