//! `weft events`

use serde_json::Value;
use weft_client::Client;
use weft_docker_types::{
    json::event::Event,
    protobuf::timestamp,
    text::{escape::one_line, time},
};
use weft_proto::v1;

use super::Context;
use crate::{args::runtime::EventsArgs, error::Result, output::list};

pub async fn events(client: &Client, args: EventsArgs, context: &mut Context<'_>) -> Result {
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
            Some(template) => {
                list::apply(template, &fields(Event::new(event), format.unwrap_or_default()))?
            }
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
fn fields(event: Event, format: &str) -> Value {
    let mut value = Value::from(event.clone());
    for (name, field) in [
        ("Status", event.status.unwrap_or_default().into()),
        ("ID", event.id.unwrap_or_default().into()),
        ("From", event.image.map_or_else(|| "".into(), Value::from)),
        ("Scope", event.scope.into()),
        ("Time", event.time.into()),
        ("TimeNano", event.time_nano.into()),
    ] {
        if format.contains(&format!(".{name}")) {
            value[name] = field;
        }
    }
    value
}
