//! Log drivers, for containers, services and the daemon.

use clap::Args;
use weft_docker_types::values;
use weft_proto::v1;

#[derive(Debug, Clone, Default, PartialEq, Eq, Args)]
pub struct LogDriverFlags {
    /// Log driver for containers: json-file, local, journald or none
    #[arg(long, value_name = "DRIVER")]
    pub log_driver: Option<String>,
    /// Log driver options: max-size=10m, max-file=3, tag=TEXT
    #[arg(long, value_name = "K=V", value_parser = values::key_value)]
    pub log_opt: Vec<(String, String)>,
}

impl LogDriverFlags {
    /// Changes a spec. Naming a driver removes earlier options, as in Docker.
    pub fn apply(&self, spec: &mut v1::ContainerSpec) {
        if let Some(driver) = &self.log_driver {
            spec.log = Some(v1::LogConfig { driver: driver.clone(), ..Default::default() });
        }
        for (key, value) in &self.log_opt {
            spec.log.get_or_insert_default().options.insert(key.clone(), value.clone());
        }
    }
}
