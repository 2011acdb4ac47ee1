//! Replaces the mounts of paths in the project, which no node has: files by a config, and a directory
//! for data by a volume.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Component, Path, PathBuf},
};

use sha2::{Digest as _, Sha256};
use weft_compose::{CONTENT, Diagnostic, Node, Result};
use weft_docker_types::text::size;
use weft_model::{secret::ARCHIVE_LABEL, spec::SHARED_LABEL, stack};
use weft_proto::v1;

use super::{archive, project::Project};

/// Label of a volume with the directory that it stands for.
pub(super) const DIRECTORY: &str = "weft.compose.directory";
/// Compressed size of all files. A deployment is one entry of the log, of at most 1 MiB.
const SENT_MAX: usize = 900 << 10;
/// Length at which a derived name is cut, before its hash.
const STEM_MAX: usize = 55;
const WAY_OUT: &str = "COPY the files into the image and remove the mount; for data that the service \
                       writes, use the long form with `x-weft-content: data`";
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

/// Names of the volumes of the cluster.
pub(super) struct Volumes {
    pub all: BTreeSet<String>,
    /// The volumes that a deployed service mounts read-only.
    pub read: BTreeSet<String>,
}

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
}

/// Returns a line for each path that says what it has become.
pub(super) fn replace(
    project: &Project,
    volumes: &Volumes,
    request: &mut v1::DeployStackRequest,
    warnings: &mut Vec<Diagnostic>,
) -> Result<Vec<String>> {
    let (all, mut lines, mut data) = (uses(project, warnings), Vec::new(), BTreeSet::new());
    let specs = request.services.clone();
    for (&path, uses) in &all {
        let (shown, first) = (relative(path, &project.directory), uses[0].node);
        let name = derived_name(&project.name, &shown);
        let has_volume = volumes.all.contains(&name);
        let is_written_elsewhere = match has_inactive_writer(project, path) {
            // Readers that get files today must not get an empty volume instead.
            true => is_empty(path) || volumes.read.contains(&name),
            false => is_empty(path) && has_volume,
        };
        if !is_data(path, uses, has_volume, is_written_elsewhere)? {
            continue;
        }
        let is_apart = |outer: &&&Path| {
            path.starts_with(outer)
                && all[**outer].iter().chain(uses).any(|it| it.service != uses[0].service)
        };
        if let Some(outer) = data.iter().find(is_apart) {
            let outer = relative(outer, &project.directory);
            let hint = format!("mount {outer} in both services, or use absolute paths on one node");
            return Err(first
                .diagnostic(format!(
                    "{shown} is part of {outer}, and a volume cannot be part of another"
                ))
                .hint(hint));
        }
        if !is_empty(path) {
            warnings.push(first.diagnostic(format!("{shown} is taken for data, so its files are not sent; copy them with `weft cp`, or mount it with :ro to send them with each release")));
        } else if !path.exists() && (path.extension().is_some() || !uses.iter().any(Use::writes)) {
            warnings.push(
                first.diagnostic(format!("{shown} does not exist, and becomes an empty directory")),
            );
        }
        let is_shared = uses.iter().any(|it| it.node.flag("x-weft-shared"));
        for usage in uses {
            let mut new = v1::Mount {
                read_only: !usage.writes(),
                ..volume(&project.name, name.clone(), usage.target())
            };
            new.volume_labels.insert(DIRECTORY.to_owned(), shown.clone());
            new.volume_labels
                .extend(is_shared.then(|| (SHARED_LABEL.to_owned(), true.to_string())));
            unmounted(request, usage).mounts.push(new);
        }
        lines.push(format!("{shown}: data, in volume {name}"));
        data.insert(path);
    }
    let mut room = SENT_MAX;
    for (&path, uses) in all.iter().filter(|(path, _)| !data.contains(*path)) {
        let shown = relative(path, &project.directory);
        let name = derived_name(&project.name, &shown);
        let refusal =
            |why| uses[0].node.diagnostic(format!("cannot send {shown}: {why}")).hint(WAY_OUT);
        let content = archive::pack(path, &holes(path, uses, &specs, &data))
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
            let (source, target) = (name.clone(), usage.target().trim_end_matches('/').to_owned());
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

fn has_inactive_writer(project: &Project, path: &Path) -> bool {
    let mut mounts = project.file.inactive.values().flat_map(|service| service.items_of("volumes"));
    mounts.any(|mount| {
        matches!(mount.text_of(CONTENT), "auto" | "data")
            && Path::new(mount.text_of("source")) == path
            && !mount.flag("read_only")
    })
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

/// Neither mistake loses data: files are read-only, and a volume is never written by a deployment.
fn is_data(
    path: &Path,
    uses: &[Use<'_>],
    has_volume: bool,
    is_written_elsewhere: bool,
) -> Result<bool> {
    let told = uses.iter().map(|it| it.node.text_of(CONTENT)).find(|it| *it != "auto");
    let (writer, name) = (
        uses.iter().find(|it| it.writes()),
        path.file_name().unwrap_or_default().to_string_lossy(),
    );
    if path.is_file() {
        let is_written = writer.is_some() && DATA_FILES.iter().any(|end| name.ends_with(end));
        let hint = "mount its directory, which becomes a volume; or add :ro to send the file";
        return match told.map_or(is_written, |it| it == "data") {
            true => Err(writer
                .unwrap_or(&uses[0])
                .node
                .diagnostic("a single file cannot keep what the service writes")
                .hint(hint)),
            false => Ok(false),
        };
    }
    let is_for_data = |usage: &Use<'_>| {
        let target = usage.target().trim_end_matches('/').to_ascii_lowercase();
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
        (None, None) => !path.exists() || is_written_elsewhere,
        (None, Some(_)) => {
            has_volume || is_empty(path) || uses.iter().filter(|it| it.writes()).any(is_for_data)
        }
    })
}

/// Returns whether a directory is missing, or has only the files that keep it in Git.
fn is_empty(path: &Path) -> bool {
    let is_marker = |entry: fs::DirEntry| {
        [".gitkeep", ".keep", ".gitignore", ".DS_Store"].iter().any(|it| entry.file_name() == *it)
    };
    fs::read_dir(path).map_or_else(|_| !path.exists(), |entries| entries.flatten().all(is_marker))
}

/// Returns the places in a directory at which other mounts lie.
fn holes(
    path: &Path,
    uses: &[Use<'_>],
    specs: &[v1::ServiceSpec],
    data: &BTreeSet<&Path>,
) -> BTreeMap<PathBuf, archive::Hole> {
    let (mut holes, mut counts) = (BTreeMap::new(), BTreeMap::<PathBuf, usize>::new());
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
    let inner = data.iter().filter_map(|it| it.strip_prefix(path).ok());
    holes
        .extend(inner.map(|it| (it.to_owned(), archive::Hole { is_file: false, is_hidden: true })));
    holes
}

fn relative(path: &Path, base: &Path) -> String {
    let common = path.components().zip(base.components()).take_while(|(a, b)| a == b).count();
    let up = base.components().skip(common).map(|_| Component::ParentDir);
    let here = path.starts_with(base).then_some(Component::CurDir);
    PathBuf::from_iter(here.into_iter().chain(up).chain(path.components().skip(common)))
        .display()
        .to_string()
}

/// Returns the name of the object for a path. Volumes are found by it, so it must never change.
pub(super) fn derived_name(owner: &str, path: &str) -> String {
    let words = Vec::from_iter(
        path.split(|c: char| !c.is_ascii_alphanumeric()).filter(|it| !it.is_empty()),
    );
    let hash = Sha256::digest(format!("{owner} {path}"));
    format!(
        "{:.STEM_MAX$}-{:02x}{:02x}{:02x}",
        format!("{owner}_{}", words.join("-")),
        hash[0],
        hash[1],
        hash[2]
    )
}

/// Returns the owner in a derived name, which may end in a slot. A name that was cut proves nothing.
pub(super) fn owner_of(name: &str) -> Option<&str> {
    let (stem, _hash) = name.rsplit_once('-')?;
    let (owner, _path) = stem.rsplit_once('_')?;
    (stem.len() < STEM_MAX).then_some(owner)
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

#[test]
fn derived_name_has_its_owner_unless_it_was_cut() {
    for owner in ["shop_db", "shop_db_backup", "my-shop_db-1"] {
        let name = derived_name(owner, "/var/lib/my_data");
        assert_eq!(owner_of(&name), Some(owner));
        assert_eq!(owner_of(&format!("{name}.12")), Some(owner));
    }
    let long = format!("shop_db_{}", "x".repeat(STEM_MAX));
    assert_eq!(owner_of(&derived_name(&long, "/data")), None);
}
