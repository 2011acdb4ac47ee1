//! Replaces the mounts of paths in the project, which no node has: files by a config, and a directory
//! for data by a volume.

mod files;
mod profiles;
mod tree;

use std::{
    collections::{BTreeMap, BTreeSet},
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};

use weft_compose::{CONTENT, Diagnostic, Node, Result};
use weft_model::{
    spec::SHARED_LABEL,
    stack::{self, FirstOwner},
};
use weft_proto::v1;

pub(super) use self::tree::Present;
use self::tree::{Tree, has_files};
use super::{
    names::{derived_name, relative},
    project::Project,
};

/// A mount of a path in the project.
struct Use<'a> {
    /// Position of its service.
    service: usize,
    node: &'a Node,
}

impl Use<'_> {
    fn target(&self) -> &str {
        self.node.text_of("target")
    }

    fn writes(&self) -> bool {
        !self.node.flag("read_only")
    }

    /// Returns whether the file says so, with `rw` or `read_only: false`.
    fn asks_to_write(&self) -> bool {
        self.writes() && !self.node.text_of("read_only").is_empty()
    }
}

/// A directory of the project that a volume stands for.
pub(super) struct Directory {
    pub path: PathBuf,
    /// The path as the files have it.
    pub shown: String,
    pub volume: String,
    pub is_new: bool,
    pub has_files: bool,
    /// Whether the files say that it is data.
    pub is_declared: bool,
}

pub(super) struct Replaced {
    /// A line for each path that says what it has become.
    pub lines: Vec<String>,
    pub directories: Vec<Directory>,
}

pub(super) fn replace(
    project: &Project,
    present: &Present<'_>,
    request: &mut v1::DeployStackRequest,
    warnings: &mut Vec<Diagnostic>,
) -> Result<Replaced> {
    let replacer = Replacer {
        project,
        present,
        tree: Tree::of(project, present)?,
        all: uses(project, warnings),
        specs: request.services.clone(),
    };
    let mut lines = replacer.mount_data(request, warnings);
    lines.extend(replacer.send_files(request, warnings)?);
    lines.extend(replacer.mount_inner_data(request, warnings));
    replacer.gather_for_profiles(request);
    replacer.warn_of_other_projects(warnings);
    let directories = replacer.tree.volumes.into_iter().map(|(path, volume)| Directory {
        shown: relative(&path, &project.directory),
        is_new: !present.volumes.contains(&volume),
        has_files: has_files(&path),
        is_declared: (replacer.all.get(&*path).into_iter().flatten())
            .any(|usage| usage.node.text_of(CONTENT) == "data"),
        path,
        volume,
    });
    Ok(Replaced { lines, directories: directories.collect() })
}

struct Replacer<'a> {
    project: &'a Project,
    present: &'a Present<'a>,
    tree: Tree,
    all: BTreeMap<&'a Path, Vec<Use<'a>>>,
    /// The services with the mounts of the files.
    specs: Vec<v1::ServiceSpec>,
}

impl Replacer<'_> {
    fn shown(&self, path: &Path) -> String {
        relative(path, &self.project.directory)
    }

    fn mount_data(
        &self,
        request: &mut v1::DeployStackRequest,
        warnings: &mut Vec<Diagnostic>,
    ) -> Vec<String> {
        let mut lines = Vec::new();
        for (&path, uses) in self.all.iter().filter(|(path, _)| self.tree.data.contains(**path)) {
            let Some(mount) = self.mount_of(path) else { continue };
            let shown = self.shown(path);
            let is_part = !mount.volume_subpath.is_empty();
            if self.present.volumes.contains(&mount.source) && has_files(path) {
                warnings.push(uses[0].node.diagnostic(format!(
                    "{shown} is data of the cluster, so the files here are not used; see `x-weft-content`"
                )));
            } else if !path.exists() && path.extension().is_some() {
                warnings.push(
                    uses[0].node.diagnostic(format!(
                        "{shown} does not exist, and becomes an empty directory"
                    )),
                );
            }
            for usage in uses {
                unmounted(request, usage).mounts.push(v1::Mount {
                    target: usage.target().to_owned(),
                    read_only: !usage.writes(),
                    ..mount.clone()
                });
            }
            lines.push(format!(
                "{shown}: data, {} volume {}",
                if is_part { "part of" } else { "in" },
                mount.source
            ));
        }
        lines
    }

    /// Returns the mount of a path that is data, without a target.
    fn mount_of(&self, path: &Path) -> Option<v1::Mount> {
        let (directory, name) = self.tree.volume_of(path)?;
        let uses = self.all.get(path).map_or(&[][..], Vec::as_slice);
        let mut mount = volume(&self.project.name, name.clone(), "");
        mount.volume_subpath = path.strip_prefix(directory).ok()?.display().to_string();
        mount.volume_labels.insert(stack::DIRECTORY.to_owned(), self.shown(directory));
        if uses.iter().any(|usage| usage.node.flag("x-weft-shared")) {
            mount.volume_labels.insert(SHARED_LABEL.to_owned(), true.to_string());
        }
        if let Some(owner) = self.first_owner(path, &mount, uses) {
            mount.volume_labels.insert(FirstOwner::LABEL.to_owned(), owner.to_label());
            // The image would give the directory to its own user.
            mount.volume_nocopy = self.runs_as(uses, owner);
        }
        Some(mount)
    }

    /// Returns whether the `user` of a service has the number of the owner or of the group.
    fn runs_as(&self, uses: &[Use<'_>], owner: FirstOwner) -> bool {
        uses.iter().flat_map(|usage| &self.specs[usage.service].container).any(|container| {
            let (user, group) = container.user.split_once(':').unwrap_or((&container.user, ""));
            user.parse() == Ok(owner.user)
                || (group.parse() == Ok(owner.group) && owner.mode & 0o020 != 0)
        })
    }

    fn first_owner(&self, path: &Path, mount: &v1::Mount, uses: &[Use<'_>]) -> Option<FirstOwner> {
        // Another checkout has other owners, and must replace no task.
        let is_same = |old: &&v1::Mount| {
            old.source == mount.source && old.volume_subpath == mount.volume_subpath
        };
        if let Some(old) = self.present.mounts().find(is_same) {
            return FirstOwner::of(&old.volume_labels);
        }
        let is_new =
            !self.present.volumes.contains(&mount.source) || !mount.volume_subpath.is_empty();
        // Root without capabilities writes only what it owns.
        let mut containers = uses.iter().flat_map(|usage| &self.specs[usage.service].container);
        let needs_root =
            containers.any(|container| container.user.is_empty() && !container.cap_drop.is_empty());
        let found = path.metadata().ok().filter(|_| !needs_root)?;
        let owner =
            FirstOwner { user: found.uid(), group: found.gid(), mode: found.mode() & 0o7777 };
        let is_usual = owner == FirstOwner { user: 0, group: 0, mode: 0o755 };
        (!is_usual && (is_new || self.runs_as(uses, owner))).then_some(owner)
    }

    /// Lets the services that mount a directory see the volumes inside it.
    fn mount_inner_data(
        &self,
        request: &mut v1::DeployStackRequest,
        warnings: &mut Vec<Diagnostic>,
    ) -> Vec<String> {
        let mut lines = Vec::new();
        for (&path, usage) in
            self.all.iter().flat_map(|(path, uses)| uses.iter().map(move |usage| (path, usage)))
        {
            let spec = &self.specs[usage.service];
            for (directory, inner) in self.tree.inside(path) {
                let target = Path::new(usage.target()).join(inner);
                let is_covered = mounts_of(spec).iter().any(|other| {
                    target.starts_with(&other.target)
                        && !Path::new(usage.target()).starts_with(&other.target)
                });
                let Some(mount) = self
                    .mount_of(directory)
                    .filter(|_| !is_covered && !tree::leads_out(directory, path))
                else {
                    continue;
                };
                let shown = self.shown(directory);
                let is_data = self.tree.data.contains(path);
                // A program that runs from the source code must not be tied to the node of its database.
                if !is_data && self.project.directory.starts_with(path) {
                    warnings.push(usage.node.diagnostic(format!(
                        "{} does not see the data in {shown} here; if it must, mount that too",
                        spec.name
                    )));
                    continue;
                }
                let target = target.display().to_string();
                if let Some(outer) = self.covered_volume(path, &spec.name, &target) {
                    warnings.push(usage.node.diagnostic(format!("{shown} covers any files in {} of volume {outer}; to reach them: weft compose run -v {outer}:/former SERVICE", inner.display())));
                }
                lines.push(format!("{shown}: also at {target} of {}", spec.name));
                let container = request.services[usage.service].container.get_or_insert_default();
                container.mounts.push(v1::Mount {
                    target,
                    read_only: !(is_data && usage.writes()),
                    ..mount
                });
            }
        }
        lines
    }

    /// Returns the existing volume of `path`, unless the service already has a mount at `target` in it.
    fn covered_volume(&self, path: &Path, service: &str, target: &str) -> Option<&String> {
        let (_, volume) = self.tree.volume_of(path)?;
        let deployed = self.present.services.iter().filter(|old| old.name == service);
        let is_new = deployed.flat_map(|old| mounts_of(old)).all(|mount| mount.target != target);
        self.present.volumes.get(volume).filter(|_| is_new)
    }

    fn warn_of_other_projects(&self, warnings: &mut Vec<Diagnostic>) {
        for (path, uses) in
            self.all.iter().filter(|(path, _)| !path.starts_with(&self.project.directory))
        {
            let shown = self.shown(path);
            let is_data = self.tree.data.contains(*path)
                || self
                    .present
                    .mounts()
                    .any(|mount| mount.volume_labels.get(stack::DIRECTORY) == Some(&shown));
            if is_data {
                warnings.push(uses[0].node.diagnostic(format!(
                    "each project has its own {shown}; to share data, use an external volume"
                )));
            }
        }
    }
}

pub(super) fn mounts_of(spec: &v1::ServiceSpec) -> &[v1::Mount] {
    spec.container.as_ref().map_or(&[], |container| &container.mounts)
}

fn uses<'a>(
    project: &'a Project,
    warnings: &mut Vec<Diagnostic>,
) -> BTreeMap<&'a Path, Vec<Use<'a>>> {
    let mut all = BTreeMap::<_, Vec<_>>::new();
    for (service, (_, node)) in project.file.root.entries_of("services").enumerate() {
        for node in node.items_of("volumes").iter().filter(|it| it.text_of("type") == "bind") {
            let path = Path::new(node.text_of("source"));
            if node.get(CONTENT).is_some() {
                all.entry(path).or_default().push(Use { service, node });
            } else if path.starts_with(&project.directory) {
                let relative = relative(path, &project.directory);
                warnings.push(node.diagnostic(format!(
                    "an absolute path is one of the node; for that of the project, write {relative}"
                )));
            }
        }
    }
    all
}

/// Returns the container of a use, without its bind mount.
fn unmounted<'a>(
    request: &'a mut v1::DeployStackRequest,
    usage: &Use<'_>,
) -> &'a mut v1::ContainerSpec {
    let container = request.services[usage.service].container.get_or_insert_default();
    container.mounts.retain(|mount| mount.target != usage.target());
    container
}

/// Returns the derived names of all paths that a project mounts.
pub(super) fn names(project: &Project) -> BTreeSet<String> {
    let paths = uses(project, &mut Vec::new()).into_keys();
    paths.map(|path| derived_name(&project.name, &relative(path, &project.directory))).collect()
}

pub(super) fn volume(project: &str, source: String, target: &str) -> v1::Mount {
    let volume_labels = [(stack::NAMESPACE.to_owned(), project.to_owned())].into();
    v1::Mount {
        r#type: "volume".to_owned(),
        source,
        target: target.to_owned(),
        volume_labels,
        ..Default::default()
    }
}
