//! Defaults for new containers.

use weft_docker_types::values;
use weft_model::spec::LogConfig;
use weft_proto::convert::container::ulimit_of;
use weft_worker::runtime::Defaults;

use super::{file::File, given, network::parsed};
use crate::args::ContainerDefaults;

const CDI_DIRS: [&str; 2] = ["/etc/cdi", "/var/run/cdi"];

/// Merges the flags with the keys of the file and validates the result.
pub(super) fn defaults(flags: ContainerDefaults, file: &File) -> anyhow::Result<Defaults> {
    let driver = flags.log_driver.as_deref().or(file.log_driver.as_deref());
    let options = file.log_opt.iter().map(|text| parsed("log-opt", text, values::key_value));
    let mut log = LogConfig {
        driver: driver.map(str::parse).transpose()?,
        options: options.collect::<Result<_, _>>()?,
    };
    log.options.extend(flags.log_opt);
    log.check()?;
    let mut ulimits = Vec::new();
    for text in given(flags.default_ulimit, file.default_ulimit.clone()) {
        let ulimit = ulimit_of(&parsed("default-ulimit", &text, values::ulimit)?);
        ulimit.check()?;
        ulimits.push(ulimit);
    }
    let dirs = given(flags.cdi_spec_dir, file.cdi_spec_dir.clone());
    let dirs = given(dirs, CDI_DIRS.map(str::to_owned).into());
    Ok(Defaults { log, ulimits, cdi_dirs: dirs.into_iter().map(Into::into).collect() })
}
