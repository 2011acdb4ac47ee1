//! Events.

use serde_json::{Value, json};
use weft_proto::v1;

/// Formats an event like Docker.
pub fn message(event: &v1::Event) -> Value {
    let time = event.time.unwrap_or_default();
    let mut value = json!({
        "Type": event.r#type,
        "Action": event.action,
        "Actor": {"ID": event.id, "Attributes": event.attributes},
        "scope": event.scope,
        "time": time.seconds,
        "timeNano": time.seconds.saturating_mul(1_000_000_000).saturating_add(time.nanos.into()),
    });
    if event.r#type == "container" {
        value["status"] = json!(event.action);
        value["id"] = json!(event.id);
        value["from"] = json!(event.attributes.get("image"));
    }
    value
}
