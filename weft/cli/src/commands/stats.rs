//! `weft stats`

use std::time::Duration;

use futures::future::try_join_all;
use tonic::Status;
use weft_client::Client;
use weft_docker_types::{
    json::Trunc,
    row::{Columns, Row},
    text::{size::human, time::timestamp},
};
use weft_proto::v1::{self, ContainerStats};

use super::{Context, containers::on_node};
use crate::{
    args::runtime::StatsArgs,
    error::{CliError, Result},
    output::list::{self, Style},
};

const INTERVAL: Duration = Duration::from_secs(1);
pub(super) const CLEAR_SCREEN: &[u8] = b"\x1b[H\x1b[J";
const COLUMNS: Columns = Columns {
    shown: &[
        ("ID", "CONTAINER ID"),
        ("Name", "NAME"),
        ("CPUPerc", "CPU %"),
        ("MemUsage", "MEM USAGE / LIMIT"),
        ("MemPerc", "MEM %"),
        ("NetIO", "NET I/O"),
        ("BlockIO", "BLOCK I/O"),
        ("PIDs", "PIDS"),
    ],
    more: &[("Container", "CONTAINER")],
    id: "ID",
};

pub async fn stats(client: &Client, args: &StatsArgs, context: &mut Context<'_>) -> Result {
    let mut named = Vec::new();
    for name in &args.containers {
        named.push(on_node(client, "stats", name, async |node, id| Ok((node, id))).await?);
    }
    let sample = async || {
        sample(client, &named, args.all)
            .await
            .map_err(|status| CliError::from(client.refused("stats", &status)))
    };
    let mut before = sample().await?;
    loop {
        tokio::time::sleep(INTERVAL).await;
        let now = sample().await?;
        let trunc = Trunc::unless(args.no_trunc);
        let rows: Vec<_> = now
            .iter()
            .enumerate()
            .map(|(index, one)| row(one, &before, args.containers.get(index), trunc))
            .collect();
        if context.terminal.out && !args.no_stream {
            context.out.write_all(CLEAR_SCREEN)?;
        }
        list::print(
            COLUMNS,
            &rows,
            Style { format: args.format.as_deref(), quiet: false },
            context.out,
        )?;
        if args.no_stream {
            return Ok(());
        }
        before = now;
    }
}

async fn sample(
    client: &Client,
    named: &[(Client, String)],
    all: bool,
) -> Result<Vec<ContainerStats>, Status> {
    if !named.is_empty() {
        return Ok(try_join_all(named.iter().map(|(node, id)| read(node, vec![id.clone()])))
            .await?
            .concat());
    }
    let mut found = read(client, Vec::new()).await?;
    if all {
        let listed = client.containers().list(v1::ListContainersRequest { all }).await?;
        for v1::Container { id, name, .. } in listed.into_inner().containers {
            if !found.iter().any(|known| known.id == id) {
                found.push(ContainerStats { id, name, ..Default::default() });
            }
        }
    }
    found.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(found)
}

async fn read(node: &Client, containers: Vec<String>) -> Result<Vec<ContainerStats>, Status> {
    Ok(node.runtime().stats(v1::StatsRequest { containers }).await?.into_inner().stats)
}

fn row(
    now: &ContainerStats,
    before: &[ContainerStats],
    given: Option<&String>,
    trunc: Trunc,
) -> Row {
    let before = before.iter().find(|before| before.id == now.id).unwrap_or(now);
    let nanos = |stats: &ContainerStats| {
        stats.time.as_ref().and_then(timestamp).map_or(0, |time| time.as_nanosecond())
    };
    let elapsed = u64::try_from(nanos(now) - nanos(before)).unwrap_or(0);
    let memory = now.memory_bytes.saturating_sub(now.memory_inactive_file);
    let traffic = |of: fn(&v1::InterfaceStats) -> u64| human(now.networks.values().map(of).sum());
    Row::new([
        (
            "BlockIO",
            format!("{} / {}", human(now.block_read_bytes), human(now.block_written_bytes)),
        ),
        ("CPUPerc", percent(now.cpu_nanos.saturating_sub(before.cpu_nanos), elapsed)),
        ("Container", given.cloned().unwrap_or_else(|| trunc.id(&now.id))),
        ("ID", trunc.id(&now.id)),
        ("MemPerc", percent(memory, now.memory_limit)),
        ("MemUsage", format!("{} / {}", binary(memory), binary(now.memory_limit))),
        ("Name", now.name.clone()),
        ("NetIO", format!("{} / {}", traffic(|link| link.rx_bytes), traffic(|link| link.tx_bytes))),
        ("PIDs", now.pids.to_string()),
    ])
}

fn percent(part: u64, whole: u64) -> String {
    format!("{:.2}%", if whole == 0 { 0.0 } else { 100.0 * part as f64 / whole as f64 })
}

/// Formats a size with four digits, in powers of 1024.
fn binary(bytes: u64) -> String {
    let power = bytes.max(1).ilog(1024);
    let size = bytes as f64 / 1024_u64.pow(power) as f64;
    let scale = f64::from(1000 / 10_u32.pow((size as u32).max(1).ilog10()));
    let unit = ["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"][power as usize];
    format!("{}{unit}", (size * scale).round() / scale)
}
