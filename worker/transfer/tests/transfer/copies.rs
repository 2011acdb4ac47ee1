//! What passes copy, and what they leave alone.

use std::fs::{self, File};
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;

use rustix::fs::{CWD, FileType, Mode, OFlags, makedev, mkdirat, mknodat, openat};
use weft_worker_transfer::{Counts, Error, Mirror, Pass, Progress, Size, check_space, is_settled};

use crate::tree::{self, Pair, age};

#[test]
fn everything_arrives_and_only_changes_are_sent_again() {
    let pair = Pair::on_disk();
    tree::fill(&pair.from);
    fs::write(pair.from.join("large"), vec![7; 4 << 20]).unwrap();
    age();
    let mut target = pair.connect();
    assert_eq!(target.pass(Pass::Live).unwrap().files, target.size().files);
    pair.assert_equal();
    tree::assert_holes_are_kept(&pair.to);
    assert_eq!(target.pass(Pass::Live).unwrap().sent, 0);

    // Size and time of modification stay the same.
    let large = File::options().write(true).open(pair.from.join("large")).unwrap();
    let modified = large.metadata().unwrap().modified().unwrap();
    large.write_all_at(b"x", 1 << 20).and(large.set_modified(modified)).unwrap();
    let last = target.pass(Pass::Last).unwrap();
    assert_eq!(last.sent, 64 << 10);
    if rustix::fs::statfs(&pair.from).unwrap().f_type == libc::EXT4_SUPER_MAGIC {
        assert_eq!(last.changed, 1);
    }
    pair.assert_equal();
    assert_eq!(pair.connect().pass(Pass::Last).unwrap().sent, 0, "a new session reuses the copy");
    pair.assert_equal();
}

#[test]
fn a_write_to_a_dirty_mapped_page_is_copied() {
    for pair in [Pair::on_disk(), Pair::in_memory()] {
        let file = File::create_new(pair.from.join("db")).unwrap();
        file.set_len(4096).unwrap();
        let (null, access) = (std::ptr::null_mut(), libc::PROT_READ | libc::PROT_WRITE);
        // SAFETY: a new mapping of a file that keeps its size.
        let page = unsafe { libc::mmap(null, 4096, access, libc::MAP_SHARED, file.as_raw_fd(), 0) };
        assert_ne!(page, libc::MAP_FAILED);
        // SAFETY: the page is never unmapped.
        let write = |byte| unsafe { page.cast::<u8>().write_volatile(byte) };
        write(1);
        age();
        // A target would sync the file system, which is also that of the source here.
        let mut mirror =
            Mirror::new(&pair.from, &pair.to, pair.top.path(), &Progress::default()).unwrap();
        mirror.pass(Pass::Live).unwrap();
        write(2);
        mirror.pass(Pass::Last).unwrap();
        assert_eq!(fs::read(pair.to.join("db")).unwrap()[0], 2);
    }
}

#[test]
fn devices_and_sockets_are_left_out() {
    let pair = Pair::in_memory();
    for root in [&pair.from, &pair.to] {
        mknodat(CWD, root.join("null"), FileType::CharacterDevice, Mode::RUSR, makedev(1, 3))
            .unwrap();
        mknodat(CWD, root.join("socket"), FileType::Socket, Mode::RUSR, 0).unwrap();
    }
    assert_eq!(pair.connect().pass(Pass::Last).unwrap().skipped, 1);
    assert_eq!(fs::read_dir(&pair.to).unwrap().count(), 0);
}

#[test]
fn paths_may_be_longer_than_the_kernel_takes_but_not_endless() {
    let pair = Pair::in_memory();
    let mut deepest = File::open(&pair.from).unwrap();
    let mut deepen = |name: &str, levels| {
        for _ in 0..levels {
            mkdirat(&deepest, name, Mode::RWXU).unwrap();
            deepest = openat(&deepest, name, OFlags::DIRECTORY, Mode::empty()).unwrap().into();
        }
    };
    deepen(&"d".repeat(200), 40);
    pair.connect().pass(Pass::Last).unwrap();
    let measure = |root| weft_worker_transfer::measure(root, &Progress::default());
    assert_eq!(measure(&pair.to).unwrap().files, 40);
    deepen("d", 480);
    assert!(matches!(measure(&pair.from), Err(Error::TooDeep)));
}

#[test]
fn a_directory_with_more_names_than_fit_in_memory_is_complete() {
    let pair = Pair::in_memory();
    let name = |number: u32| format!("{:08x}{}", number.wrapping_mul(0x9e37_79b9), "x".repeat(247));
    (0..90_000).for_each(|number| drop(File::create(pair.from.join(name(number))).unwrap()));
    let size = weft_worker_transfer::measure(&pair.from, &Progress::default()).unwrap();
    assert_eq!(size.files, 90_000);
}

#[test]
fn a_large_index_works_with_and_without_a_disk() {
    let pair = Pair::in_memory();
    let directory = pair.from.join(vec!["d".repeat(250); 8].join("/"));
    fs::create_dir_all(&directory).unwrap();
    (0..700).for_each(|number| fs::write(directory.join(number.to_string()), "x").unwrap());
    for (scratch, removed) in [("", "1"), ("missing", "99")] {
        let scratch = pair.top.path().join(scratch);
        let mut mirror = Mirror::new(&pair.from, &pair.to, &scratch, &Progress::default()).unwrap();
        mirror.pass(Pass::Live).unwrap();
        fs::remove_file(directory.join(removed)).unwrap();
        assert_eq!(mirror.pass(Pass::Last).unwrap().sent, 0);
        assert_eq!(
            weft_worker_transfer::measure(&pair.to, &Progress::default()).unwrap().files + 1,
            mirror.size().files
        );
    }
}

#[test]
fn failures_have_their_reason() {
    let (pair, progress) = (Pair::in_memory(), Progress::default());
    let huge = Size { allocated: u64::MAX, ..Size::default() };
    assert!(matches!(check_space(&pair.to, huge), Err(Error::NoSpace { .. })));

    let connect =
        |progress| weft_worker_transfer::Target::connect(&pair.to, pair.stream(), progress);
    let mut target = connect(&progress).unwrap();
    drop(progress.cancel_on_drop());
    assert!(matches!(target.pass(Pass::Live), Err(Error::Cancelled)));

    let mut mirror = Mirror::new(&pair.from, &pair.to, &pair.to, &Progress::default()).unwrap();
    fs::rename(&pair.from, pair.top.path().join("aside")).unwrap();
    assert!(matches!(mirror.pass(Pass::Last), Err(Error::Replaced)));
    assert!(matches!(connect(&Progress::default()), Err(Error::Peer(_))));
}

#[test]
fn passes_end_when_they_stop_helping() {
    let settled = |megabytes: &[u64]| {
        let pass = |megabytes: &u64| Counts { sent: megabytes << 20, ..Counts::default() };
        is_settled(&Vec::from_iter(megabytes.iter().map(pass)))
    };
    assert!(!settled(&[]) && !settled(&[1000]) && !settled(&[1000, 100]));
    assert!(settled(&[3]) && settled(&[1000, 10]) && settled(&[1000, 500, 490]));
    assert!(settled(&[12800, 6400, 3200, 1600, 800, 400, 200, 100]));
}
