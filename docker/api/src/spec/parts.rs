//! Objects that containers and services have in common.

use weft_docker_types::values;
use weft_proto::v1;

use crate::fields::Fields;

pub fn health(parent: &mut Fields<'_>) -> Option<v1::Health> {
    let health = parent.within("Healthcheck", |check| v1::Health {
        test: check.words("Test"),
        interval: check.nonzero_duration("Interval"),
        timeout: check.nonzero_duration("Timeout"),
        start_period: check.nonzero_duration("StartPeriod"),
        start_interval: check.nonzero_duration("StartInterval"),
        retries: check.get("Retries"),
    });
    Some(health).filter(|health| *health != v1::Health::default())
}

pub fn ulimit(limit: &mut Fields<'_>) -> v1::Ulimit {
    v1::Ulimit { name: limit.text("Name"), soft: limit.get("Soft"), hard: limit.get("Hard") }
}

pub fn mount(fields: &mut Fields<'_>) -> v1::Mount {
    // Mounts are always consistent on Linux.
    fields.skip(&["Consistency"]);
    let kind = fields.text("Type").to_ascii_lowercase();
    let mut mount = v1::Mount {
        r#type: if kind.is_empty() { "bind".into() } else { kind },
        source: fields.text("Source"),
        target: fields.text("Target"),
        read_only: fields.get("ReadOnly"),
        ..Default::default()
    };
    match mount.r#type.as_str() {
        "bind" => fields.within("BindOptions", |bind| {
            mount.make_source = bind.get("CreateMountpoint");
            mount.propagation = bind.text("Propagation");
        }),
        "volume" => fields.within("VolumeOptions", |volume| {
            mount.volume_nocopy = volume.get("NoCopy");
            mount.volume_labels = volume.get("Labels");
            mount.volume_options = volume.within("DriverConfig", |driver| {
                mount.volume_driver =
                    driver.parsed("Name", values::mount::plugin).unwrap_or_default();
                driver.get("Options")
            });
        }),
        "tmpfs" => fields.within("TmpfsOptions", |tmpfs| {
            mount.tmpfs_size = tmpfs.get("SizeBytes");
            mount.tmpfs_mode = tmpfs.get("Mode");
            let options: Vec<Vec<String>> = tmpfs.get("Options");
            mount.tmpfs_options = options.iter().map(|option| option.join("=")).collect();
        }),
        _ => fields.refuse("Type", "expected bind, volume or tmpfs"),
    }
    mount
}
