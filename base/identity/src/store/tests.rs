//! Crashes at each step of saving, and invalid files.

use std::os::unix::fs::{PermissionsExt as _, symlink};

use super::*;
use crate::testing::TestCa;

fn manager() -> Identity {
    TestCa::new("c1").manager("m1")
}

/// Leaves what a save leaves that crashes after `length` bytes.
fn save_until(directory: &Path, identity: &Identity, length: usize) {
    let text: String = encode(identity, &Cipher::default()).chars().take(length).collect();
    make_directory(directory).unwrap();
    fs::write(directory.join(NEXT), text).unwrap();
}

fn loaded_serial(directory: &Path) -> Option<String> {
    load(directory, &Cipher::default()).unwrap().map(|identity| identity.subject().serial.clone())
}

#[test]
fn crash_leaves_the_old_or_the_new_identity() {
    let ca = TestCa::new("c1");
    let (old, new) = (ca.manager("m1"), ca.manager("m1"));
    for crash in [0, 100, usize::MAX] {
        let directory = tempfile::tempdir().unwrap();
        let state = directory.path().join("state");
        save(&state, &old, &Cipher::default()).unwrap();
        save_until(&state, &new, crash);
        assert_eq!(loaded_serial(&state), Some(old.subject().serial.clone()), "{crash:?}");
        save(&state, &new, &Cipher::default()).unwrap();
        assert_eq!(loaded_serial(&state), Some(new.subject().serial.clone()), "after {crash:?}");
        assert_eq!(fs::read_dir(&state).unwrap().count(), 1, "{crash:?} left something behind");
    }
}

#[test]
fn crash_of_the_first_save_leaves_no_partial_identity() {
    let identity = manager();
    for crash in [0, 100, usize::MAX] {
        let directory = tempfile::tempdir().unwrap();
        let state = directory.path().join("state");
        save_until(&state, &identity, crash);
        assert_eq!(loaded_serial(&state), None, "{crash:?}");
    }
}

#[test]
fn saved_identity_is_loaded_and_private() {
    let identity = manager();
    let directory = tempfile::tempdir().unwrap();
    let state = directory.path().join("a/b");
    save(&state, &identity, &Cipher::default()).unwrap();
    let loaded = load(&state, &Cipher::default()).unwrap().unwrap();
    assert_eq!(loaded.key_pem(), identity.key_pem());
    assert_eq!(loaded.chain_pem(), identity.chain_pem());
    assert_eq!(loaded.roots_pem(), identity.roots_pem());
    let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o7777;
    assert_eq!((mode(&state), mode(&state.join(FILE))), (0o700, 0o600));
    erase(&state).unwrap();
    assert!(load(&state, &Cipher::default()).unwrap().is_none());
    erase(&state).unwrap();
    erase(&directory.path().join("never made")).unwrap();
}

#[test]
fn only_the_key_is_encrypted() {
    let identity = manager();
    let directory = tempfile::tempdir().unwrap();
    let cipher = Cipher::default();
    cipher.set(vec![Some(super::super::seal::draw())]);
    save(directory.path(), &identity, &cipher).unwrap();
    let text = fs::read_to_string(directory.path().join(FILE)).unwrap();
    assert!(!text.contains("PRIVATE KEY"), "{text}");
    assert!(text.contains(&identity.chain_pem()));
    let loaded = load(directory.path(), &cipher).unwrap().unwrap();
    assert_eq!(loaded.key_pem(), identity.key_pem());
    let refused = load(directory.path(), &Cipher::default());
    assert!(matches!(refused, Err(StoreError::Sealed { .. })), "{refused:?}");
}

#[test]
fn exposed_and_damaged_files_are_rejected() {
    let identity = manager();
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join(FILE);
    let saved = || {
        save(directory.path(), &identity, &Cipher::default()).unwrap();
        fs::read_to_string(&path).unwrap()
    };
    saved();
    fs::set_permissions(&path, fs::Permissions::from_mode(0o640)).unwrap();
    let exposed = load(directory.path(), &Cipher::default());
    assert!(matches!(exposed, Err(StoreError::Exposed { mode: 0o640, .. })));
    let text = saved();
    let half = &text[..text.len() / 2];
    let other_key = manager().key_pem() + &text[text.find("-----BEGIN C").unwrap()..];
    let foreign_root =
        text.split(ROOTS_MARK).next().unwrap().to_owned() + ROOTS_MARK + &manager().roots_pem();
    for bad in ["", half, &other_key, &foreign_root, &"x".repeat(300 * 1024)] {
        fs::write(&path, bad).unwrap();
        assert!(load(directory.path(), &Cipher::default()).is_err(), "{} bytes", bad.len());
    }
    fs::write(&path, [0xff, 0xfe]).unwrap();
    assert!(load(directory.path(), &Cipher::default()).is_err());
}

#[test]
fn save_does_not_follow_links() {
    let directory = tempfile::tempdir().unwrap();
    let victim = directory.path().join("victim");
    fs::write(&victim, "untouched").unwrap();
    let state = directory.path().join("state");
    make_directory(&state).unwrap();
    symlink(&victim, state.join(NEXT)).unwrap();
    symlink(&victim, state.join(FILE)).unwrap();
    save(&state, &manager(), &Cipher::default()).unwrap();
    assert_eq!(fs::read_to_string(&victim).unwrap(), "untouched");
    assert!(load(&state, &Cipher::default()).unwrap().is_some());
}
