//! Neither a container nor an archive reaches outside of the directory.

use std::fs;
use std::io::{self, Read, Write};
use std::os::unix::{fs::symlink, net::UnixStream};
use std::path::PathBuf;

use rustix::fs::{CWD, FileType, Mode, RenameFlags, mknodat, renameat_with};
use tar::EntryType::{self, Block, Directory, Link, Regular, Symlink};
use weft_worker_transfer::{Error, Pass, Progress, Target, archive::Compression};

use crate::tree::{Pair, describe};

fn outside(pair: &Pair) -> PathBuf {
    let outside = pair.top.path().join("outside");
    fs::create_dir(&outside).and(fs::write(outside.join("file"), "private")).unwrap();
    outside
}

#[test]
fn entries_that_are_swapped_for_links_or_fifos_are_not_followed() {
    let pair = Pair::in_memory();
    let (outside, at) = (outside(&pair), |name| pair.from.join(name));
    fs::create_dir(at("a"))
        .and(fs::write(at("a/file"), "own"))
        .and(fs::write(at("c"), "own"))
        .unwrap();
    symlink(&outside, at("b")).and(symlink(outside.join("file"), at("d"))).unwrap();
    mknodat(CWD, at("e"), FileType::Fifo, Mode::RUSR, 0).unwrap();
    std::thread::scope(|scope| {
        let reader = scope.spawn(|| {
            for _ in 0..500 {
                let archive = pair.pack(Compression::None);
                assert!(!archive.chunks(512).any(|block| block.starts_with(b"private")));
                pair.unpack(&archive).unwrap();
            }
        });
        while !reader.is_finished() {
            for (one, other) in [("a", "b"), ("c", "d"), ("d", "e")] {
                renameat_with(CWD, at(one), CWD, at(other), RenameFlags::EXCHANGE).unwrap();
            }
        }
    });
}

/// Returns an archive of these entries with a correct checksum.
fn archive(pair: &Pair, entries: &[(EntryType, &str, &str)]) -> Vec<u8> {
    let mut bytes = pair.pack(Compression::None);
    let mut end = bytes.split_off(bytes.len() - 4 * 512);
    for (kind, path, link) in entries {
        let mut header = tar::Header::from_byte_slice(&end[..512]).clone();
        header.as_old_mut().name.fill(0);
        header.as_old_mut().name[..path.len()].copy_from_slice(path.as_bytes());
        header.as_old_mut().linkname[..link.len()].copy_from_slice(link.as_bytes());
        header.set_entry_type(*kind);
        header.set_size(0);
        header.set_cksum();
        bytes.extend(header.as_bytes());
    }
    end[512..576].copy_from_slice(blake3::hash(&bytes).to_hex().as_bytes());
    [bytes, end].concat()
}

#[test]
fn an_archive_writes_nothing_outside() {
    let pair = Pair::in_memory();
    let outside = outside(&pair);
    let (before, absolute) = (describe(&outside), format!("data/{}/file", outside.display()));
    let links = [(Symlink, "data/dir", "../outside"), (Symlink, "data/file", "../outside/file")];
    for (entry, is_accepted) in [
        ((Regular, "data/file", ""), true),
        ((Directory, "data/dir", ""), true),
        ((Link, "data/new", "data/file"), true),
        ((Regular, "data/dir/file", ""), false),
        ((Regular, "data/../outside/file", ""), false),
        ((Regular, &absolute, ""), false),
        ((Directory, "data/..", ""), false),
        ((Symlink, "data/", "outside"), false),
        ((Link, "data/new", "data/dir/file"), false),
        ((Link, "data/new", "data/../outside/file"), false),
        ((Block, "data/disk", ""), false),
    ] {
        let result = pair.unpack(&archive(&pair, &[links[0], links[1], entry]));
        assert_eq!(result.is_ok(), is_accepted, "{entry:?}: {result:?}");
        assert_eq!(describe(&outside), before, "{entry:?}");
    }
}

/// Changes a file of the source whenever the target reads.
struct Disturbing(UnixStream, PathBuf);

impl Read for Disturbing {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        // The clock of file systems is coarse.
        std::thread::sleep(std::time::Duration::from_millis(20));
        fs::write(&self.1, "again")?;
        self.0.read(buffer)
    }
}

impl Write for Disturbing {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[test]
fn a_last_pass_fails_if_it_meets_a_writer() {
    let pair = Pair::in_memory();
    fs::write(pair.from.join("a"), vec![1; 8 << 20]).unwrap();
    let stream = Disturbing(pair.stream(), pair.from.join("z"));
    let mut target = Target::connect(&pair.to, stream, &Progress::default()).unwrap();
    assert!(matches!(target.pass(Pass::Last), Err(Error::Peer(text)) if text.contains("\"z\"")));
    assert!(target.pass(Pass::Live).is_err());
}
