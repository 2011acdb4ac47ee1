//! `weft top` without a container: a live view of the cluster.

use terminal_size::{Height, Width, terminal_size};
use weft_client::Client;
use weft_docker_types::text::{escape::one_line, table::align};
use weft_operations::overview::{INTERVAL, Overview, Sampler};

use super::Context;
use crate::error::Result;

/// Moves the cursor to the top and clears the screen.
const CLEAR: &str = "\x1b[H\x1b[J";

/// Redraws a terminal until interrupted; prints one sample to anything else.
pub async fn top(client: &Client, context: &mut Context<'_>) -> Result {
    let refused = |status| client.refused("top", &status);
    let mut sampler = Sampler::default();
    let mut text = render(&sampler.sample(client).await.map_err(refused)?);
    if !context.terminal.out {
        tokio::time::sleep(INTERVAL / 2).await;
        return context.line(render(&sampler.sample(client).await.map_err(refused)?).trim_end());
    }
    loop {
        let (Width(columns), Height(rows)) = terminal_size().unwrap_or((Width(80), Height(24)));
        context.line(&format!("{CLEAR}{}", fit(&text, columns.into(), rows.into())))?;
        tokio::time::sleep(INTERVAL).await;
        text = match sampler.sample(client).await {
            Ok(overview) => render(&overview),
            Err(status) => format!("problem: {}", one_line(status.message())),
        };
    }
}

fn fit(text: &str, columns: usize, rows: usize) -> String {
    let shown = text.lines().take(rows.saturating_sub(2));
    let mut lines: Vec<String> = shown.map(|line| line.chars().take(columns).collect()).collect();
    if text.lines().count() > lines.len() {
        lines.push("(more: weft top | less)".to_owned());
    }
    lines.join("\n")
}

fn render(
    Overview { nodes, services, networks, faults, problems, notes, .. }: &Overview,
) -> String {
    let lines = |label: &str| {
        let selected = problems.iter().chain(notes).filter(|trouble| trouble.label == label);
        String::from_iter(
            selected.map(|trouble| format!("{label}: {}\n", one_line(&trouble.problem.text))),
        )
    };
    let problems = lines("problem") + &lines("unknown");
    let notes =
        String::from_iter(faults.iter().map(|fault| format!("note: {}\n", one_line(fault))))
            + &lines("note");
    let nodes = nodes.iter().map(|it| {
        row(&[
            &it.name,
            it.role,
            it.state,
            it.availability,
            &it.tasks.to_string(),
            &it.traffic.received,
            &it.traffic.sent,
        ])
    });
    let services = services
        .iter()
        .map(|it| row(&[&it.name, it.mode, &it.replicas, &it.traffic.received, &it.traffic.sent]));
    let networks =
        networks.iter().map(|it| row(&[&it.name, &it.driver, &it.tasks.to_string(), &it.subnets]));
    [
        if problems.is_empty() {
            format!("All nodes and services are healthy.\n{notes}")
        } else {
            problems + &notes
        },
        table(&["NODE", "ROLE", "STATUS", "AVAILABILITY", "TASKS", "IN", "OUT"], nodes),
        table(&["SERVICE", "MODE", "REPLICAS", "IN", "OUT"], services),
        table(&["NETWORK", "DRIVER", "TASKS", "SUBNETS"], networks),
    ]
    .join("\n")
}

fn row(cells: &[&str]) -> Vec<String> {
    cells.iter().map(|cell| one_line(cell)).collect()
}

fn table(head: &[&str], rows: impl Iterator<Item = Vec<String>>) -> String {
    align(&std::iter::once(row(head)).chain(rows).collect::<Vec<_>>())
}
