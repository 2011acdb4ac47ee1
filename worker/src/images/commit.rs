//! The config of an image that is made from a container.

use weft_image::config::{Empty, ImageConfig};
use weft_model::spec::{ContainerSpec, Protocol};
use weft_worker_runtime::Image;

use super::{Error, Images, merge::healthcheck};

/// Prefix of the labels that say whom a container belongs to.
const OWN_LABELS: &str = "weft.";

impl Images {
    /// Returns the config of a container's image with the settings of its merged spec, and then
    /// with Dockerfile instructions applied.
    pub(crate) fn config_for_commit(
        &self,
        image: &Image,
        spec: &ContainerSpec,
        exposed: &[(u16, Protocol)],
        changes: &[String],
    ) -> Result<ImageConfig, Error> {
        let mut config = match image {
            Image::Layers { id, .. } => self.store.config(&self.resolve(id)?)?,
            Image::Rootfs(_) => ImageConfig::default(),
        };
        let (run, spec) = (&mut config.config, spec.clone());
        run.entrypoint = spec.entrypoint.into_iter().filter(|word| !word.is_empty()).collect();
        (run.cmd, run.env) = (spec.args, spec.env);
        (run.user, run.working_dir) = (spec.user, spec.workdir);
        run.labels = spec.labels;
        run.labels.retain(|key, _| !key.starts_with(OWN_LABELS));
        run.healthcheck = spec.health.as_ref().map(healthcheck);
        run.stop_signal = spec.stop_signal.map(|signal| signal.to_string()).unwrap_or_default();
        let ports = exposed.iter().map(|(port, protocol)| (format!("{port}/{protocol}"), Empty {}));
        run.exposed_ports.extend(ports);
        let lines = changes.iter().flat_map(|change| change.lines());
        lines.filter(|line| !line.trim().is_empty()).try_for_each(|line| run.apply(line))?;
        Ok(config)
    }
}
