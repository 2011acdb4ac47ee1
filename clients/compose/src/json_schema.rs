//! Describes a table of keys as a JSON schema, for editors.

use serde_json::{Map, Value, json};

use crate::schema::Shape;

const SCALAR: [&str; 4] = ["string", "number", "boolean", "null"];

/// Returns a schema that accepts all that the reader does. Any value may be a text with variables.
pub fn json_schema(title: &str, shape: &Shape) -> String {
    let mut schema = of(shape);
    schema["$schema"] = "http://json-schema.org/draft-07/schema#".into();
    schema["title"] = title.into();
    format!("{schema:#}")
}

fn of(shape: &Shape) -> Value {
    match shape {
        Shape::Text | Shape::File => json!({ "type": SCALAR }),
        Shape::Integer => json!({ "type": ["integer", "string", "null"] }),
        Shape::Boolean => json!({ "type": SCALAR, "examples": [true, false] }),
        Shape::Choice(words) => {
            json!({ "type": SCALAR, "examples": Vec::from_iter(words.split(' ')) })
        }
        Shape::List(item) => json!({ "not": { "type": "object" }, "items": of(item) }),
        Shape::Named(value) => {
            json!({ "type": ["object", "null"], "additionalProperties": of(value) })
        }
        Shape::Object(keys) => {
            let keys = keys.iter().filter(|(_, shape)| !matches!(shape, Shape::Refused(_)));
            let keys = keys.flat_map(|(names, shape)| {
                names.split(' ').map(|name| (name.to_owned(), of(shape)))
            });
            json!({ "type": ["object", "null"], "properties": Map::from_iter(keys), "patternProperties": { "^x-": true }, "additionalProperties": false })
        }
        // A short form has another type than the long one.
        Shape::Short(_, long) => {
            let mut schema = of(long);
            schema
                .as_object_mut()
                .into_iter()
                .for_each(|it| it.retain(|key, _| key != "type" && key != "not"));
            schema
        }
        Shape::Tolerated(shape) | Shape::Explicit(shape) | Shape::StackOrCompose(_, shape) => {
            of(shape)
        }
        Shape::Comment => json!({}),
        Shape::Ignored(why) => json!({ "description": format!("Ignored: {why}") }),
        Shape::Refused(_) => json!(false),
    }
}
