//! The steps on the state directories that the releases have left.

use std::{collections::BTreeMap, process::Command};

use tempfile::TempDir;

use super::*;

const RELEASES: [&str; 5] = ["0.1.0", "0.2.0", "0.3.0", "0.4.0", "0.5.0"];

fn unpacked(release: &str) -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    let archive = format!("{}/../../tests/stored/{release}/h1.tar.gz", env!("CARGO_MANIFEST_DIR"));
    let mut tar = Command::new("tar");
    tar.args(["-xzf", &archive, "--exclude=upper", "--exclude=work", "--exclude=layers", "-C"]);
    assert!(tar.arg(dir.path()).status().unwrap().success());
    fs::write(dir.path().join("raft/snapshots/snapshot-9.tmp"), "half").unwrap();
    dir
}

fn host(state_dir: &Path) -> Host<'_> {
    Host { state_dir, compatibility: None, assignments: &|| None }
}

/// Returns the regular files by their paths from `root`.
fn contents(root: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let (mut all, mut open) = (BTreeMap::new(), entries(root).unwrap());
    while let Some(path) = open.pop() {
        let kind = path.symlink_metadata().unwrap().file_type();
        if kind.is_dir() {
            open.extend(entries(&path).unwrap());
        } else if kind.is_file() {
            all.insert(path.strip_prefix(root).unwrap().to_owned(), fs::read(&path).unwrap());
        }
    }
    all
}

/// Migrates as a daemon does that crashes in the middle of a write, after it has made `count` of them.
/// Returns false if the migration has ended before.
fn crash_after(state_dir: &Path, count: usize) -> bool {
    let mut writes = 0..count;
    let tear = |path: &Path| fs::write(format!("{}{}", path.display(), file::UNFINISHED), "to");
    for (format, step) in (1..).zip(&STEPS) {
        for change in (step.plan)(&host(state_dir)).unwrap() {
            if writes.next().is_none() {
                if let Change::Write { path, .. } = change {
                    tear(&path).unwrap();
                }
                return true;
            }
            change.make().unwrap();
        }
        if writes.next().is_none() {
            tear(&state_dir.join(FORMAT)).unwrap();
            return true;
        }
        record_format(state_dir, format);
    }
    false
}

#[test]
fn crash_at_any_write_leads_to_the_same_files() {
    for release in RELEASES {
        let whole = unpacked(release);
        migrate(&host(whole.path())).unwrap();
        let expected = contents(whole.path());
        assert!(!expected.keys().any(|path| path.ends_with("snapshot-9.tmp")));
        let crashes = (0..).take_while(|count| {
            let dir = unpacked(release);
            let has_crashed = crash_after(dir.path(), *count);
            migrate(&host(dir.path())).unwrap();
            assert!(contents(dir.path()) == expected, "{release}, after {count} writes");
            has_crashed
        });
        assert!(crashes.count() > STEPS.len(), "{release}");
    }
}

#[test]
fn steps_run_once() {
    let dir = unpacked("0.2.0");
    migrate(&host(dir.path())).unwrap();
    fs::remove_file(dir.path().join(DEFAULTS)).unwrap();
    migrate(&host(dir.path())).unwrap();
    assert!(!dir.path().join(DEFAULTS).exists());
}

#[test]
fn only_a_host_that_has_behaved_as_0_2_0_keeps_its_settings() {
    for (release, origin, compatibility, is_kept) in [
        ("0.1.0", None, None, true),
        ("0.2.0", None, None, true),
        ("0.2.0", None, Some("0.5"), false),
        ("0.3.0", None, None, false),
        ("0.4.0", None, None, false),
        ("0.5.0", None, None, false),
        ("0.5.0", None, Some("0.2"), true),
        ("0.5.0", Some(r#"{"host": true, "cluster": null}"#), None, true),
        ("0.5.0", Some(r#"{"host": true, "cluster": null}"#), Some("0.4"), false),
    ] {
        let dir = unpacked(release);
        origin.iter().for_each(|text| fs::write(dir.path().join(LEFT_BEHIND), text).unwrap());
        migrate(&Host { compatibility, ..host(dir.path()) }).unwrap();
        let has_defaults = dir.path().join(DEFAULTS).exists();
        assert_eq!(has_defaults, is_kept, "{release} {origin:?} {compatibility:?}");
    }
}

#[test]
fn advised_repair_of_the_format_repeats_no_step() {
    let dir = unpacked("0.2.0");
    migrate(&Host { compatibility: Some("0.5"), ..host(dir.path()) }).unwrap();
    fs::write(dir.path().join(LEFT_BEHIND), r#"{"host": true}"#).unwrap();
    fs::write(dir.path().join(FORMAT), "").unwrap();
    let error = migrate(&host(dir.path())).unwrap_err().to_string();
    fs::write(dir.path().join(FORMAT), &error[error.find('{').unwrap()..]).unwrap();
    migrate(&host(dir.path())).unwrap();
    assert!(!dir.path().join(DEFAULTS).exists());
}

#[test]
fn new_directory_gets_only_the_present_format() {
    let dir = tempfile::tempdir().unwrap();
    migrate(&Host { compatibility: Some("0.2"), ..host(dir.path()) }).unwrap();
    assert_eq!(recorded_format(dir.path()).unwrap(), Some(STEPS.len()));
    assert_eq!(contents(dir.path()).len(), 1);
}

#[test]
fn newer_or_damaged_format_is_refused_and_nothing_changes() {
    for (text, message) in [
        (r#"{"format": 99, "release": "7.1.0", "more": 1}"#, "has format 99 of Weft \"7.1.0\""),
        ("", "format.json is damaged"),
    ] {
        let dir = unpacked("0.1.0");
        fs::write(dir.path().join(FORMAT), text).unwrap();
        let before = contents(dir.path());
        let error = migrate(&host(dir.path())).unwrap_err().to_string();
        assert!(error.contains(message), "{error}");
        assert!(contents(dir.path()) == before);
    }
}
