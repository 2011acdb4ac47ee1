//! Sends the mounted paths that are not data as configs.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use weft_compose::{CONTENT, Diagnostic, Result};
use weft_docker_types::text::size;
use weft_model::{secret::ARCHIVE_LABEL, stack};
use weft_proto::v1;

use super::{Replacer, Use, tree::Tree, unmounted};
use crate::commands::stack::compose::{
    archive,
    names::{derived_name, relative},
};

/// Compressed size of all files. A deployment is one entry of the log, of at most 1 MiB.
const SENT_MAX: usize = 900 << 10;
const WAY_OUT: &str = "COPY the files into the image and remove the mount; for data that the service \
                       writes, use the long form with `x-weft-content: data`";

impl Replacer<'_> {
    /// Returns what may surprise about a path that was taken for files.
    fn doubt(&self, path: &Path, uses: &[Use<'_>]) -> Option<String> {
        let shown = self.shown(path);
        let name = derived_name(&self.project.name, &shown);
        let volume =
            self.tree.volume_of(path).map(|(_, volume)| volume).or(self.present.volumes.get(&name));
        if let Some(volume) = volume {
            Some(format!(
                "{shown} is sent from here, and does not show what is written to volume {volume}; choose with `x-weft-content`"
            ))
        } else if !path.exists() && self.tree.inside(path).next().is_none() {
            Some(format!("{shown} does not exist, and becomes an empty directory"))
        } else if path.is_dir() && uses.iter().any(Use::writes) && !self.present.has_config(&name) {
            Some(format!(
                "{shown} is mounted read-only; if the service writes there, set `x-weft-content: data`"
            ))
        } else {
            None
        }
    }

    pub(super) fn send_files(
        &self,
        request: &mut v1::DeployStackRequest,
        warnings: &mut Vec<Diagnostic>,
    ) -> Result<Vec<String>> {
        let Self { project, tree, all, specs, .. } = self;
        let mut lines = Vec::new();
        let mut room = SENT_MAX;
        for (&path, uses) in all.iter().filter(|(path, _)| !tree.data.contains(**path)) {
            if uses.iter().all(|usage| usage.node.text_of(CONTENT) == "auto") {
                if let Some(usage) = uses.iter().find(|usage| usage.asks_to_write()) {
                    let text = format!(
                        "{} is to be writable, but files are sent read-only",
                        self.shown(path)
                    );
                    let hint = "change `rw` to `ro`; for a directory that the service writes, use the long \
                                form with `x-weft-content: data`";
                    return Err(usage.node.diagnostic(text).hint(hint));
                }
                warnings.extend(self.doubt(path, uses).map(|text| uses[0].node.diagnostic(text)));
            } else if !path.exists() {
                return Err(uses[0]
                    .node
                    .diagnostic(format!("cannot send {}: it does not exist", self.shown(path))));
            }
            let shown = relative(path, &project.directory);
            let name = derived_name(&project.name, &shown);
            let refusal =
                |why| uses[0].node.diagnostic(format!("cannot send {shown}: {why}")).hint(WAY_OUT);
            let content = archive::pack(path, &holes(path, uses, specs, tree))
                .map_err(|error| refusal(error.to_string()))?;
            let too_large = || {
                refusal(format!(
                    "the files of a project may have {} KiB when compressed",
                    SENT_MAX >> 10
                ))
            };
            room = room.checked_sub(content.len()).ok_or_else(too_large)?;
            lines.push(format!(
                "{shown}: files, sent read-only in config {name} ({})",
                size::human(content.len() as u64)
            ));
            for usage in uses {
                let (source, target) =
                    (name.clone(), usage.target().trim_end_matches('/').to_owned());
                unmounted(request, usage).configs.push(v1::SecretReference {
                    source,
                    target,
                    ..Default::default()
                });
            }
            let labels = [
                (stack::NAMESPACE.to_owned(), project.name.clone()),
                (ARCHIVE_LABEL.to_owned(), shown),
            ]
            .into();
            request.secrets.push(v1::SecretSpec {
                kind: v1::SecretKind::Config.into(),
                name,
                labels,
                data: content,
                template: false,
            });
        }
        Ok(lines)
    }
}

/// Returns the places in a directory at which other mounts lie.
fn holes(
    path: &Path,
    uses: &[Use<'_>],
    specs: &[v1::ServiceSpec],
    tree: &Tree,
) -> BTreeMap<PathBuf, archive::Hole> {
    let mut holes = BTreeMap::new();
    let mut counts = BTreeMap::<PathBuf, usize>::new();
    for (usage, container) in
        uses.iter().filter_map(|it| Some((it, specs[it.service].container.as_ref()?)))
    {
        let mounts = container
            .mounts
            .iter()
            .map(|it| (&it.target, it.r#type == "bind" && Path::new(&it.source).is_file()));
        for (target, is_file) in mounts
            .chain(container.secrets.iter().chain(&container.configs).map(|it| (&it.target, true)))
        {
            if let Ok(inner) = Path::new(target).strip_prefix(usage.target())
                && inner.parent().is_some()
            {
                let count = counts.entry(inner.to_owned()).or_default();
                *count += 1;
                holes.insert(
                    inner.to_owned(),
                    archive::Hole { is_file, is_hidden: *count >= uses.len() },
                );
            }
        }
    }
    let inner = tree.inside(path).map(|(_, inner)| inner);
    holes
        .extend(inner.map(|it| (it.to_owned(), archive::Hole { is_file: false, is_hidden: true })));
    holes
}
