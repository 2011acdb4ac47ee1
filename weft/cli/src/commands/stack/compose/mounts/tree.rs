//! Decides which paths of a project are data, and in which volumes. The mounts of all profiles count,
//! and so do the volumes that exist, so that no command line hides data.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
};

use weft_compose::{CONTENT, Node, Result};
use weft_proto::v1;

use crate::commands::stack::compose::{
    names::{derived_name, inner_path, relative},
    project::Project,
};

const DATA_WORDS: [&str; 14] = [
    "backup",
    "backups",
    "cache",
    "database",
    "db",
    "downloads",
    "letsencrypt",
    "log",
    "logs",
    "media",
    "state",
    "storage",
    "upload",
    "uploads",
];
const DATA_FILES: [&str; 5] = [".db", ".sqlite", ".sqlite3", ".rdb", "acme.json"];

/// The services and volumes of the cluster before a deployment.
pub struct Present<'a> {
    pub services: Vec<&'a v1::ServiceSpec>,
    pub volumes: BTreeSet<String>,
}

impl<'a> Present<'a> {
    pub fn new(services: Vec<&'a v1::ServiceSpec>, bindings: Vec<v1::VolumeBinding>) -> Self {
        let mut present = Self { services, volumes: BTreeSet::new() };
        let mounted = present.mounts().map(|mount| mount.source.clone());
        present.volumes = bindings.into_iter().map(|binding| binding.name).chain(mounted).collect();
        present
    }

    pub fn mounts(&self) -> impl Iterator<Item = &v1::Mount> {
        self.services
            .iter()
            .flat_map(|spec| &spec.container)
            .flat_map(|container| &container.mounts)
    }

    pub fn has_config(&self, name: &str) -> bool {
        let mut configs = self
            .services
            .iter()
            .flat_map(|spec| &spec.container)
            .flat_map(|container| &container.configs);
        configs.any(|config| config.source == name)
    }
}

#[derive(Default)]
pub(super) struct Tree {
    /// The name of the volume of each directory that has its own.
    pub volumes: BTreeMap<PathBuf, String>,
    /// The mounted paths that are such a directory, or a part of one.
    pub data: BTreeSet<PathBuf>,
}

#[derive(Default)]
struct Mounts<'a> {
    active: Vec<&'a Node>,
    inactive: Vec<&'a Node>,
}

impl Mounts<'_> {
    fn is_written(&self) -> bool {
        self.active
            .iter()
            .chain(&self.inactive)
            .any(|mount| writes(mount) && mount.text_of(CONTENT) != "files")
    }

    /// Judges a path without regard to the paths around it.
    fn are_data(&self, path: &Path, name: &str, present: &Present<'_>) -> Result<bool> {
        let has_volume = present.volumes.contains(name);
        let is_data_in_profile =
            is_data(path, &self.inactive, has_volume, has_volume).unwrap_or(false);
        if self.active.is_empty() {
            return Ok(is_data_in_profile);
        }
        // Readers that get files today must not get an empty volume instead.
        let is_written_elsewhere =
            is_data_in_profile && (!has_files(path) || !present.has_config(name));
        is_data(path, &self.active, has_volume, is_written_elsewhere)
    }
}

impl Tree {
    pub(super) fn of(project: &Project, present: &Present<'_>) -> Result<Self> {
        let all = mounts(project);
        let mut tree =
            Self { volumes: former_volumes(project, &all, present), data: BTreeSet::new() };
        // A directory comes before its parts.
        for (&path, mounts) in &all {
            let name = derived_name(&project.name, &relative(path, &project.directory));
            let is_data = mounts.are_data(path, &name, present)?;
            let keeps_volume = is_data && present.volumes.contains(&name);
            let is_part = tree.volume_of(path).is_some_and(|(outer, volume)| {
                let has_data = present.volumes.contains(volume)
                    || all.get(outer).is_some_and(Mounts::is_written);
                let is_sent = path.is_file()
                    || mounts.active.iter().any(|mount| mount.text_of(CONTENT) == "files");
                match is_data || !has_files(path) {
                    _ if is_sent || keeps_volume || leads_out(path, outer) => false,
                    true => has_data,
                    false => {
                        has_data
                            && !project.directory.starts_with(outer)
                            && !present.has_config(&name)
                    }
                }
            });
            if is_data && !is_part {
                tree.volumes.insert(path.to_owned(), name);
            }
            if is_data || is_part {
                tree.data.insert(path.to_owned());
            }
        }
        Ok(tree)
    }

    /// Returns the nearest directory with a volume that is or contains a path, and that volume.
    pub(super) fn volume_of<'a>(&self, path: &'a Path) -> Option<(&'a Path, &String)> {
        path.ancestors().find_map(|outer| Some((outer, self.volumes.get(outer)?)))
    }

    /// Returns the directories with a volume below a path, each also relative to that path.
    pub(super) fn inside<'a>(
        &'a self,
        path: &'a Path,
    ) -> impl Iterator<Item = (&'a Path, &'a Path)> {
        let others = self.volumes.keys().filter(move |directory| *directory != path);
        others.filter_map(move |directory| Some((&**directory, directory.strip_prefix(path).ok()?)))
    }
}

fn mounts(project: &Project) -> BTreeMap<&Path, Mounts<'_>> {
    let active = project.file.root.entries_of("services").map(|(_, service)| (service, true));
    let inactive = project.file.inactive.values().map(|service| (service, false));
    let mut all = BTreeMap::<_, Mounts<'_>>::new();
    for (service, is_active) in active.chain(inactive) {
        for mount in service
            .items_of("volumes")
            .iter()
            .filter(|mount| mount.text_of("type") == "bind" && mount.get(CONTENT).is_some())
        {
            let known = all.entry(Path::new(mount.text_of("source"))).or_default();
            let list = if is_active { &mut known.active } else { &mut known.inactive };
            list.push(mount);
        }
    }
    all
}

/// Returns the volumes around and inside the mounted paths that other or earlier files have made.
fn former_volumes(
    project: &Project,
    all: &BTreeMap<&Path, Mounts<'_>>,
    present: &Present<'_>,
) -> BTreeMap<PathBuf, String> {
    let mut found = BTreeMap::new();
    for path in all.keys() {
        for outer in path.ancestors() {
            let name = derived_name(&project.name, &relative(outer, &project.directory));
            found.extend(present.volumes.contains(&name).then(|| (outer.to_owned(), name)));
        }
        // The directory of the project has source code where a mount may have been.
        if !project.directory.starts_with(path) {
            let shown = relative(path, &project.directory);
            for name in &present.volumes {
                found.extend(
                    inner_path(&project.name, &shown, name)
                        .map(|inner| (path.join(inner), name.clone())),
                );
            }
        }
    }
    found.retain(|path, _| !all.contains_key(&**path));
    found
}

/// Returns whether a symbolic link takes a path out of the directory that seems to contain it.
pub(super) fn leads_out(path: &Path, outer: &Path) -> bool {
    matches!((path.canonicalize(), outer.canonicalize()), (Ok(path), Ok(outer)) if !path.starts_with(&outer))
}

fn writes(mount: &Node) -> bool {
    !mount.flag("read_only")
}

/// Neither mistake loses data: files are read-only, and a volume is never written by a deployment.
fn is_data(
    path: &Path,
    uses: &[&Node],
    has_volume: bool,
    is_written_elsewhere: bool,
) -> Result<bool> {
    let told = uses.iter().map(|it| it.text_of(CONTENT)).find(|it| *it != "auto");
    let (writer, name) =
        (uses.iter().find(|it| writes(it)), path.file_name().unwrap_or_default().to_string_lossy());
    if path.is_file() {
        let is_written = writer.is_some() && DATA_FILES.iter().any(|end| name.ends_with(end));
        let hint = "mount its directory, which becomes a volume; or add :ro to send the file";
        return match told.map_or(is_written, |it| it == "data") {
            true => Err(writer
                .unwrap_or(&uses[0])
                .diagnostic("a single file cannot keep what the service writes")
                .hint(hint)),
            false => Ok(false),
        };
    }
    let is_for_data = |mount: &&Node| {
        let target = mount.text_of("target").trim_end_matches('/').to_ascii_lowercase();
        let mut words = target.rsplit('/').take(1).flat_map(|last| last.split(['-', '_', '.']));
        let is_program =
            ["dashboards", "plugins", "provisioning"].iter().any(|it| target.ends_with(it));
        (["/var/lib/", "/var/log/", "/bitnami/"].iter().any(|it| target.starts_with(it))
            && !is_program)
            || words.any(|word| word.ends_with("data") || DATA_WORDS.contains(&word))
            || (name.ends_with("data")
                && !target.starts_with("/etc/")
                && !target.ends_with(".d")
                && !path.join("Dockerfile").exists())
    };
    Ok(match (told, writer) {
        (Some(told), _) => told == "data",
        (None, None) => is_written_elsewhere,
        (None, Some(_)) => {
            // Databases read their dumps from there, which the user may add later.
            let is_for_dumps = uses
                .iter()
                .all(|mount| mount.text_of("target").trim_end_matches('/').ends_with("initdb.d"));
            has_volume
                || (is_empty(path) && !is_for_dumps)
                || uses.iter().filter(|it| writes(it)).any(is_for_data)
        }
    })
}

/// Returns whether a directory is missing, or has only the files that keep it in Git.
fn is_empty(path: &Path) -> bool {
    fs::read_dir(path)
        .map_or_else(|_| !path.exists(), |entries| entries.flatten().all(|entry| is_marker(&entry)))
}

/// Returns whether a directory may have more than such files, at any depth.
pub(super) fn has_files(path: &Path) -> bool {
    let counts = |entry: fs::DirEntry| match entry.file_type() {
        Ok(kind) if kind.is_dir() => has_files(&entry.path()),
        _ => !is_marker(&entry),
    };
    fs::read_dir(path).map_or_else(
        |error| error.kind() != std::io::ErrorKind::NotFound,
        |entries| entries.flatten().any(counts),
    )
}

fn is_marker(entry: &fs::DirEntry) -> bool {
    [".gitkeep", ".keep", ".gitignore", ".DS_Store"].iter().any(|name| entry.file_name() == *name)
}
