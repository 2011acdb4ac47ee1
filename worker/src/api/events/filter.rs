//! Docker's filters for events.

use weft_model::spec::{Field, Invalid};
use weft_proto::v1::Event;

const TYPES: [&str; 13] = [
    "config",
    "container",
    "daemon",
    "device",
    "fault",
    "image",
    "network",
    "node",
    "plugin",
    "route",
    "secret",
    "service",
    "volume",
];
const OTHER_KEYS: [&str; 4] = ["event", "label", "scope", "type"];

/// Keys and values. Values of one key are alternatives, but all labels must match.
pub(crate) struct Filter(Vec<(String, String)>);

impl Filter {
    pub(crate) fn parse(texts: &[String]) -> Result<Self, Invalid> {
        let parse = |text: &String| {
            let (key, value) = text.split_once('=').unwrap_or_default();
            let (key, types) = (key.to_ascii_lowercase(), TYPES.join(", "));
            if !TYPES.iter().chain(&OTHER_KEYS).any(|known| *known == key) {
                return Err(Invalid::new(
                    Field::Filter,
                    text,
                    format!("the key must be one of {}, {types}", OTHER_KEYS.join(", ")),
                ));
            }
            if key == "type" && !TYPES.iter().any(|known| known.eq_ignore_ascii_case(value)) {
                return Err(Invalid::new(Field::Filter, text, format!("must be one of {types}")));
            }
            Ok((key, value.to_owned()))
        };
        texts.iter().map(parse).collect::<Result<_, _>>().map(Self)
    }

    pub(crate) fn matches(&self, event: &Event) -> bool {
        self.0.iter().all(|(key, value)| match key.as_str() {
            "label" => has_label(event, value),
            _ => self.0.iter().any(|(other, value)| other == key && fits(event, key, value)),
        })
    }
}

fn has_label(event: &Event, label: &str) -> bool {
    match label.split_once('=') {
        Some((key, value)) => event.attributes.get(key).is_some_and(|found| found == value),
        None => event.attributes.contains_key(label),
    }
}

fn fits(event: &Event, key: &str, value: &str) -> bool {
    let attribute = |name: &str| event.attributes.get(name).map_or("", String::as_str);
    // `nginx` matches `nginx:1.27`, and `health_status` matches `health_status: healthy`.
    let begins = |text: &str| {
        text.strip_prefix(value).is_some_and(|rest| rest.is_empty() || rest.starts_with([':', '@']))
    };
    match key {
        "type" => event.r#type.eq_ignore_ascii_case(value),
        "scope" => event.scope == value.replace("cluster", "swarm"),
        "event" => begins(&event.action),
        "image" if event.r#type == "container" => begins(attribute("image")),
        _ => event.r#type == key && (event.id.starts_with(value) || begins(attribute("name"))),
    }
}
