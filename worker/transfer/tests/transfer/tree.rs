//! Directories for the tests, and a comparison that shares no code with the crate.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{self, File, Permissions};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt, lchown, symlink};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use rustix::fs::{CWD, FileType, Mode, XattrFlags, lgetxattr, llistxattr, lsetxattr, mknodat};
use weft_worker_transfer::archive::{self, Compression, Manifest, Reader};
use weft_worker_transfer::{Counts, Error, Progress, Target, measure, serve};

pub struct Pair {
    pub top: tempfile::TempDir,
    pub from: PathBuf,
    pub to: PathBuf,
}

impl Pair {
    pub fn on_disk() -> Self {
        Self::below(env!("CARGO_TARGET_TMPDIR"))
    }

    /// For tests that sync often.
    pub fn in_memory() -> Self {
        Self::below("/dev/shm")
    }

    fn below(parent: &str) -> Self {
        let top = tempfile::tempdir_in(parent).unwrap();
        let (from, to) = (top.path().join("from"), top.path().join("to"));
        fs::create_dir(&from).and(fs::create_dir(&to)).unwrap();
        Self { top, from, to }
    }

    pub fn stream(&self) -> UnixStream {
        let (near, far) = UnixStream::pair().unwrap();
        let (from, scratch) = (self.from.clone(), self.top.path().to_owned());
        std::thread::spawn(move || serve(&from, &scratch, far, &Progress::default()));
        near
    }

    pub fn connect(&self) -> Target<UnixStream> {
        Target::connect(&self.to, self.stream(), &Progress::default()).unwrap()
    }

    pub fn pack(&self, compression: Compression) -> Vec<u8> {
        let (progress, mut bytes) = (Progress::default(), Vec::new());
        let size = measure(&self.from, &progress).unwrap();
        let manifest = Manifest::new("v".into(), BTreeMap::new(), size);
        archive::write(&self.from, self.top.path(), &manifest, compression, &mut bytes, &progress)
            .unwrap();
        bytes
    }

    pub fn unpack(&self, bytes: &[u8]) -> Result<Counts, Error> {
        self.clear();
        Reader::new(bytes)?.unpack(&self.to, &Progress::default())
    }

    pub fn clear(&self) {
        fs::remove_dir_all(&self.to).and(fs::create_dir(&self.to)).unwrap();
    }

    #[track_caller]
    pub fn assert_equal(&self) {
        let (from, to) = (describe(&self.from), describe(&self.to));
        from.iter().zip(&to).for_each(|(from, to)| assert_eq!(from, to));
        assert_eq!(from.len(), to.len());
    }
}

/// Lets the times of all files become old enough for a pass to rely on them.
pub fn age() {
    std::thread::sleep(Duration::from_millis(1100));
}

pub fn describe(root: &Path) -> Vec<String> {
    let (mut lines, mut inodes, mut paths) = (Vec::new(), BTreeMap::new(), vec![root.to_owned()]);
    while let Some(path) = paths.pop() {
        let (meta, name) = (path.symlink_metadata().unwrap(), path.strip_prefix(root).unwrap());
        if meta.is_dir() {
            paths.extend(fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path()));
            paths.sort();
        }
        let first = inodes.entry(meta.ino()).or_insert_with(|| name.to_owned());
        let content = meta.is_file().then(|| blake3::hash(&fs::read(&path).unwrap()));
        let basic = (meta.mode(), meta.uid(), meta.gid(), meta.mtime(), meta.mtime_nsec());
        let (link, extended) = (fs::read_link(&path).ok(), attributes(&path));
        lines.push(format!("{name:?} {first:?} {basic:?} {content:?} {link:?} {extended:?}"));
    }
    lines
}

fn attributes(path: &Path) -> BTreeMap<Vec<u8>, Vec<u8>> {
    let (mut names, mut value) = ([0; 4096], [0; 4096]);
    let length = llistxattr(path, &mut names).unwrap();
    let names = names[..length].split(|byte| *byte == 0).filter(|name| !name.is_empty());
    let read = |name: &[u8]| {
        let length = lgetxattr(path, name, &mut value).unwrap();
        (name.to_vec(), value[..length].to_vec())
    };
    names.map(read).collect()
}

/// An ACL that lets user 10 read. That number is a line feed.
pub const ACL: &[u8] = b"\x02\0\0\0\x01\0\x07\0\xff\xff\xff\xff\x02\0\x04\0\n\0\0\0\
    \x04\0\x05\0\xff\xff\xff\xff\x10\0\x05\0\xff\xff\xff\xff\x20\0\0\0\xff\xff\xff\xff";

/// Creates one of everything.
pub fn fill(root: &Path) {
    let at = |name: &str| root.join(name);
    let set = |name, key: &str, value: &[u8]| {
        lsetxattr(at(name), key, value, XattrFlags::empty()).unwrap()
    };
    let long = format!("{0}/{0}", "n".repeat(255));
    for name in ["shared/empty", &long] {
        fs::create_dir_all(at(name)).unwrap();
    }
    for name in ["program", "shared.x", "-rf \n\\*", "old", &format!("{long}/f")] {
        fs::write(at(name), name).unwrap();
    }
    fs::write(root.join(OsStr::from_bytes(b"latin\xe9\xff")), "").unwrap();
    fs::hard_link(at(&format!("{long}/f")), at("second")).unwrap();
    symlink("../nowhere", at("dangling")).and(symlink(&long, at("far"))).unwrap();
    fs::hard_link(at("dangling"), at("dangling2")).unwrap();
    mknodat(CWD, at("fifo"), FileType::Fifo, Mode::RUSR, 0).unwrap();
    mknodat(CWD, at("whiteout"), FileType::CharacterDevice, Mode::empty(), 0).unwrap();
    let sparse = File::create(at("sparse")).unwrap();
    sparse.write_all_at(b"middle", 3 << 20).and(sparse.set_len((8 << 20) + 1)).unwrap();
    fs::write(at("zeros"), vec![0; 200_000]).unwrap();
    for name in ["", "program", "dangling", "fifo"] {
        lchown(at(name), Some(999), Some(3_000_000_000)).unwrap();
    }
    fs::set_permissions(at("program"), Permissions::from_mode(0o6751)).unwrap();
    fs::set_permissions(root, Permissions::from_mode(0o1700)).unwrap();
    set("program", "security.capability", b"\x01\0\0\x02\0\x04\0\0\0\0\0\0\0\0\0\0\0\0\0\0");
    set("program", "user.a=b%3D", &[b'\n'; 700]);
    set("shared", "user.empty", b"");
    set("shared/empty", "system.posix_acl_default", ACL);
    set("fifo", "system.posix_acl_access", ACL);
    let old = File::open(at("old")).unwrap();
    old.set_modified(UNIX_EPOCH - Duration::from_millis(1250)).unwrap();
}

#[track_caller]
pub fn assert_holes_are_kept(root: &Path) {
    let allocated = |name| fs::metadata(root.join(name)).unwrap().blocks() * 512;
    assert!(allocated("sparse") < 100_000 && allocated("zeros") >= 200_000);
}
