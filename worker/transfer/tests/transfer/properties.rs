//! After any changes, a pass makes the copy equal.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::{FileExt, PermissionsExt, lchown, symlink};
use std::path::Path;

use proptest::prelude::*;
use proptest::{collection::vec, sample::select};
use rustix::fs::{FallocateFlags, XattrFlags, fallocate, lremovexattr, lsetxattr};
use weft_worker_transfer::{Mirror, Pass, Progress, archive::Compression};

use crate::tree::{ACL, Pair, age};

/// `a.b` sorts between `a` and `a/a` if paths are compared as plain bytes.
const PATHS: &[&str] = &["a", "a.b", "b", "c", "a/a", "a/b", "a/a/a", "b/a", "b/b"];

#[derive(Clone, Debug)]
struct Edit {
    action: u8,
    paths: [&'static str; 2],
    offset: u64,
    length: usize,
}

fn edits() -> impl Strategy<Value = Vec<Edit>> {
    let parts = (0..17u8, [select(PATHS), select(PATHS)], 0..300_000u64, 0..150_000usize);
    vec(
        parts.prop_map(|(action, paths, offset, length)| Edit { action, paths, offset, length }),
        0..25,
    )
}

impl Edit {
    fn apply(&self, root: &Path) -> io::Result<()> {
        let Self { action, offset, length, .. } = *self;
        let [path, other] = self.paths.map(|path| root.join(path));
        let open = || File::options().write(true).create(true).truncate(false).open(&path);
        let punch = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
        let acl = ["system.posix_acl_access", "system.posix_acl_default"][length % 2];
        match action {
            0..3 => open()?.write_all_at(&vec![offset as u8; length], offset),
            3 => open()?.set_len(offset),
            4 => Ok(fallocate(open()?, punch, offset, length as u64)?),
            5 | 6 => fs::create_dir_all(&path),
            7 => fs::remove_file(&path).or_else(|_| fs::remove_dir_all(&path)),
            8 | 9 => fs::rename(&path, other),
            10 | 11 => fs::hard_link(&path, other),
            12 => symlink(self.paths[1], &path),
            13 => lchown(&path, Some(offset as u32), Some(length as u32)),
            14 => fs::set_permissions(&path, Permissions::from_mode(offset as u32 & 0o7777)),
            15 => Ok(lsetxattr(&path, acl, ACL, XattrFlags::empty())?),
            _ => Ok(lremovexattr(&path, acl)?),
        }
    }
}

/// Applies those edits that are possible.
fn edit(root: &Path, edits: &[Edit]) {
    edits.iter().for_each(|edit| drop(edit.apply(root)));
}

proptest! {
    #[test]
    fn any_target_follows_any_changes(before in edits(), rounds in vec((edits(), any::<bool>()), 1..5)) {
        let pair = Pair::in_memory();
        edit(&pair.to, &before);
        let mut target = pair.connect();
        for (edits, reconnects) in rounds {
            edit(&pair.from, &edits);
            if reconnects {
                target = pair.connect();
            }
            target.pass(Pass::Live).unwrap();
            pair.assert_equal();
        }
    }

    #[test]
    fn any_directory_returns_from_its_archive(edits in edits()) {
        let pair = Pair::in_memory();
        edit(&pair.from, &edits);
        pair.unpack(&pair.pack(Compression::None)).unwrap();
        pair.assert_equal();
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 1, max_shrink_iters: 0, ..ProptestConfig::default() })]

    /// Many directories share the waits.
    #[test]
    fn skipping_by_times_loses_nothing(rounds in vec(vec(edits(), 150), 4)) {
        let pair = Pair::on_disk();
        let progress = Progress::default();
        let mut mirror = Mirror::new(&pair.from, &pair.to, pair.top.path(), &progress).unwrap();
        for round in rounds {
            for (number, edits) in round.iter().enumerate() {
                let root = pair.from.join(number.to_string());
                fs::create_dir_all(&root).unwrap();
                edit(&root, edits);
            }
            age();
            mirror.pass(Pass::Live).unwrap();
            pair.assert_equal();
        }
    }

    #[test]
    fn passes_survive_changes_during_them(rounds in vec(edits(), 3000)) {
        let pair = Pair::in_memory();
        let mut target = pair.connect();
        for rounds in rounds.chunks(100) {
            std::thread::scope(|scope| {
                let editor = scope.spawn(|| edit(&pair.from, &rounds.concat()));
                while !editor.is_finished() {
                    target.pass(Pass::Live).unwrap();
                }
            });
            target.pass(Pass::Last).unwrap();
            pair.assert_equal();
        }
    }
}
