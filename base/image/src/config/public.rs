//! The part of an image's config that callers with read-only access may see.

use serde_json::Value;

use crate::json::names_field;

/// Returns a config with the names of its variables only, and without the build's commands, which
/// set them. The config has been through [`super::respell`].
pub fn without_environment(config: &[u8]) -> Vec<u8> {
    let Ok(mut config) = serde_json::from_slice::<Value>(config) else { return Vec::new() };
    if let Some(Value::Array(variables)) = config.pointer_mut("/config/Env") {
        for variable in variables {
            let name =
                variable.as_str().and_then(|text| text.split('=').next()).unwrap_or_default();
            *variable = name.into();
        }
    }
    if let Some(fields) = config.as_object_mut() {
        let hidden = ["history", "container_config"];
        fields.retain(|name, _| !hidden.iter().any(|one| names_field(name, one)));
    }
    config.to_string().into_bytes()
}
