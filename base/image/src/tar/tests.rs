//! Tests of reading and unpacking layers.

mod umoci;

use std::fs::{self, File, Metadata};
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt};
use std::path::PathBuf;

use nix::sched::{CloneFlags, unshare};
use nix::sys::stat::{Mode, umask};
use tempfile::TempDir;

use super::testing::{Entry, archive};
use super::unpack::{Unpacked, unpack};
use super::{Error, Limits, recipe, xattr};

struct Layer {
    dir: TempDir,
    unpacked: Unpacked,
}

impl Layer {
    /// Unpacks an archive, and checks that the recipe rebuilds it.
    fn try_new(bytes: &[u8]) -> Result<Layer, Error> {
        Layer::within(Limits::LAYER, bytes)
    }

    fn within(limits: Limits, bytes: &[u8]) -> Result<Layer, Error> {
        let dir = tempfile::tempdir().unwrap();
        unshare(CloneFlags::CLONE_FS).unwrap();
        umask(Mode::empty());
        let (files, kept) = (dir.path().join("files"), dir.path().join("kept"));
        fs::create_dir(&files).unwrap();
        let root = OwnedFd::from(File::open(&files).unwrap());
        let mut made = Vec::new();
        let unpacked = unpack(bytes, &mut made, &root, &kept, limits)?;
        let mut rebuilt = Vec::new();
        recipe::rebuild(&made[..], &root, &kept, &mut rebuilt).unwrap();
        assert!(rebuilt == bytes, "the rebuilt archive differs");
        Ok(Layer { dir, unpacked })
    }

    fn new(entries: &[Entry<'_>]) -> Layer {
        Layer::try_new(&archive(entries)).unwrap()
    }

    fn path(&self, path: &str) -> PathBuf {
        self.dir.path().join("files").join(path)
    }

    fn read(&self, path: &str) -> String {
        fs::read_to_string(self.path(path)).unwrap()
    }

    fn meta(&self, path: &str) -> Metadata {
        fs::symlink_metadata(self.path(path)).unwrap()
    }

    fn is_whiteout(&self, path: &str) -> bool {
        let meta = self.meta(path);
        meta.file_type().is_char_device() && meta.rdev() == 0
    }

    fn is_opaque(&self, path: &str) -> bool {
        super::is_opaque(&File::open(self.path(path)).unwrap()).unwrap()
    }

    fn implied(&self) -> Vec<&str> {
        self.unpacked.implied.iter().map(|path| std::str::from_utf8(path).unwrap()).collect()
    }
}

fn refused(entries: &[Entry<'_>]) -> String {
    Layer::try_new(&archive(entries)).err().expect("refused").to_string()
}

#[test]
fn all_entry_types_are_unpacked() {
    let layer = Layer::new(&[
        Entry::dir("./", 0o755),
        Entry::dir("d/", 0o700),
        Entry { owner: (33, 34), ..Entry::file("d/f", b"text") },
        Entry { owner: (5, 6), ..Entry::link(b'2', "d/s", "/nowhere") },
        Entry::link(b'1', "h", "./d/f"),
        Entry { device: (1, 3), mode: 0o666, ..Entry::new(b'3', "null") },
        Entry { device: (7, 300), ..Entry::new(b'4', "loop") },
        Entry { mode: 0o600, ..Entry::new(b'6', "fifo") },
    ]);
    assert_eq!(layer.read("h"), "text");
    assert_eq!(layer.meta("h").ino(), layer.meta("d/f").ino());
    let file = layer.meta("d/f");
    assert_eq!((file.uid(), file.gid(), file.mode() & 0o7777), (33, 34, 0o644));
    assert_eq!((file.mtime(), file.mtime_nsec()), (1_700_000_000, 0));
    assert_eq!(fs::read_link(layer.path("d/s")).unwrap().to_str(), Some("/nowhere"));
    assert_eq!((layer.meta("d/s").uid(), layer.meta("d/s").mtime()), (5, 1_700_000_000));
    assert_eq!(layer.meta("null").rdev(), nix::sys::stat::makedev(1, 3));
    assert_eq!(layer.meta("null").mode() & 0o7777, 0o666, "the umask of the process has no effect");
    assert_eq!(layer.meta("loop").rdev(), nix::sys::stat::makedev(7, 300));
    assert!(layer.meta("fifo").file_type().is_fifo());
    assert_eq!((layer.unpacked.size, layer.unpacked.entries), (4, 8));
    assert!(layer.implied().is_empty());
}

#[test]
fn directories_without_entry_are_recorded() {
    let layer = Layer::new(&[
        Entry::file("a/b/f", b""),
        Entry::file("c/f", b""),
        Entry { owner: (7, 7), ..Entry::dir("c", 0o711) },
    ]);
    assert_eq!(layer.implied(), ["", "a", "a/b"]);
    assert_eq!(layer.meta("a/b").mode() & 0o7777, 0o755);
    assert_eq!((layer.meta("c").mode() & 0o7777, layer.meta("c").uid()), (0o711, 7));
}

#[test]
fn whiteouts_hide_only_lower_layers() {
    let layer = Layer::new(&[
        Entry::file("d/.wh.gone", b""),
        Entry::file("d/new", b"1"),
        // The position of the mark does not matter.
        Entry::file("o/new", b"1"),
        Entry::file("o/.wh..wh..opq", b""),
        Entry::file("own", b"1"),
        Entry::file(".wh.own", b""),
        Entry::dir("dir", 0o755),
        Entry::file("dir/f", b"1"),
        Entry::file(".wh.dir", b"with content"),
        Entry::file(".wh..wh.plnk", b""),
    ]);
    assert!(layer.is_whiteout("d/gone"));
    assert!(layer.is_opaque("o") && !layer.is_opaque("d"));
    assert_eq!(["o/new", "own", "dir/f"].map(|path| layer.read(path)), ["1"; 3]);
    assert!(layer.is_opaque("dir"), "the directory of lower layers must be hidden");
    assert_eq!(fs::read_dir(layer.path("")).unwrap().count(), 4);
}

#[test]
fn directory_that_replaces_a_whiteout_is_opaque() {
    let layer = Layer::new(&[
        Entry::file(".wh.a", b""),
        Entry::dir("a", 0o755),
        Entry::file(".wh.b", b""),
        Entry::file("b/c/f", b""),
        Entry::file(".wh.f", b""),
        Entry::file("f", b"new"),
    ]);
    assert!(layer.is_opaque("a") && layer.is_opaque("b") && !layer.is_opaque("b/c"));
    assert_eq!(layer.read("f"), "new");
}

#[test]
fn opaque_root_keeps_its_whiteouts() {
    let layer = Layer::new(&[Entry::file(".wh..wh..opq", b""), Entry::file("d/.wh.gone", b"")]);
    assert!(layer.is_whiteout("d/gone"));
}

#[test]
fn negative_owners_wrap_around() {
    let layer = Layer::new(&[Entry { pax: &[("uid", b"-2")], ..Entry::file("f", b"") }]);
    assert_eq!(layer.meta("f").uid(), u32::MAX - 1);
    let large = Entry { pax: &[("uid", b"4294967296")], ..Entry::file("f", b"") };
    assert!(refused(&[large]).contains("bad owner"));
}

#[test]
fn whiteouts_need_a_valid_name() {
    for name in [".wh.", ".wh..", ".wh...", "a/.wh..."] {
        assert!(refused(&[Entry::file(name, b"")]).contains("without a name"), "{name}");
    }
}

#[test]
fn later_entries_replace_earlier_ones() {
    let layer = Layer::new(&[
        Entry::file("f", b""),
        Entry::file("f", b"first"),
        Entry::file("f", b"second"),
        Entry::dir("d", 0o700),
        Entry::file("d/x/f", b"deep"),
        Entry::file("dd/f", b"beside"),
        Entry::file("d", b"now a file"),
        Entry::link(b'2', "l", "f"),
        Entry::file("l", b"no link"),
        Entry::file("t", b"t"),
        Entry::dir("t", 0o750),
    ]);
    assert_eq!((layer.read("f"), layer.read("d")), ("second".into(), "now a file".into()));
    assert_eq!((layer.read("l"), layer.read("dd/f")), ("no link".into(), "beside".into()));
    assert_eq!(layer.meta("t").mode() & 0o7777, 0o750);
    assert_eq!(layer.implied(), ["", "dd"]);
}

#[test]
fn hard_links_outside_the_layer_are_refused() {
    assert!(refused(&[Entry::link(b'1', "a", "lower")]).contains("does not have"));
    assert!(refused(&[Entry::link(b'1', "a", "x/lower")]).contains("does not have"));
    assert!(refused(&[Entry::link(b'1', "a", "../../etc/passwd")]).contains("does not have"));
    let outside =
        [Entry::link(b'2', "up", "../../../../.."), Entry::link(b'1', "a", "up/etc/passwd")];
    assert!(refused(&outside).contains("does not have"));
}

#[test]
fn extended_attributes_of_overlayfs_are_ignored() {
    let capability = [1, 0, 0, 2, 0, 4, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];
    let pax: &[(&str, &[u8])] = &[
        ("SCHILY.xattr.security.capability", &capability),
        ("SCHILY.xattr.user.a", b"1"),
        ("SCHILY.xattr.trusted.overlay.redirect", b"/etc"),
        ("SCHILY.xattr.trusted.overlay.metacopy", b""),
        ("SCHILY.xattr.user.overlay.opaque", b"y"),
    ];
    let layer = Layer::new(&[
        Entry { pax, mode: 0o4755, owner: (33, 33), ..Entry::file("f", b"x") },
        Entry { pax: &pax[1..], ..Entry::dir("d", 0o755) },
    ]);
    let file = File::open(layer.path("f")).unwrap();
    // A later change of the owner would have removed both.
    assert_eq!(layer.meta("f").mode() & 0o7777, 0o4755);
    assert_eq!(
        xattr::get(&file, b"security.capability").unwrap().as_deref(),
        Some(&capability[..])
    );
    assert_eq!(xattr::names(&file).unwrap().len(), 2);
    let dir = File::open(layer.path("d")).unwrap();
    assert_eq!(xattr::names(&dir).unwrap(), [b"user.a"]);
}

#[test]
fn files_do_not_inherit_from_directories() {
    let acl = [
        2, 0, 0, 0, 1, 0, 7, 0, 255, 255, 255, 255, 4, 0, 7, 0, 255, 255, 255, 255, 32, 0, 0, 0,
        255, 255, 255, 255,
    ];
    let pax: &[(&str, &[u8])] = &[("SCHILY.xattr.system.posix_acl_default", &acl)];
    let layer = Layer::new(&[
        Entry { owner: (0, 50), pax, ..Entry::dir("d", 0o2775) },
        Entry { mode: 0o666, ..Entry::file("d/f", b"") },
        Entry::dir("d/e", 0o755),
    ]);
    assert_eq!((layer.meta("d/f").gid(), layer.meta("d/f").mode() & 0o7777), (0, 0o666));
    assert_eq!((layer.meta("d/e").gid(), layer.meta("d/e").mode() & 0o7777), (0, 0o755));
    assert_eq!((layer.meta("d").gid(), layer.meta("d").mode() & 0o7777), (50, 0o2775));
}

#[test]
fn sparse_files_of_all_formats_are_unpacked() {
    // Format 1.0, as GNU tar writes it: the map ends with an empty piece at the file's end.
    let mut data = b"3\n0\n4\n100000\n3\n200000\n0\n".to_vec();
    data.resize(512, 0);
    data.extend(b"headend");
    let pax: &[(&str, &[u8])] = &[
        ("GNU.sparse.major", b"1"),
        ("GNU.sparse.minor", b"0"),
        ("GNU.sparse.name", b"s"),
        ("GNU.sparse.realsize", b"200000"),
    ];
    let old: &[(&str, &[u8])] = &[("GNU.sparse.size", b"9"), ("GNU.sparse.map", b"2,1,5,2")];
    let layer = Layer::new(&[
        Entry { pax, ..Entry::file("GNUSparseFile.1/s", &data) },
        Entry { pax: old, ..Entry::file("t", b"abc") },
    ]);
    let content = fs::read(layer.path("s")).unwrap();
    assert_eq!(
        (content.len(), &content[..5], &content[100_000..100_004]),
        (200_000, &b"head\0"[..], &b"end\0"[..])
    );
    assert_eq!(layer.read("t"), "\0\0a\0\0bc\0\0");
    for map in [
        &b"0,2"[..],
        b"5,1,0,2",
        b"0,4",
        b"0",
        b"8,3",
        b"x,y",
        b"18446744073709551615,3",
        b"0,18446744073709551615,0,4",
    ] {
        let pax: &[(&str, &[u8])] = &[("GNU.sparse.size", b"9"), ("GNU.sparse.map", map)];
        assert!(refused(&[Entry { pax, ..Entry::file("t", b"abc") }]).contains("sparse"));
    }
}

#[test]
fn long_and_binary_names_are_unpacked() {
    let long = ["directory"; 120].join("/");
    let name = "n".repeat(255);
    let layer = Layer::new(&[
        Entry { path: b"\xff\xfe \n", ..Entry::file("", b"1") },
        Entry::file(&long, b"2"),
        Entry::file(&name, b"3"),
        Entry::file("a/./b//../c", b"4"),
    ]);
    assert_eq!(
        fs::read(layer.path("").join(std::ffi::OsStr::from_bytes(b"\xff\xfe \n"))).unwrap(),
        b"1"
    );
    assert_eq!([&long, &name, "a/c"].map(|path| layer.read(path)), ["2", "3", "4"]);
    assert!(refused(&[Entry::file(&"n".repeat(256), b"")]).contains("too long"));
}

#[test]
fn paths_above_the_root_stay_inside() {
    for path in ["/f", "../f", "a/../../f", "/../f", "../../f"] {
        let layer = Layer::new(&[
            Entry::file(path, b"1"),
            Entry::link(b'1', "../h", "../f"),
            Entry::file("../.wh.kept", b""),
        ]);
        assert_eq!((layer.read("f"), layer.read("h")), ("1".into(), "1".into()), "{path}");
        assert!(layer.is_whiteout("kept"));
        assert_eq!(fs::read_dir(layer.dir.path()).unwrap().count(), 1, "{path}");
    }
    assert!(refused(&[Entry::file("..", b"")]).contains("only a directory"));
}

#[test]
fn symbolic_links_stay_inside() {
    let outside = tempfile::tempdir().unwrap();
    let target = outside.path().to_str().unwrap();
    let layer = Layer::new(&[
        Entry::link(b'2', "away", target),
        Entry::file("away/f", b"1"),
        Entry::link(b'2', "up", "../../../../../.."),
        Entry::file("up/g", b"2"),
        Entry::link(b'2', "lib", "usr/lib"),
        Entry::file("lib/h", b"3"),
        Entry::dir("usr/lib", 0o755),
        Entry::link(b'2', "usr/lib/above", "../../../lib/../share"),
        Entry::file("usr/lib/above/i", b"4"),
    ]);
    assert_eq!(layer.read("usr/share/i"), "4", "the link is followed before the \"..\"");
    assert_eq!(fs::read_dir(outside.path()).unwrap().count(), 0);
    assert_eq!(layer.read(&format!("{}/f", &target[1..])), "1");
    assert_eq!((layer.read("g"), layer.read("usr/lib/h")), ("2".into(), "3".into()));
    let circle =
        [Entry::link(b'2', "a", "b"), Entry::link(b'2', "b", "a"), Entry::file("a/f", b"")];
    assert!(refused(&circle).contains("symbolic links"));
}

#[test]
fn directories_keep_their_times() {
    let pax: &[(&str, &[u8])] = &[("mtime", b"1500000000.25")];
    let layer = Layer::new(&[
        Entry { pax, ..Entry::dir("./", 0o755) },
        Entry { mtime: 0, ..Entry::dir("d", 0o755) },
        Entry::file("d/f", b""),
    ]);
    assert_eq!((layer.meta("").mtime(), layer.meta("").mtime_nsec()), (1_500_000_000, 250_000_000));
    assert_eq!(layer.meta("d").mtime(), 0);
}

#[test]
fn layer_over_a_limit_is_rejected() {
    let small = Limits { size: 1 << 20, entries: 3, ..Limits::LAYER };
    let unpack = |bytes: &[u8]| Layer::within(small, bytes).err().map(|error| error.to_string());
    let files = ["a", "b", "c", "d"].map(|path| Entry::file(path, b""));
    assert_eq!(unpack(&archive(&files)).unwrap(), "the archive has more than 3 entries");
    assert_eq!(unpack(&archive(&files[..3])), None);
    assert!(unpack(&archive(&[Entry::file("a/b/c/d", b"")])).unwrap().contains("entries"));
    // The size in the header is enough, without the content.
    let claims = super::write_header("f", 1 << 40);
    assert!(unpack(&claims).unwrap().contains("larger than the limit"));
    assert!(unpack(&vec![0; 2 << 20]).unwrap().contains("larger than the limit"));
    assert!(matches!(
        Layer::try_new(&super::write_header("f", 1 << 37)),
        Err(Error::DiskFull { .. } | Error::Truncated)
    ));
}

#[test]
fn damaged_archives_are_refused() {
    let good = archive(&[Entry::file("f", &[b'x'; 600])]);
    for length in [100, 512, 700, 1111] {
        assert!(matches!(Layer::try_new(&good[..length]), Err(Error::Truncated)), "{length}");
    }
    let mut broken = good.clone();
    broken[3] ^= 1;
    assert!(matches!(Layer::try_new(&broken), Err(Error::Header(_))));
    assert!(refused(&[Entry::new(b'Z', "f")]).contains("unknown type"));
    // The last padding and the blocks at the end are optional, and data may follow them.
    for length in [1112, 1200] {
        assert_eq!(Layer::try_new(&good[..length]).unwrap().meta("f").len(), 600);
    }
    assert!(Layer::try_new(&good[..good.len() - 1024]).is_ok());
    assert!(Layer::try_new(&[&good[..], &[7; 9000]].concat()).is_ok());
    assert!(Layer::try_new(b"").is_ok());
}

#[test]
fn special_mode_bits_are_kept() {
    let layer =
        Layer::new(&[Entry { mode: 0o6711, ..Entry::file("f", b"") }, Entry::dir("tmp", 0o1777)]);
    let mode = |path| layer.meta(path).permissions().mode() & 0o7777;
    assert_eq!((mode("f"), mode("tmp")), (0o6711, 0o1777));
}

#[test]
fn arbitrary_headers_cause_no_panic() {
    let pax: &[(&str, &[u8])] = &[("GNU.sparse.size", b"9"), ("GNU.sparse.map", b"2,1,5,2")];
    let good = archive(&[
        Entry::dir("d", 0o755),
        Entry { pax, ..Entry::file("d/s", b"abc") },
        Entry::new(b'S', "old"),
        Entry::file("d/f", &[b'1'; 600]),
        Entry::link(b'1', "h", "d/f"),
        Entry::link(b'2', "l", "d"),
        Entry::file("l/.wh.x", b""),
    ]);
    let headers: Vec<usize> = (0..good.len()).step_by(512).collect();
    let mut state = 1_u64;
    let mut random = |below: usize| {
        // A linear congruential generator: the same bytes each time.
        state =
            state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (state >> 33) as usize % below
    };
    for _ in 0..150 {
        let mut bytes = good.clone();
        let at = headers[random(headers.len() - 2)];
        for _ in 0..=random(3) {
            bytes[at + random(512)] = random(256) as u8;
        }
        super::testing::set_checksum(&mut bytes[at..at + 512]);
        drop(Layer::try_new(&bytes));
    }
}
