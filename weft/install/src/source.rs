//! The files to install: the running program, another one, or a directory of `make dist`.

use std::sync::atomic::{AtomicBool, Ordering};
use std::{
    collections::BTreeMap,
    env, fs, io,
    path::{Path, PathBuf},
};

use digest_io::IoWrapper;
use sha2::{Digest as _, Sha256};
use weft_client::{Error, text_file};

use crate::{Result, facts::Facts};

static HAS_NO_DAEMON: AtomicBool = AtomicBool::new(false);

const SUMS: &str = "SHA256SUMS";
/// Each architecture as `uname` and as Debian names it.
const ARCHITECTURES: [(&str, &str); 2] = [("x86_64", "amd64"), ("aarch64", "arm64")];
pub(crate) const DIST_HINT: &str =
    "`make dist` builds static programs and packages; give their directory as --from";

#[derive(Debug, Clone)]
pub(crate) struct File {
    pub path: PathBuf,
    pub size: u64,
    pub checksum: String,
}

/// The files for one host.
#[derive(Debug)]
pub struct Release {
    pub(crate) program: File,
    pub(crate) package: Option<File>,
}

impl Release {
    pub fn path(&self) -> &Path {
        &self.package.as_ref().unwrap_or(&self.program).path
    }

    /// Returns the number of bytes to upload.
    pub fn size(&self) -> u64 {
        self.program.size + self.package.as_ref().map_or(0, |package| package.size)
    }
}

pub struct Source {
    /// A single program, with its architecture if that is known.
    program: Option<(PathBuf, Option<&'static str>)>,
    /// Has the files that the program cannot stand for.
    dir: PathBuf,
    read: BTreeMap<PathBuf, File>,
}

impl Source {
    /// Declares that the running program has no daemon, so that the files beside it are installed.
    pub fn exclude_own_program() {
        HAS_NO_DAEMON.store(true, Ordering::Relaxed);
    }

    pub fn new(from: Option<&Path>) -> Result<Self> {
        let own = env::current_exe().unwrap_or_default();
        let path = from.unwrap_or(&own);
        let mut path = fs::canonicalize(path).map_err(about(path))?;
        if from.is_none() && HAS_NO_DAEMON.load(Ordering::Relaxed) {
            path.pop();
        }
        if path.is_dir() {
            return Ok(Self { program: None, dir: path, read: BTreeMap::new() });
        }
        if !path.is_file() || path.extension().is_some_and(|it| it == "deb") {
            let error = Error::refused(path.display().to_string(), "not a program or a directory");
            return Err(error.or_hint(DIST_HINT));
        }
        let dir = path.parent().unwrap_or(&path).to_owned();
        let program = Some((path, from.is_none().then_some(env::consts::ARCH)));
        Ok(Self { program, dir, read: BTreeMap::new() })
    }

    /// Chooses and verifies the files for a host.
    pub fn release(&mut self, host: &str, facts: &Facts) -> Result<Release> {
        let machine = facts.machine.as_str();
        let Some((_, debian)) = ARCHITECTURES.iter().find(|(name, _)| *name == machine) else {
            return Err(Error::refused(host, format!("its architecture is {machine}"))
                .or_hint("Weft needs a 64-bit system for x86-64 or arm64"));
        };
        let program = match self.program.clone() {
            Some((path, own)) if own.is_none_or(|own| own == machine) => self.file(path)?,
            _ => self.listed(host, "its architecture needs", &format!("weft-{machine}"))?,
        };
        let package = facts.is_packaged.then(|| {
            self.listed(host, "dpkg owns its program, so it needs", &format!("weft-{debian}.deb"))
        });
        Ok(Release { program, package: package.transpose()? })
    }

    /// Returns a file of the directory, if it has the listed checksum.
    fn listed(&mut self, host: &str, need: &str, name: &str) -> Result<File> {
        let (path, sums) = (self.dir.join(name), self.dir.join(SUMS));
        if !path.is_file() {
            let why = format!("{need} {name}, which is not in {}", self.dir.display());
            return Err(Error::refused(host, why).or_hint(DIST_HINT));
        }
        let list = text_file::read(&sums).map_err(about(&sums))?;
        let file = self.file(path)?;
        let is_listed =
            list.lines().filter_map(|line| line.split_once(' ')).any(|(sum, listed)| {
                listed.trim().trim_start_matches(['*', '.', '/']) == name
                    && sum.eq_ignore_ascii_case(&file.checksum)
            });
        if !is_listed {
            let why = format!("its checksum is not the one in {SUMS}");
            return Err(Error::refused(file.path.display().to_string(), why)
                .or_hint("copy or build the directory again"));
        }
        Ok(file)
    }

    fn file(&mut self, path: PathBuf) -> Result<File> {
        if let Some(file) = self.read.get(&path) {
            return Ok(file.clone());
        }
        let mut hash = IoWrapper(Sha256::new());
        let size = fs::File::open(&path).and_then(|mut file| io::copy(&mut file, &mut hash));
        let size = size.map_err(about(&path))?;
        let file = File { path: path.clone(), size, checksum: hex::encode(hash.0.finalize()) };
        Ok(self.read.entry(path).or_insert(file).clone())
    }
}

pub(crate) fn about(path: &Path) -> impl FnOnce(io::Error) -> Error {
    move |source| Error::Io { what: path.display().to_string(), source }
}
