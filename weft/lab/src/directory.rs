//! The directory of a lab: where it is, who may change it, and the removal of the lab.

use std::{
    fs::{self, DirBuilder, File},
    io::{self, ErrorKind},
    os::unix::fs::{DirBuilderExt as _, MetadataExt as _},
    path::{Path, PathBuf},
};

use nix::unistd::geteuid;

use crate::{
    cgroups::Cgroups,
    error::{About as _, Error, Result},
};

/// The environment variable that replaces [`PARENT`].
pub const PARENT_VARIABLE: &str = "WEFT_LAB_DIR";
const PARENT: &str = "/var/lib/weft-lab";
/// The first file of a lab, and the last to go. It lists the cgroups, and marks the directory as
/// one that may be removed.
const MARK: &str = "weft-lab";
const CGROUP_PREFIX: &str = "weft-lab-";

/// An open directory. It still tells the lab from a later one with the same name.
#[derive(Debug)]
pub struct Directory {
    path: PathBuf,
    file: File,
}

impl Directory {
    /// Returns the directory that holds all labs.
    pub fn parent() -> Result<PathBuf> {
        if !geteuid().is_root() {
            let why = "only root can create and enter network namespaces";
            return Err(Error::new("lab", why).hint("use sudo"));
        }
        let given = std::env::var_os(PARENT_VARIABLE).filter(|dir| !dir.is_empty());
        let parent = std::path::absolute(given.unwrap_or_else(|| PARENT.into()));
        let parent = parent.about(PARENT_VARIABLE)?;
        match parent.to_str() {
            Some(_) => Ok(parent),
            None => Err(Error::new(PARENT_VARIABLE, "the path is not UTF-8")),
        }
    }

    /// Returns the names of all labs.
    pub fn names() -> Result<Vec<String>> {
        let entries = fs::read_dir(Self::parent()?).into_iter().flatten().flatten();
        let labs = entries.filter(|entry| entry.path().join(MARK).is_file());
        let mut names = Vec::from_iter(labs.filter_map(|it| it.file_name().into_string().ok()));
        names.sort();
        Ok(names)
    }

    /// Opens the directory of a lab, if there is one.
    pub fn find(name: &str) -> Result<Option<Self>> {
        Self::open(Self::parent()?.join(name))
    }

    /// Opens a directory that is empty or has a lab.
    pub fn open(path: PathBuf) -> Result<Option<Self>> {
        let file = match File::open(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            other => other.about(path.display())?,
        };
        let is_empty = || fs::read_dir(&path).is_ok_and(|mut entries| entries.next().is_none());
        let is_marked = || path.join(MARK).is_file();
        // Another command may add the mark or remove the lab between two looks.
        let is_lab = is_marked() || is_empty() || is_marked() || !path.exists();
        if path.is_symlink() || !is_lab {
            let hint = format!("use another --name, or another {PARENT_VARIABLE}");
            return Err(Error::new(path.display(), "it exists and is not a lab").hint(hint));
        }
        Ok(Some(Self { path, file }))
    }

    /// Creates the directory of a lab if it is missing, and locks it.
    pub(crate) fn make(name: &str) -> Result<Self> {
        let path = Self::parent()?.join(name);
        loop {
            match DirBuilder::new().recursive(true).mode(0o700).create(&path) {
                // The removal of another lab has taken the empty parent with it.
                Err(error) if error.kind() == ErrorKind::NotFound && path.starts_with(PARENT) => {}
                other => other.about(path.display())?,
            }
            if let Some(directory) = Self::open(path.clone())?
                && directory.lock()?
            {
                return Ok(directory);
            }
        }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn is_marked(&self) -> bool {
        self.path.join(MARK).exists()
    }

    /// Waits until no other command changes the lab. Returns whether the lab still exists.
    pub(crate) fn lock(&self) -> Result<bool> {
        self.file.lock().about(self.path.display())?;
        let own = self.file.metadata().about(self.path.display())?;
        Ok(fs::metadata(&self.path).is_ok_and(|it| (it.dev(), it.ino()) == (own.dev(), own.ino())))
    }

    pub(crate) fn unlock(&self) -> Result {
        self.file.unlock().about(self.path.display())
    }

    /// Chooses the lab's cgroups and records them, without creating them.
    pub fn mark(&self) -> Result<Cgroups> {
        let cgroups = self.planned_cgroups()?;
        let lines = Vec::from_iter(cgroups.dirs().iter().map(|dir| dir.display().to_string()));
        fs::write(self.path.join(MARK), lines.join("\n")).about(self.path.display())?;
        Ok(cgroups)
    }

    /// No other lab has the same inode while this one is open, even if it has the same name.
    fn planned_cgroups(&self) -> Result<Cgroups> {
        let own = self.file.metadata().about(self.path.display())?;
        let name = self.path.file_name().unwrap_or_default().display();
        Ok(Cgroups::planned(&format!("{CGROUP_PREFIX}{name}-{:x}-{:x}", own.dev(), own.ino())))
    }

    pub(crate) fn cgroups(&self) -> Cgroups {
        let text = fs::read_to_string(self.path.join(MARK)).unwrap_or_default();
        // A damaged line must not name a cgroup with other processes.
        let is_ours = |line: &&str| {
            line.rsplit('/').next().is_some_and(|name| name.starts_with(CGROUP_PREFIX))
        };
        Cgroups::found(text.lines().filter(is_ours).map(PathBuf::from).collect())
    }

    /// Ends all processes of the lab and removes its files, after other commands have finished.
    pub fn remove(&self) -> Result {
        if !self.lock()? {
            // A test may have deleted its temporary directory, with the lab in it.
            return self.planned_cgroups()?.remove();
        }
        let cgroups = self.cgroups();
        if cgroups.processes().contains(&std::process::id().cast_signed()) {
            let why = "this command runs inside the lab, and would end with it";
            return Err(Error::new(self.path.display(), why).hint("run it on the machine itself"));
        }
        cgroups.remove()?;
        if let Some(point) = self.mount_inside() {
            let why = "another file system is mounted inside the lab's directory";
            return Err(Error::new(&point, why).hint(format!("umount {point}")));
        }
        self.remove_files().about(self.path.display())?;
        if self.path.parent() == Some(Path::new(PARENT)) {
            // Fails while there are other labs.
            let _ = fs::remove_dir(PARENT);
        }
        Ok(())
    }

    fn mount_inside(&self) -> Option<String> {
        let real = fs::canonicalize(&self.path).ok()?;
        let mounts = fs::read_to_string("/proc/self/mountinfo").ok()?;
        let points = mounts.lines().filter_map(|line| line.split(' ').nth(4));
        points.map(|point| point.replace("\\040", " ")).find(|it| Path::new(it).starts_with(&real))
    }

    fn remove_files(&self) -> io::Result<()> {
        if self.is_marked() {
            for entry in fs::read_dir(&self.path)? {
                let entry = entry?;
                if entry.file_type()?.is_dir() {
                    fs::remove_dir_all(entry.path())?;
                } else if entry.file_name() != MARK {
                    fs::remove_file(entry.path())?;
                }
            }
            fs::remove_file(self.path.join(MARK))?;
        }
        fs::remove_dir(&self.path)
    }
}
