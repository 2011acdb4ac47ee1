//! The `volumes` of a service. Each node creates a volume when a task first mounts it.

use weft_compose::{Node, Result};
use weft_docker_types::values;
use weft_model::spec::SHARED_LABEL;
use weft_proto::v1;

use super::{Converter, Purpose, pairs};

/// Key for the scope, in the definition of a volume or in one of its mounts.
pub(super) const SCOPE: &str = "x-weft-scope";
pub(super) const SHARED: &str = "x-weft-shared";

impl Converter<'_> {
    pub(super) fn mount(&mut self, node: &Node) -> Result<v1::Mount> {
        let kind = node.text_of("type");
        let others = ["bind", "volume", "tmpfs"].into_iter().filter(|other| *other != kind);
        for options in others.filter_map(|other| node.get(other)) {
            self.ignore(options, format!("the type of the mount is {kind}"));
        }
        let none = Node::default();
        let options = node.get(kind).unwrap_or(&none);
        let mut mount = v1::Mount {
            r#type: kind.to_owned(),
            source: node.text_of("source").to_owned(),
            target: node.require("target")?.text().to_owned(),
            read_only: node.flag("read_only"),
            make_source: options.flag("create_host_path"),
            propagation: options.text_of("propagation").to_owned(),
            tmpfs_size: options.parse_key("size", values::bytes)?.unwrap_or(0),
            tmpfs_mode: options.parse_key("mode", values::mount::mode)?.unwrap_or(0),
            volume_nocopy: options.flag("nocopy"),
            volume_subpath: options.text_of("subpath").to_owned(),
            volume_labels: pairs(options, "labels"),
            // The definition of a volume has these.
            volume_scope: String::new(),
            volume_driver: String::new(),
            volume_options: Default::default(),
            // Only the key `tmpfs` of a service has these.
            tmpfs_options: Vec::new(),
        };
        if kind == "volume" {
            self.apply_definition(&mut mount)?;
        }
        if let Some(scope) = options.parse_key(SCOPE, values::mount::scope)? {
            mount.volume_scope = scope;
        }
        if kind != "tmpfs" && node.flag(SHARED) {
            mount.volume_labels.insert(SHARED_LABEL.to_owned(), true.to_string());
        }
        let copies = mount.volume_labels.iter().chain(&mount.volume_options);
        let size =
            copies.map(|(key, value)| size_of::<(String, String)>() + key.len() + value.len());
        self.deployment.budget.charge_for(node, size.sum::<usize>() + mount.volume_driver.len())?;
        Ok(mount)
    }

    /// Leaves the mount as it is if the files do not define its volume.
    pub fn apply_definition(&mut self, mount: &mut v1::Mount) -> Result<()> {
        let Some(volume) = self.definition("volumes", &mount.source) else { return Ok(()) };
        mount.source = self.name("volumes", &mount.source);
        mount.volume_scope = volume.parse_key(SCOPE, values::mount::scope)?.unwrap_or_default();
        mount
            .volume_labels
            .extend(volume.flag(SHARED).then(|| (SHARED_LABEL.to_owned(), true.to_string())));
        if self.is_external(volume) {
            return Ok(());
        }
        mount.volume_labels.extend(self.labels(volume));
        mount.volume_driver =
            volume.parse_key("driver", values::mount::plugin)?.unwrap_or_default();
        mount.volume_options = pairs(volume, "driver_opts");
        let is_relative = mount.volume_driver.is_empty()
            && mount.volume_options.get("device").is_some_and(|device| device.starts_with('.'));
        if is_relative && self.project.is_compose && self.purpose != Purpose::Check {
            return Err(volume
                .diagnostic("no node has a relative `device`")
                .hint("mount the directory in the service's `volumes`, or give an absolute path"));
        }
        Ok(())
    }
}
