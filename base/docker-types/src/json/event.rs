//! Events.

use weft_proto::v1;

use crate::{object::Labels, objects};

objects! {
    pub struct Event {
        "Type" kind: String,
        "Action" action: String,
        "Actor" actor: Actor,
        "scope" scope: String,
        "time" time: i64,
        "timeNano" time_nano: i64,
        /// Only containers have this and the following keys, for old clients.
        "status" status: Option<String> [omitempty],
        "id" id: Option<String> [omitempty],
        "from" image: Option<Option<String>> [omitempty],
    }

    pub struct Actor {
        "ID" id: String,
        "Attributes" attributes: Labels,
    }
}

impl Event {
    pub fn new(v1::Event { time, r#type, action, id, attributes, scope }: v1::Event) -> Self {
        let (time, is_container) = (time.unwrap_or_default(), r#type == "container");
        Self {
            status: is_container.then(|| action.clone()),
            id: is_container.then(|| id.clone()),
            image: is_container.then(|| attributes.get("image").cloned()),
            kind: r#type,
            action,
            actor: Actor { id, attributes },
            scope,
            time: time.seconds,
            time_nano: time.seconds.saturating_mul(1_000_000_000).saturating_add(time.nanos.into()),
        }
    }
}
