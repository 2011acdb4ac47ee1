//! Names the data of a project that `--copy-data` does not copy.

use std::path::Path;

use weft_proto::v1;

use crate::commands::stack::{compose::mounts::mounts_of, deploy::Services};

/// `node` is the name of the context's node.
pub fn warnings(
    request: &v1::DeployStackRequest,
    before: &Services,
    node: Option<&str>,
) -> Vec<String> {
    let mut texts = Vec::new();
    let is_here = nix::unistd::gethostname().is_ok_and(|own| own.to_str() == node);
    for name in request.left_out.iter().filter(|name| !before.contains_key(*name)) {
        let Some(spec) = request.services.iter().find(|spec| spec.name == *name) else {
            texts.push(format!("no data is copied for {name}, which is not selected; add --copy-data when you first start it"));
            continue;
        };
        if is_here && spec.placement.iter().all(|placement| placement.constraints.is_empty()) {
            continue;
        }
        let paths = mounts_of(spec).iter().filter_map(|mount| match mount.r#type.as_str() {
            "bind" => Some(&mount.source),
            _ => mount.volume_options.get("device"),
        });
        for path in paths.filter(|path| {
            Path::new(path).read_dir().is_ok_and(|mut entries| entries.next().is_some())
        }) {
            texts.push(format!(
                "{path} is not copied: {name} sees what its node has there, which may be nothing"
            ));
        }
    }
    texts
}
