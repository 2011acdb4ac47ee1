//! Archives, as this crate and GNU tar read them.

use std::fs;
use std::process::Command;

use weft_worker_transfer::{Error, archive::Compression};

use crate::tree::{self, Pair};

#[test]
fn everything_returns_also_with_stock_tar() {
    let pair = Pair::on_disk();
    tree::fill(&pair.from);
    let bytes = pair.pack(Compression::Zstd);
    pair.unpack(&bytes).unwrap();
    pair.assert_equal();
    tree::assert_holes_are_kept(&pair.to);

    let top = pair.top.path();
    fs::write(top.join("v.tar"), zstd::decode_all(&bytes[..]).unwrap()).unwrap();
    let arguments = "-xf v.tar --xattrs --xattrs-include=* --warning=no-timestamp".split(' ');
    let tar = Command::new("tar").args(arguments).current_dir(top).output().unwrap();
    assert!(tar.status.success() && tar.stderr.is_empty(), "{tar:?}");
    pair.clear();
    fs::rename(top.join("data"), &pair.to).unwrap();
    pair.assert_equal();
    tree::assert_holes_are_kept(&pair.to);
}

#[test]
fn damage_and_cuts_are_found_anywhere() {
    let pair = Pair::in_memory();
    fs::write(pair.from.join("file"), "content").unwrap();
    for (compression, step) in [(Compression::None, 7), (Compression::Zstd, 1)] {
        let bytes = pair.pack(compression);
        for position in (0..bytes.len()).step_by(step) {
            let cut = pair.unpack(&bytes[..position]);
            assert!(matches!(cut, Err(Error::Truncated)), "cut at {position}: {cut:?}");
            let mut damaged = bytes.clone();
            damaged[position] ^= 4;
            // Some bits of a compressed stream have no effect.
            if pair.unpack(&damaged).is_ok() {
                assert_eq!(compression, Compression::Zstd, "byte {position}");
                pair.assert_equal();
            }
        }
        assert!(pair.unpack(&bytes.repeat(2)).is_err());
    }
    assert!(matches!(pair.unpack(b"some text"), Err(Error::NotAnArchive)));
}

#[test]
fn backup_that_another_program_has_packed_is_not_called_damaged() {
    let pair = Pair::in_memory();
    let (plain, top) = (pair.pack(Compression::None), pair.top.path());
    tar::Archive::new(&plain[..]).unpack(top).unwrap();
    for arguments in ["-c weft-volume.json data weft-volume.sum", "-c --format=pax ."] {
        let tar = Command::new("tar").args(arguments.split(' ')).current_dir(top).output().unwrap();
        assert!(matches!(pair.unpack(&tar.stdout), Err(Error::Repacked)), "{arguments}");
    }
    let mut long = pair.pack(Compression::Zstd);
    // The window descriptor of RFC 8878 for 2 GiB.
    long[5] = (31 - 10) << 3;
    assert!(matches!(pair.unpack(&long), Err(Error::LongWindow)));
}
