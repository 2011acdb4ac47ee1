//! `weft trace`: shows each hop of a connection, and where it stops.

use weft_proto::v1;

use super::{Context, runtime::on_node};
use crate::{
    args::trace::TraceArgs,
    client::Client,
    error::CliError,
    output::{escape::one_line, table::align},
};

pub async fn trace(
    client: &Client,
    args: &TraceArgs,
    context: &mut Context<'_>,
) -> Result<(), CliError> {
    let (destination, port) = args.destination.clone();
    let ask = async |node: Client, container| {
        node.traces().trace(v1::TraceRequest { container, destination, port: port.into() }).await
    };
    let hops = on_node(client, "trace", &args.container, ask).await?.into_inner().hops;
    let row = |hop: &v1::TraceHop| {
        let result = if hop.failed { "STOPS" } else { "ok" };
        vec![result.to_owned(), one_line(&hop.kind), one_line(&hop.text)]
    };
    write!(context.out, "{}", align(&hops.iter().map(row).collect::<Vec<_>>()))?;
    match hops.into_iter().find(|hop| hop.failed) {
        Some(hop) => Err(CliError::refused("trace", hop.text).or_hint(hop.hint)),
        None => Ok(()),
    }
}
