//! Copies of volumes between nodes, and their archives.

use std::io::{self, Read, Write};
use std::os::unix::fs::{MetadataExt, symlink};
use std::{fs, path::Path};

use weft_worker_transfer::{Pass, Progress, Target, archive::Reader, serve};

/// Reads the input, and discards what is written.
struct Peer<'a>(&'a [u8]);

impl Read for Peer<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer)
    }
}

impl Write for Peer<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Checks that nothing beside the volume changes, although links lead there.
fn confined(work: impl FnOnce(&Path)) {
    let check = || -> io::Result<()> {
        // In memory, because each input ends with a sync of the file system.
        let top = tempfile::tempdir_in("/dev/shm")?;
        let (volume, outside) = (top.path().join("v"), top.path().join("o"));
        fs::create_dir(&volume)?;
        fs::write(&outside, "outside")?;
        fs::write(volume.join("f"), "inside")?;
        symlink("..", volume.join("u"))?;
        symlink("../o", volume.join("l"))?;
        let look = || -> io::Result<_> {
            let facts = [top.path().metadata()?, outside.metadata()?]
                .map(|it| (it.mode(), it.uid(), it.nlink(), it.len(), it.mtime(), it.ctime_nsec()));
            Ok((facts, fs::read(&outside)?))
        };
        let before = look()?;
        work(&volume);
        assert_eq!(look()?, before);
        Ok(())
    };
    check().expect("the files beside the volume exist");
}

/// Takes the input as the bytes of a target, and of a source.
pub fn copy(input: &[u8]) {
    confined(|volume| {
        let progress = Progress::default();
        let _ = serve(volume, volume, Peer(input), &progress);
        if let Ok(mut target) = Target::connect(volume, Peer(input), &progress) {
            while target.pass(Pass::Live).is_ok() {}
        }
    });
}

pub fn archive(input: &[u8]) {
    let mut archive = input.to_vec();
    // Random changes would hardly ever get the checksums of headers right.
    let (blocks, _) = archive.as_chunks_mut::<512>();
    for block in blocks.iter_mut().filter(|block| block[257..].starts_with(b"ustar")) {
        block[148..156].fill(b' ');
        let sum: u32 = block.iter().copied().map(u32::from).sum();
        block[148..156].copy_from_slice(format!("{sum:07o}\0").as_bytes());
    }
    confined(|volume| {
        let _ = Reader::new(&archive[..]).and_then(|it| it.unpack(volume, &Progress::default()));
    });
}
