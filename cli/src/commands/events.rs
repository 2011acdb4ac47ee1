//! `weft events`

use serde_json::Value;
use weft_client::Client;
use weft_docker_types::{
    json::event::message,
    protobuf::timestamp,
    text::{escape::one_line, time},
};
use weft_proto::v1;

use super::Context;
use crate::{args::runtime::EventsArgs, error::CliError, output::list};

pub async fn events(
    client: &Client,
    args: EventsArgs,
    context: &mut Context<'_>,
) -> Result<(), CliError> {
    let format =
        args.format.as_deref().map(|text| if text.trim() == "json" { "{{json .}}" } else { text });
    let template = format.map(list::compile).transpose()?;
    let now = (context.now)();
    let [since, until] =
        [args.since, args.until].map(|time| time.map(|time| timestamp(time.at(now))));
    let refused = |status| client.refused("events", &status);
    let answer =
        client.events().events(v1::EventsRequest { since, until, filters: args.filters }).await;
    let mut events = answer.map_err(refused)?.into_inner();
    while let Some(event) = events.message().await.map_err(refused)? {
        context.line(&match &template {
            Some(template) => list::apply(template, &fields(&event, format.unwrap_or_default()))?,
            None => line(&event),
        })?;
    }
    Ok(())
}

fn line(event: &v1::Event) -> String {
    let v1::Event { time, r#type: kind, action, id, attributes, .. } = event;
    let attributes: Vec<_> =
        attributes.iter().map(|(key, value)| format!("{key}={value}")).collect();
    one_line(&format!(
        "{} {kind} {action} {id} ({})",
        time::rfc3339(time.as_ref()),
        attributes.join(", ")
    ))
}

/// Returns the fields for a template. Some have another name there than in Docker's JSON, and get it
/// only if it is used, so that `{{json .}}` does not show them twice.
fn fields(event: &v1::Event, format: &str) -> Value {
    let mut value = message(event);
    for (name, key) in [
        ("Status", "status"),
        ("ID", "id"),
        ("From", "from"),
        ("Scope", "scope"),
        ("Time", "time"),
        ("TimeNano", "timeNano"),
    ] {
        if format.contains(&format!(".{name}")) {
            value[name] = value.get(key).cloned().unwrap_or_else(|| "".into());
        }
    }
    value
}
