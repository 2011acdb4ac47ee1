//! Tests of volumes.

use std::os::unix::fs::{chown, symlink};

use weft_model::object::{VolumeMark, VolumeStage};

use super::fill::{FILL, NEW_FILL};
use super::*;

fn volumes() -> (tempfile::TempDir, Volumes) {
    let dir = tempfile::tempdir().unwrap();
    let volumes = Volumes::new(dir.path());
    (dir, volumes)
}

fn map(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

#[test]
fn created_once_and_removed() {
    let (_dir, volumes) = volumes();
    assert_eq!(volumes.list().unwrap(), []);
    let made = volumes.create("db", &map(&[("a", "1")]), &map(&[])).unwrap();
    assert_eq!(volumes.create("db", &map(&[("a", "2")]), &map(&[])).unwrap(), made);
    assert_eq!(volumes.list().unwrap(), std::slice::from_ref(&made));
    assert!(!made.is_anonymous() && made.mountpoint.is_dir());
    volumes.lock("db").unwrap().unwrap().remove().unwrap();
    assert!(matches!(volumes.get("db"), Err(Error::NotFound { .. })));
    assert!(volumes.lock("db").unwrap().is_none());
    let left = fs::read_dir(&volumes.directory).unwrap().count();
    assert_eq!(left, 0);
}

#[test]
fn bad_names_and_options_are_refused() {
    let (_dir, volumes) = volumes();
    for name in ["", "a", "../x", ".new", "a/b"] {
        let refused = volumes.create(name, &map(&[]), &map(&[]));
        assert!(matches!(refused, Err(Error::Invalid(_))), "{name}");
        assert!(matches!(volumes.get(name), Err(Error::NotFound { .. })), "{name}");
    }
    for options in [&[("size", "1g")][..], &[("type", "nfs")], &[("x", "y")]] {
        let refused = volumes.create("db", &map(&[]), &map(options));
        assert!(matches!(refused, Err(Error::Invalid(_))), "{options:?}");
    }
    assert_eq!(volumes.list().unwrap(), []);
}

#[test]
fn empty_volume_gets_the_images_files_and_attributes() {
    let (dir, volumes) = volumes();
    let image = dir.path().join("image");
    fs::create_dir_all(image.join("sub")).unwrap();
    fs::write(image.join("sub/file"), "text").unwrap();
    fs::hard_link(image.join("sub/file"), image.join("twin")).unwrap();
    symlink("sub/file", image.join("link")).unwrap();
    chown(&image, Some(33), Some(34)).unwrap();
    fs::set_permissions(&image, fs::Permissions::from_mode(0o2750)).unwrap();
    volumes.create("db", &map(&[]), &map(&[])).unwrap();
    let volume = volumes.lock("db").unwrap().unwrap();
    // Leftovers of a crash.
    fs::create_dir(volume.path.join(NEW_FILL)).unwrap();
    fs::write(volume.path.join(NEW_FILL).join("half"), "").unwrap();
    volume.fill(&image).unwrap();
    let data = volume.data();
    let meta = fs::metadata(data).unwrap();
    assert_eq!((meta.uid(), meta.gid(), meta.mode() & 0o7777), (33, 34, 0o2750));
    assert_eq!(fs::read_to_string(data.join("link")).unwrap(), "text");
    assert_eq!(fs::metadata(data.join("twin")).unwrap().nlink(), 2);
    assert!(!data.join("half").exists());
    assert_eq!(volume.size(), 8);

    fs::remove_dir_all(data.join("sub")).unwrap();
    volume.fill(&image).unwrap();
    assert!(!data.join("sub").exists(), "it is not empty");
}

#[test]
fn interrupted_fill_continues() {
    let (dir, volumes) = volumes();
    volumes.create("db", &map(&[]), &map(&[])).unwrap();
    let volume = volumes.lock("db").unwrap().unwrap();
    fs::create_dir(volume.path.join(FILL)).unwrap();
    fs::write(volume.path.join(FILL).join("second"), "").unwrap();
    fs::write(volume.data().join("first"), "").unwrap();
    volume.fill(dir.path()).unwrap();
    assert!(volume.data().join("first").exists() && volume.data().join("second").exists());
}

#[test]
fn anonymous_volumes_are_named_once() {
    let volume = |name: &str| Mount::Volume {
        name: name.to_owned(),
        target: "/data".into(),
        access: weft_model::spec::Access::ReadWrite,
        nocopy: false,
        subpath: String::new(),
        options: BTreeMap::new(),
        labels: BTreeMap::new(),
        driver: String::new(),
        scope: Default::default(),
    };
    let mut mounts = [volume(""), volume("db")];
    name_anonymous(&mut mounts);
    let [name] = &anonymous(&mounts)[..] else { panic!("one is anonymous") };
    assert_eq!(name.len(), 64);
    let named = mounts.clone();
    name_anonymous(&mut mounts);
    assert_eq!(mounts, named);
}

#[test]
fn failed_fill_leaves_no_partial_copy() {
    let (dir, volumes) = volumes();
    volumes.create("db", &map(&[]), &map(&[])).unwrap();
    let volume = volumes.lock("db").unwrap().unwrap();
    let partial = volume.path.join(NEW_FILL);
    assert!(matches!(volume.fill(&dir.path().join("missing")), Err(Error::Fill { .. })));
    assert!(!partial.exists());

    fs::create_dir(&partial).unwrap();
    volumes.remove_leftovers();
    assert!(partial.exists(), "the holder of the lock is still copying");
    drop(volume);
    volumes.remove_leftovers();
    assert!(!partial.exists());
}

#[test]
fn share_is_filled_once_by_several_nodes() {
    const FILES: usize = 300;
    let dir = tempfile::tempdir().unwrap();
    let (image, share) = (dir.path().join("image"), dir.path().join("share"));
    fs::create_dir(&image).unwrap();
    fs::create_dir(&share).unwrap();
    (0..FILES).for_each(|number| fs::write(image.join(number.to_string()), "").unwrap());
    let start = std::sync::Barrier::new(4);
    let node = || {
        let (_dir, volumes) = volumes();
        volumes.create("files", &map(&[]), &map(&[("type", "nfs"), ("device", ":/")])).unwrap();
        let mut volume = volumes.lock("files").unwrap().unwrap();
        volume.volume.mountpoint.clone_from(&share);
        start.wait();
        volume.fill(&image).unwrap();
        assert!((0..FILES).all(|number| share.join(number.to_string()).exists()));
    };
    std::thread::scope(|scope| (0..4).for_each(|_| drop(scope.spawn(node))));
    assert_eq!(fs::read_dir(&share).unwrap().count(), FILES);
}

#[test]
fn only_a_reserved_volume_is_created_and_only_its_generation_is_accepted() {
    use VolumeStage::{Adopted, Marked, Reserved};
    let (_dir, volumes) = volumes();
    let claim = |generation, stage| {
        volumes.claim("db", &map(&[]), VolumeMark { generation, stage, id: Default::default() })
    };
    for stage in [Adopted, Marked] {
        assert!(matches!(claim(5, stage), Err(Error::Lost { .. })));
    }
    claim(5, Reserved).unwrap();
    claim(5, Marked).unwrap();
    assert!(matches!(claim(6, Marked), Err(Error::Outdated { .. })));
    claim(6, Adopted).unwrap();
    claim(6, Marked).unwrap();
    assert_eq!(volumes.summary().filled, [].into(), "an empty volume attracts no task");
    fs::write(volumes.data("db").join("table"), "").unwrap();
    assert_eq!(volumes.summary().filled, [("db".to_owned(), 6)].into());
    fs::remove_dir_all(volumes.data("db")).unwrap();
    assert!(matches!(claim(6, Marked), Err(Error::Lost { .. })));
}

#[test]
fn repeated_restore_of_another_volume_keeps_the_data_of_a_service_for_a_day() {
    let (_dir, volumes) = volumes();
    let restore = || {
        let new = volumes.scratch().unwrap();
        fs::write(new.data().join("table"), "copy").unwrap();
        volumes.replace_files("staging", &new, "live", &map(&[]), 7).unwrap()
    };
    assert_eq!(restore(), None);
    fs::write(volumes.data("staging").join("table"), "orders").unwrap();
    let kept = volumes.data(&restore().unwrap()).join("table");
    assert_eq!(fs::read(&kept).unwrap(), b"orders");
    let later = SystemTime::now() + std::time::Duration::from_secs(25 * 3_600);
    volumes.expire(later, |_| false, |_| false).unwrap();
    assert!(!kept.exists());
}
