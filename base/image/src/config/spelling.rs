//! Configs in the spelling of the specification, for programs that look up keys exactly.

use serde_json::{Map, Value, json};

use super::ImageConfig;
use crate::json::{from_slice, names_field};

/// Fields whose keys are names of fields again. The keys of labels, ports and volumes are not.
const STRUCTURES: [&str; 3] = ["config", "Healthcheck", "rootfs"];

/// Returns a config in which the fields of [`ImageConfig`] have their usual names and types. Most
/// configs are returned unchanged.
pub fn respell(config: Vec<u8>) -> Vec<u8> {
    let (Ok(mut fields), Ok(parsed)) = (from_slice(&config), from_slice::<ImageConfig>(&config))
    else {
        return config;
    };
    respell_fields(&mut fields, &json!(parsed));
    let document = Value::Object(fields);
    match serde_json::from_slice::<Value>(&config) {
        Ok(original) if original == document => config,
        _ => document.to_string().into_bytes(),
    }
}

fn respell_fields(fields: &mut Map<String, Value>, parsed: &Value) {
    for (name, value) in parsed.as_object().into_iter().flatten() {
        let count = fields.len();
        fields.retain(|key, _| key == name || !names_field(key, name));
        let is_word = value.is_array() && fields.get(name).is_some_and(Value::is_string);
        if fields.len() < count || is_word {
            fields.insert(name.clone(), value.clone());
        } else if STRUCTURES.contains(&name.as_str())
            && let Some(Value::Object(inner)) = fields.get_mut(name)
        {
            respell_fields(inner, value);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_of_fields_change() {
        let config = br#"{"OS":"linux","rootfs":{},"x":1,
            "config":{"env":["A=b"],"Cmd":"run","labels":{"a":"1","A":"2"},"OnBuild":null}}"#;
        let expected = json!({"os": "linux", "rootfs": {}, "x": 1, "config":
            {"Env": ["A=b"], "Cmd": ["run"], "Labels": {"a": "1", "A": "2"}, "OnBuild": null}});
        assert_eq!(serde_json::from_slice::<Value>(&respell(config.to_vec())).unwrap(), expected);
        let usual = br#"{ "rootfs": {}, "config": { "Cmd": null, "User": "7" } }"#;
        assert_eq!(respell(usual.to_vec()), usual);
    }
}
