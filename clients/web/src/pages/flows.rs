//! Who connects to what: a map from clients to destinations, and a table.

use std::collections::{BTreeMap, BTreeSet};

use weft_operations::flows;
use weft_proto::v1::{Flow, FlowKind, FlowVerdict};

use super::draft::{Draft, ago};
use crate::view::{Block, Cell, text};

/// Maximum number of flows on the map.
const LINES_MAX: usize = 60;

pub(super) async fn page(page: &mut Draft<'_>, stack: &str) {
    let answer = page.source.flows(stack).await;
    let Some(answer) = page.loaded(answer) else { return };
    let answer = match &*answer {
        Ok(answer) => answer,
        Err(status) => return page.note(format!("The flows are unknown: {}", status.message())),
    };
    answer.notices.iter().for_each(|it| page.note(weft_docker_types::json::node::capitalize(it)));
    let (mut all, cluster) = (Vec::from_iter(&answer.flows), page.cluster);
    all.sort_by_key(|it| (it.verdict() == FlowVerdict::Denied, it.kind() != FlowKind::Member));
    if !all.is_empty() {
        page.add(map(&all[..all.len().min(LINES_MAX)]));
    }
    if all.len() > LINES_MAX {
        page.note(format!(
            "The map has the first {LINES_MAX} flows. Select a service to see its own."
        ));
    }
    page.table(page.part("Flows", all), |it| {
        vec![
            ("From", source(it)),
            ("To", destination(it)),
            ("Port", text(flows::port(it))),
            ("Attempts", text(it.attempts)),
            ("Last", ago(cluster, it.last.as_ref())),
            ("Verdict", text(flows::verdict(it)).bad_if(is_bad(it))),
            ("Rule", text(&it.rule)),
        ]
    });
}

fn is_bad(flow: &Flow) -> bool {
    flow.verdict() >= FlowVerdict::WouldDeny
}

fn source(flow: &Flow) -> Cell {
    text(&flow.source).to("flows", &flow.source)
}

fn destination(flow: &Flow) -> Cell {
    let name = text(&flow.destination);
    if flow.kind() == FlowKind::Member { name.to("flows", &flow.destination) } else { name }
}

fn map(flows: &[&Flow]) -> Block {
    let clients = BTreeSet::from_iter(flows.iter().map(|it| &it.source));
    let mut servers = BTreeMap::<_, BTreeSet<_>>::new();
    flows
        .iter()
        .for_each(|it| _ = servers.entry(&it.destination).or_default().insert(flows::port(it)));
    let mut columns =
        ["Clients", "Clients and servers", "Servers"].map(|title| (title.to_owned(), Vec::new()));
    let cells = BTreeMap::from_iter(
        flows.iter().flat_map(|it| [source(it), destination(it)]).map(|it| (it.text.clone(), it)),
    );
    for (name, cell) in &cells {
        let (column, note) = match servers.get(name) {
            None => (0, String::new()),
            Some(ports) => {
                let only = ports.first().filter(|_| ports.len() == 1).cloned();
                (
                    if clients.contains(name) { 1 } else { 2 },
                    only.unwrap_or_else(|| format!("{} ports", ports.len())),
                )
            }
        };
        columns[column].1.push((cell.clone(), note));
    }
    let line = |it: &Flow| {
        [&it.source, &it.destination]
            .map(|name| cells[name].to.clone().unwrap_or_else(|| name.clone()))
    };
    let lines = |bad| flows.iter().filter(|it| is_bad(it) == bad).map(|it| line(it)).collect();
    Block::Map { columns: columns.into(), lines: lines(false), bad_lines: lines(true) }
}
