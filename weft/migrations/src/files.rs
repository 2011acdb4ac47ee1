//! The format of a state directory, and the numbered steps that raise it.
//!
//! A step reads the directory and returns changes, each of which is atomic. Its number is recorded
//! after the last one. So a step must also work on a directory that has some or all of its changes.

mod containers;
mod host_settings;
#[cfg(test)]
mod tests;
mod unfinished;

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};
use weft_model::{Assignments, schema::VERSION};
use weft_os::file;

/// File with the format. Releases up to 0.5.0 have written none, which counts as format 0.
pub const FORMAT: &str = "format.json";
/// File with settings that a step has made. It has the syntax of `weft.toml`, which overrides it.
pub const DEFAULTS: &str = "defaults.toml";
/// File that only 0.4.0 and 0.5.0 read. It stays, because a failed upgrade returns to them.
pub const LEFT_BEHIND: &str = "origin.json";

/// The step at index N leads to format N + 1. New ones go to the end.
const STEPS: [Step; 3] = [
    Step { name: "keep the routes and forwarding of 0.2.0", plan: host_settings::plan },
    Step { name: "give the containers of 0.1.0 and 0.2.0 a spec", plan: containers::plan },
    Step { name: "remove the unfinished files of 0.1.0", plan: unfinished::plan },
];

/// Every release has written one of these. A directory without them is new, or only has a user's files.
const SIGNS_OF_USE: [&str; 4] = ["containers", "local", "member.json", "raft"];

struct Step {
    name: &'static str,
    plan: fn(&Host<'_>) -> Result<Vec<Change>, Error>,
}

/// What the steps know of a host.
pub struct Host<'a> {
    /// Must be locked, and not be in use yet.
    pub state_dir: &'a Path,
    /// The value of the setting `compatibility`.
    pub compatibility: Option<&'a str>,
    /// Loads the assignments that the worker has saved.
    pub assignments: &'a dyn Fn() -> Option<Assignments>,
}

#[derive(Debug, PartialEq, Eq)]
enum Change {
    Write { path: PathBuf, bytes: Vec<u8> },
    Remove { path: PathBuf },
}

#[derive(Serialize, Deserialize)]
struct Format {
    format: usize,
    /// The release that has recorded the format.
    release: String,
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(
        "the state directory {} has format {found} of Weft {}, and Weft {VERSION} knows only formats up to {}; \
         install that release again",
        state_dir.display(), weft_model::spec::escape(release, 40), STEPS.len()
    )]
    Newer { state_dir: PathBuf, found: usize, release: String },
    /// Without the file the steps would run again, and undo what the user has changed since.
    #[error(
        "{} is damaged; unless a later release has used this directory, replace its content with \
         {{\"format\": {}, \"release\": \"{VERSION}\"}}",
        path.display(), STEPS.len()
    )]
    Damaged { path: PathBuf, source: serde_json::Error },
    #[error("cannot migrate {}", path.display())]
    Io { path: PathBuf, source: io::Error },
}

/// Brings a state directory to the present format.
///
/// # Errors
/// The directory has a newer format, or cannot be changed. The next call continues after a failure.
pub fn migrate(host: &Host<'_>) -> Result<(), Error> {
    let recorded = recorded_format(host.state_dir)?;
    if recorded.is_none() && !SIGNS_OF_USE.iter().any(|name| host.state_dir.join(name).exists()) {
        record_format(host.state_dir, STEPS.len());
        return Ok(());
    }
    for (format, step) in (1..).zip(&STEPS).skip(recorded.unwrap_or(0)) {
        let changes = (step.plan)(host)?;
        changes.iter().try_for_each(Change::make)?;
        record_format(host.state_dir, format);
        let (step, files) = (step.name, changes.len());
        tracing::info!(format, step, files, "migrated the state directory");
    }
    Ok(())
}

fn recorded_format(state_dir: &Path) -> Result<Option<usize>, Error> {
    let path = state_dir.join(FORMAT);
    let Some(bytes) = read(&path)? else { return Ok(None) };
    let Format { format, release } =
        serde_json::from_slice(&bytes).map_err(|source| Error::Damaged { path, source })?;
    if format > STEPS.len() {
        return Err(Error::Newer { state_dir: state_dir.to_owned(), found: format, release });
    }
    Ok(Some(format))
}

/// A full disk must not keep the daemon from starting. The steps then run again at its next start.
fn record_format(state_dir: &Path, format: usize) {
    let bytes = serde_json::to_vec(&Format { format, release: VERSION.to_owned() });
    let bytes = bytes.expect("a number and a text are JSON");
    if let Err(error) = file::replace(&state_dir.join(FORMAT), &bytes) {
        tracing::warn!(%error, format, "failed to record the format of the state directory");
    }
}

impl Change {
    fn make(&self) -> Result<(), Error> {
        match self {
            Self::Write { path, bytes } => file::replace(path, bytes).map_err(at(path)),
            Self::Remove { path } => {
                fs::remove_file(path).and_then(|()| file::sync_parent(path)).map_err(at(path))
            }
        }
    }
}

/// Returns `None` if there is no such file.
fn read(path: &Path) -> Result<Option<Vec<u8>>, Error> {
    match fs::read(path) {
        Err(error) if is_absent(&error) => Ok(None),
        read => read.map(Some).map_err(at(path)),
    }
}

/// Returns the paths in a directory, sorted; none if it does not exist.
fn entries(directory: &Path) -> Result<Vec<PathBuf>, Error> {
    let list = match fs::read_dir(directory) {
        Err(error) if is_absent(&error) => return Ok(Vec::new()),
        list => list.and_then(|list| list.map(|entry| Ok(entry?.path())).collect()),
    };
    let mut paths: Vec<PathBuf> = list.map_err(at(directory))?;
    paths.sort();
    Ok(paths)
}

fn is_absent(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory)
}

fn at(path: &Path) -> impl FnOnce(io::Error) -> Error {
    move |source| Error::Io { path: path.to_owned(), source }
}
