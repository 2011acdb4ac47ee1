//! A page that is being put together.

use std::sync::Arc;

use weft_docker_types::{protobuf::ProtoTimestamp, text::time};
use weft_operations::usage::{CPU, Figure, MEMORY, Query, RECEIVED, SENT, Usage};
use weft_proto::convert::usage::POINTS;

use crate::{
    address::Address,
    source::{Snapshot, Source},
    view::{Block, Cell, Chart, Finding, Log, View, text},
};

/// Maximum number of rows of a table that are shown at once.
const ROWS: usize = 50;
const FINDINGS: usize = 12;
/// Maximum number of nodes that are asked for one list.
pub(super) const NODES_ASKED: usize = 100;
const FIGURES: [Figure; 4] = [CPU, MEMORY, RECEIVED, SENT];

pub(super) struct Draft<'a> {
    pub source: &'a Source,
    pub cluster: &'a Snapshot,
    pub address: &'a Address,
    pub shows_logs: bool,
    pub view: View,
}

/// The part of a list that the address selects.
pub(super) struct Part<T> {
    title: &'static str,
    pub items: Vec<T>,
    pager: Vec<Cell>,
}

impl Draft<'_> {
    pub fn add(&mut self, block: Block) {
        self.view.blocks.push(block);
    }

    pub fn note(&mut self, text: impl Into<String>) {
        self.add(Block::Note { text: text.into() });
    }

    /// Adds the findings, problems first, under the headline `healthy` if there is no problem.
    pub fn status(&mut self, healthy: &str, mut findings: Vec<Finding>) {
        let problems = findings.iter().filter(|it| it.what.bad).count();
        findings.sort_by_key(|it| !it.what.bad);
        if findings.len() > FINDINGS {
            let more = findings.split_off(FINDINGS).len();
            let what = text(format!("{more} more. Lists show objects with a problem first."));
            findings.push(Finding { what, hint: String::new() });
        }
        let headline = match problems {
            0 => healthy.to_owned(),
            1 => "1 problem".to_owned(),
            _ => format!("{problems} problems"),
        };
        self.add(Block::Status { headline, bad: problems > 0, findings });
    }

    /// Adds the facts that have a value. Neighbours with one name become one fact.
    pub fn facts(&mut self, all: impl IntoIterator<Item = (&'static str, Cell)>) {
        let mut facts: Vec<(_, Vec<_>)> = Vec::new();
        for (name, value) in all.into_iter().filter(|(_, value)| !value.text.is_empty()) {
            match facts.last_mut() {
                Some((last, values)) if *last == name => values.push(value),
                _ => facts.push((name, vec![value])),
            }
        }
        self.add(Block::Facts { facts });
    }

    pub fn part<T>(&self, title: &'static str, all: Vec<T>) -> Part<T> {
        let (key, total) = (title.to_lowercase(), all.len());
        let last = total.div_ceil(ROWS).max(1);
        let number =
            self.address.query.get(&key).and_then(|it| it.parse().ok()).unwrap_or(1).clamp(1, last);
        let link = |name: &str, number: usize| {
            let mut address = self.address.clone();
            address.query.insert(key.clone(), number.to_string());
            Cell { to: (1..=last).contains(&number).then(|| address.to_string()), ..text(name) }
        };
        let skipped = (number - 1) * ROWS;
        let range = text(format!("{} to {} of {total}", skipped + 1, total.min(skipped + ROWS)));
        let pager = match last {
            1 => Vec::new(),
            _ => vec![range, link("Previous", number - 1), link("Next", number + 1)],
        };
        Part { title, items: all.into_iter().skip(skipped).take(ROWS).collect(), pager }
    }

    /// Adds a table unless it is empty, without the columns that are.
    pub fn table<T>(&mut self, part: Part<T>, row: impl Fn(&T) -> Vec<(&'static str, Cell)>) {
        let rows = Vec::from_iter(part.items.iter().map(row));
        let Some(first) = rows.first() else { return };
        let used = Vec::from_iter(
            (0..first.len()).filter(|at| rows.iter().any(|row| !row[*at].1.text.is_empty())),
        );
        let head = used.iter().map(|at| first[*at].0).collect();
        let rows =
            rows.iter().map(|row| used.iter().map(|at| row[*at].1.clone()).collect()).collect();
        self.add(Block::Table { title: part.title.to_owned(), head, rows, pager: part.pager });
    }

    /// Adds a table whose rows end with the present figures for the ID that `row` returns.
    pub async fn measured_table<T>(
        &mut self,
        part: Part<T>,
        query: Query,
        row: impl Fn(&T) -> (&str, Vec<(&'static str, Cell)>),
    ) {
        let mut usage = None;
        if (1..=NODES_ASKED).contains(&query.node_count()) && self.address.kind != "search" {
            usage = self.usage(part.title, query.newest()).await;
        }
        self.table(part, |item| {
            let (id, mut cells) = row(item);
            for points in usage.iter().map(|usage| usage.of(id)) {
                cells.extend(FIGURES.map(|figure| (figure.name, text(figure.now(points)))));
            }
            cells
        });
    }

    pub async fn charts(&mut self, query: Query) {
        let points = self.usage("", query).await.map(|usage| usage.total()).unwrap_or_default();
        let charts = FIGURES.map(|figure| Chart {
            title: figure.name,
            now: figure.now(&points),
            peak: figure.peak(&points),
            values: points.iter().map(figure.of).collect(),
        });
        self.add(Block::Charts { charts: charts.into(), points: POINTS });
    }

    async fn usage(&mut self, block: &str, query: Query) -> Option<Arc<Usage>> {
        let usage = self.source.usage(&format!("{} {block}", self.address), query).await;
        let usage = self.loaded(usage)?;
        if let Some(warning) = usage.warning().map(|it| format!("Warning: {it}"))
            && !self
                .view
                .blocks
                .iter()
                .any(|it| matches!(it, Block::Note { text } if *text == warning))
        {
            self.note(warning);
        }
        Some(usage)
    }

    /// Marks the page as incomplete if there is no answer yet.
    pub fn loaded<T>(&mut self, answer: Option<T>) -> Option<T> {
        self.view.loading |= answer.is_none();
        answer
    }

    pub fn log(&mut self, title: impl Into<String>, target: &str) {
        match self.shows_logs {
            true => self.view.log = Some(Log { title: title.into(), target: target.to_owned() }),
            false => {
                self.note("This page has no login, so it shows no logs. The page of weft ui does.")
            }
        }
    }
}

pub(super) fn ago(cluster: &Snapshot, time: Option<&ProtoTimestamp>) -> Cell {
    text(time::ago(time, cluster.at).to_lowercase())
}

/// Finds an object by its name in any letter case, or else by the start of its ID.
pub(super) fn find<'a, T>(
    all: impl Iterator<Item = T> + Clone,
    wanted: &str,
    name_and_id: impl Fn(&T) -> [&'a String; 2],
) -> Option<T> {
    let named = all.clone().find(|it| name_and_id(it)[0].eq_ignore_ascii_case(wanted));
    let mut others = all.filter(|it| name_and_id(it)[1].starts_with(wanted));
    named.or_else(|| others.next().filter(|_| others.next().is_none()))
}

/// Returns a link to an object whose name may not be unique.
pub(super) fn by_id(kind: &str, name: &str, id: &str) -> Cell {
    text(name).to(kind, &weft_docker_types::json::Trunc::unless(false).id(id))
}

pub(super) fn by_name(kind: &str, name: &str) -> Cell {
    text(name).to(kind, name)
}
