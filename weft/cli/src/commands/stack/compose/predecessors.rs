//! Looks for what a new volume of a directory replaces, before it starts empty.

use weft_client::{Client, call};
use weft_docker_types::text::escape::one_line;
use weft_model::stack;
use weft_proto::v1;

use super::{
    archive,
    mounts::{Directory, Present, mounts_of},
    names::{derived_name, owner_of},
};
use crate::error::{CliError, Result};

/// Returns the directories whose volumes this request creates.
fn created<'a>(
    directories: &'a [Directory],
    request: &'a v1::DeployStackRequest,
) -> impl Iterator<Item = &'a Directory> {
    directories.iter().filter(|directory| {
        let mut mounts = request.services.iter().flat_map(mounts_of);
        directory.is_new && mounts.any(|mount| mount.source == directory.volume)
    })
}

/// Fails if files that are deployed would give way to an empty volume only because this checkout lacks
/// them. The directory would be data from then on.
pub(super) async fn check_files(
    client: &Client,
    directories: &[Directory],
    request: &v1::DeployStackRequest,
    present: &Present<'_>,
) -> Result {
    let guessed = created(directories, request).filter(|new| !new.has_files && !new.is_declared);
    // The config of a directory has the name of its volume.
    for Directory { shown, volume, .. } in guessed.filter(|new| present.has_config(&new.volume)) {
        let shown = one_line(shown);
        let get =
            v1::GetSecretRequest { kind: v1::SecretKind::Config.into(), secret: volume.clone() };
        let config = call!(client, &shown, secrets.get(get))?.secret.and_then(|config| config.spec);
        if config.is_some_and(|config| archive::has_content(&config.data)) {
            let why = "is deployed with files, but is missing or empty here";
            let hint = "deploy from a directory that has them; to replace them by an empty volume, set `x-weft-content: data`";
            return Err(CliError::refused(&shown, why).or_hint(hint));
        }
    }
    Ok(())
}

/// Returns a warning for each unused volume that a new one may be the successor of, after a rename of the
/// project or of the directory. Fails if only the name of its folder parts the project from such data.
pub(super) fn check(
    project: &str,
    is_named: bool,
    directories: &[Directory],
    request: &v1::DeployStackRequest,
    present: &Present<'_>,
) -> Result<Vec<String>> {
    let is_deployed =
        |owner: &str| present.services.iter().any(|spec| stack::name(&spec.labels) == Some(owner));
    let is_unused = |name: &&String| {
        present.mounts().all(|mount| mount.source != **name)
            && directories.iter().all(|directory| directory.volume != **name)
    };
    let mut warnings = Vec::new();
    for Directory { shown, volume, .. } in created(directories, request) {
        for old in present.volumes.iter().filter(is_unused) {
            let advice = match owner_of(old) {
                Some(owner) if owner == project && has_hash(old) => format!(
                    "if the directory was renamed: weft compose down; weft volume backup {old} | weft volume restore {volume}"
                ),
                Some(owner) if !is_deployed(owner) && derived_name(owner, shown) == *old => {
                    if !is_named {
                        let why = format!("would start empty, and nothing uses the data in {old}");
                        let hint = format!(
                            "if this is project {owner} in another folder, set `name: {owner}` in the file; for a \
                             new project, set `name: {project}`"
                        );
                        return Err(CliError::refused(one_line(shown), why).or_hint(hint));
                    }
                    format!(
                        "if this is project {owner} in another folder: weft compose down, and set `name: {owner}` in the file"
                    )
                }
                _ => continue,
            };
            let shown = one_line(shown);
            warnings.push(format!(
                "{shown} gets a new volume, and nothing uses the data in {old}; {advice}"
            ));
        }
    }
    Ok(warnings)
}

/// Tells the volume of a directory from one that the file names.
fn has_hash(name: &str) -> bool {
    let hash = name.rsplit('-').next().unwrap_or_default();
    hash.len() == 6 && hash.bytes().all(|digit| digit.is_ascii_hexdigit())
}
