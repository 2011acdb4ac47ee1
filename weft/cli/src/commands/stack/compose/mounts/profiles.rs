//! Prepares the placement of the services of inactive profiles.

use std::{collections::BTreeSet, path::Path};

use weft_compose::CONTENT;
use weft_model::stack;
use weft_proto::v1;

use super::{Replacer, mounts_of};

impl Replacer<'_> {
    /// Keeps together the volumes and the host that a service of an inactive profile will need at once.
    /// The managers do not know that service, and would spread them.
    pub(super) fn gather_for_profiles(&self, request: &mut v1::DeployStackRequest) {
        let named = self.project.own_volumes();
        let mut gathered = BTreeSet::new();
        for service in self.project.file.inactive.values() {
            let mut volumes = BTreeSet::new();
            let mut needs_host =
                service.text_of("network_mode") == "host" || service.get("devices").is_some();
            for mount in service.items_of("volumes") {
                let source = mount.text_of("source");
                if mount.text_of("type") != "bind" {
                    volumes.extend(named.get(source));
                } else if mount.get(CONTENT).is_none() {
                    needs_host |= !stack::ON_EVERY_HOST.contains(&source);
                } else {
                    let paths = self
                        .tree
                        .inside(Path::new(source))
                        .map(|(directory, _)| directory)
                        .chain([Path::new(source)]);
                    volumes.extend(
                        paths.filter_map(|path| self.tree.volume_of(path)).map(|(_, name)| name),
                    );
                }
            }
            if needs_host || volumes.len() > 1 {
                gathered.append(&mut volumes);
            }
        }
        for spec in &mut request.services {
            let had_label = self
                .present
                .services
                .iter()
                .any(|old| old.name == spec.name && old.labels.contains_key(stack::NEAR_HOST));
            if had_label || mounts_of(spec).iter().any(|mount| gathered.contains(&mount.source)) {
                spec.labels.insert(stack::NEAR_HOST.to_owned(), true.to_string());
            }
        }
    }
}
