//! `weft trace`: shows each hop of a connection, and where it stops.

use weft_client::Client;
use weft_docker_types::text::{escape::one_line, table::align};
use weft_proto::v1;

use super::{Context, containers::on_node, stand_in};
use crate::{
    args::trace::TraceArgs,
    error::{CliError, Result},
};

pub async fn trace(client: &Client, args: &TraceArgs, context: &mut Context<'_>) -> Result {
    let ((destination, port), ipv6) = (args.destination.clone(), args.ipv6);
    let ask = async |node: Client, container| {
        let request = v1::TraceRequest { container, destination, port: port.into(), ipv6 };
        node.traces().trace(request).await
    };
    let source = &stand_in::container(client, args.container.clone()).await;
    let hops = on_node(client, "trace", source, ask).await?.into_inner().hops;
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
