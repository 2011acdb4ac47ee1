//! Mounts of containers and services.

use serde_json::{Value, json};
use weft_model::spec::SCOPE_LABEL;
use weft_proto::v1;

use super::object;

/// Adds the options that a client needs to create the same mount again.
pub fn complete_mount(value: &mut Value, mount: &v1::Mount) {
    if mount.make_source {
        value["BindOptions"]["CreateMountpoint"] = true.into();
    }
    if !mount.propagation.is_empty() {
        value["BindOptions"]["Propagation"] = mount.propagation.clone().into();
    }
    if mount.r#type == "tmpfs" {
        value["TmpfsOptions"] = json!({"SizeBytes": mount.tmpfs_size, "Mode": mount.tmpfs_mode});
        let options =
            mount.tmpfs_options.iter().map(|option| option.splitn(2, '=').collect::<Value>());
        value["TmpfsOptions"]["Options"] = options.collect();
    }
}

pub(super) fn mount(mount: &v1::Mount) -> Value {
    let mut value = json!({
        "Type": mount.r#type,
        "Source": mount.source,
        "Target": mount.target,
        "ReadOnly": mount.read_only,
    });
    if mount.r#type == "volume" {
        let mut labels = mount.volume_labels.clone();
        if !mount.volume_scope.is_empty() {
            labels.insert(SCOPE_LABEL.to_owned(), mount.volume_scope.clone());
        }
        let driver = if mount.volume_driver.is_empty() { "local" } else { &mount.volume_driver };
        value["VolumeOptions"] = json!({
            "NoCopy": mount.volume_nocopy,
            "Labels": object(&labels),
            "DriverConfig": {"Name": driver, "Options": object(&mount.volume_options)},
        });
    }
    value
}
