//! `weft capture`: writes the packets of containers as pcapng, with one interface for each.

use std::{
    collections::BTreeMap,
    fs::OpenOptions,
    io::{self, BufWriter, Write},
    os::unix::fs::OpenOptionsExt as _,
};

use futures::StreamExt as _;
use tokio_stream::StreamMap;
use weft_client::{Client, once, pages};
use weft_docker_types::text::escape::{one_line, what};
use weft_proto::{facts::task::runs, v1};

use super::{Context, containers, input::Signals, stand_in};
use crate::{
    args::traffic::CaptureArgs,
    error::{CliError, Result},
};

/// One connection to the daemon takes 128 calls.
const TASKS_MAX: usize = 100;

pub(super) async fn run(client: &Client, args: &CaptureArgs, context: &mut Context<'_>) -> Result {
    let (what, path) =
        (&what("capture", &args.target), args.output.as_ref().filter(|it| it.as_os_str() != "-"));
    if path.is_none() && context.terminal.out {
        return Err(CliError::usage(what, "packets are not written to a terminal")
            .or_hint("give -w FILE, or add: | tshark -r -"));
    }
    let (mut streams, mut names) = (StreamMap::new(), Vec::new());
    for (interface, [name, node, container]) in
        (0_u32..).zip(targets(client, what, &args.target).await?)
    {
        let client = if node.is_empty() { client.clone() } else { client.on_node(&node) };
        let request = v1::CaptureRequest {
            container,
            filter: args.filter.join(" "),
            snap_length: args.snap_length,
        };
        streams.insert(interface, once!(client, what, traffic.capture(request))?);
        names.push(one_line(&name));
    }
    let create =
        |path| OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(path);
    let mut file =
        path.map(create).transpose().map_err(|error| CliError::refused("--output", error))?;
    let mut out = BufWriter::new(
        file.as_mut().map_or(&mut *context.out, |file| file as &mut (dyn Write + Send)),
    );
    write_header(&mut out, &names)?;
    let mut signals = Signals::terminating(false)?;
    writeln!(context.err, "Capturing on {}", names.join(", "))?;
    let (most, mut count, mut dropped, mut result) =
        (args.count.unwrap_or(u64::MAX), 0, BTreeMap::new(), Ok(()));
    while count < most {
        let next = tokio::select! {
            _ = signals.next() => None,
            next = streams.next() => next,
        };
        match next {
            None => break,
            Some((interface, Err(status))) => {
                result = Err(client.refused(&names[interface as usize], &status).into())
            }
            Some((interface, Ok(batch))) => {
                dropped.insert(interface, u64::from(batch.dropped));
                for (packet, _) in batch.packets.iter().zip(count..most) {
                    write_packet(&mut out, interface, packet)?;
                    count += 1;
                }
                out.flush()?;
            }
        }
    }
    writeln!(context.err, "{count} packets captured, {} dropped", dropped.values().sum::<u64>())?;
    result
}

/// Returns the name, node and ID of each container that `target` means.
async fn targets(client: &Client, what: &str, target: &str) -> Result<Vec<[String; 3]>> {
    if stand_in::container(client, target.to_owned()).await == target {
        let found = containers::get(client, target)
            .await
            .map_err(|status| client.refused(what, &status))?;
        return Ok(vec![[target.to_owned(), found.node_id, found.id]]);
    }
    let tasks: Vec<v1::Task> = pages!(
        client,
        what,
        tasks,
        v1::ListTasksRequest { service: target.to_owned(), ..Default::default() }
    )?;
    let mut running =
        Vec::from_iter(tasks.into_iter().filter(runs).map(|it| [it.name, it.node_id, it.id]));
    running.sort();
    let why = match running.len() {
        0 => "no task is running".to_owned(),
        1..=TASKS_MAX => return Ok(running),
        _ => format!("more than {TASKS_MAX} tasks are running; name one"),
    };
    Err(CliError::refused(what, why).or_hint(format!("weft service ps {target}")))
}

/// Writes a Section Header Block of version 1.0 and unknown length, and for each name an Interface
/// Description Block of type Ethernet with the option `if_name` (draft-ietf-opsawg-pcapng).
fn write_header(out: &mut impl Write, names: &[String]) -> io::Result<()> {
    write_block(out, 0x0a0d_0d0a, &[0x1a2b_3c4d, 1, u32::MAX, u32::MAX], &[])?;
    for name in names {
        write_block(
            out,
            1,
            &[1, 0, 2 | (name.len() as u32) << 16],
            &[name.as_bytes(), &[0; 4]].concat(),
        )?;
    }
    out.flush()
}

/// Writes an Enhanced Packet Block.
fn write_packet(
    out: &mut impl Write,
    interface: u32,
    packet: &v1::CapturedPacket,
) -> io::Result<()> {
    let micros = packet.time.map_or(0, |it| it.seconds * 1_000_000 + i64::from(it.nanos / 1_000));
    write_block(
        out,
        6,
        &[interface, (micros >> 32) as u32, micros as u32, packet.data.len() as u32, packet.length],
        &packet.data,
    )
}

fn write_block(out: &mut impl Write, kind: u32, words: &[u32], data: &[u8]) -> io::Result<()> {
    let padded = data.len().next_multiple_of(4);
    let length = (12 + 4 * words.len() + padded) as u32;
    [kind, length].iter().chain(words).try_for_each(|word| out.write_all(&word.to_le_bytes()))?;
    [data, &[0; 3][..padded - data.len()], &length.to_le_bytes()]
        .iter()
        .try_for_each(|part| out.write_all(part))
}
