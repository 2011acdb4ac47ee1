//! `weft policy learn`.

use weft_client::{Client, call, pages};
use weft_docker_types::{
    protobuf::timestamp,
    text::escape::{one_line, what},
};
use weft_model::stack::NAMESPACE;
use weft_operations::flows;
use weft_proto::v1;

use super::{Context, notices};
use crate::{
    args::traffic::LearnArgs,
    error::{CliError, Result},
};

pub(super) async fn run(client: &Client, args: &LearnArgs, context: &mut Context<'_>) -> Result {
    let what = &what("policy learn", &args.stack);
    let mut services: Vec<v1::Service> =
        pages!(client, what, services, v1::ListServicesRequest::default())?;
    services
        .retain(|it| it.spec.as_ref().and_then(|it| it.labels.get(NAMESPACE)) == Some(&args.stack));
    if services.is_empty() {
        return Err(CliError::refused(what, "no such stack").or_hint("weft stack ls"));
    }
    let networks: Vec<v1::Network> =
        pages!(client, what, networks, v1::ListNetworksRequest::default())?;
    let since = args.since.map(|since| timestamp(since.at((context.now)())));
    let seen = call!(
        client,
        what,
        flows.list(v1::ListFlowsRequest { stack: args.stack.clone(), since, denied: false })
    )?;
    let learned = flows::learn(&args.stack, &services, &networks, &seen.flows);
    context.line(
        "# From TCP, UDP and DNS. Other protocols, such as ping, need a rule without a port.",
    )?;
    for spot in seen.notices.iter().chain(&learned.blind_spots) {
        context.line(&format!("# Blind spot: {}", one_line(spot)))?;
        if !context.terminal.out {
            notices::warn(spot, context)?;
        }
    }
    context.line("services:")?;
    for (key, lists) in learned.services {
        context.line(&format!("  {key}:"))?;
        if lists.audit {
            context.line("    x-weft-audit: true")?;
        }
        for (name, rules) in [("accept", lists.accept), ("egress", lists.egress)] {
            context.line(&format!(
                "    x-weft-{name}:{}",
                if rules.is_empty() { " []" } else { "" }
            ))?;
            rules.into_iter().try_for_each(|rule| {
                context.line(&format!("      - {}", serde_json::Value::String(rule)))
            })?;
        }
    }
    Ok(())
}
