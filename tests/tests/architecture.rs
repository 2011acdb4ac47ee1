//! Architecture of the workspace: allowed dependencies between crates, and the folders that may use
//! certain libraries.
#![forbid(unsafe_code)]

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
};

use cargo_metadata::{DependencyKind, MetadataCommand};

/// Allowed dependencies of each crate.
const DEPENDENCIES: &[(&str, &[&str])] = &[
    ("weft-ipam", &[]),
    ("weft-template", &[]),
    ("weft-model", &["weft-ipam"]),
    ("weft-proto", &["weft-model"]),
    ("weft-wireguard", &[]),
    ("weft-overlay", &["weft-model", "weft-wireguard"]),
    ("weft-dns", &[]),
    ("weft-docker-api", &["weft-client", "weft-proto", "weft-image"]),
    ("weft-image", &[]),
    ("weft-mock-registry", &["weft-image"]),
    ("weft-compose", &[]),
    ("weft-manager", &["weft-proto", "weft-model", "weft-ipam", "weft-template"]),
    (
        "weft-worker",
        &[
            "weft-proto",
            "weft-model",
            "weft-ipam",
            "weft-overlay",
            "weft-wireguard",
            "weft-dns",
            "weft-image",
        ],
    ),
    ("weft-netplugin", &["weft-client", "weft-proto"]),
    ("weft-shim", &[]),
    ("weft-client", &["weft-compose", "weft-proto", "weft-model", "weft-image", "weft-template"]),
    (
        "weft",
        &[
            "weft-client",
            "weft-daemon",
            "weft-netplugin",
            "weft-proto",
            "weft-image",
            "weft-overlay",
            "weft-worker",
        ],
    ),
    (
        "weft-daemon",
        &[
            "weft-client",
            "weft-docker-api",
            "weft-proto",
            "weft-model",
            "weft-ipam",
            "weft-overlay",
            "weft-wireguard",
            "weft-dns",
            "weft-image",
            "weft-template",
            "weft-manager",
            "weft-worker",
        ],
    ),
];
/// Crate of the tests, which may depend on all others.
const TESTS: &str = "weft-tests";

/// Libraries that only the files in some folders may use.
const CRATE_FOLDERS: &[(&str, &[&str])] = &[
    ("openraft", &["manager/src/raft/", "manager/src/raft.rs"]),
    ("rtnetlink", &["overlay/src/kernel/"]),
    ("netlink_packet_route", &["overlay/src/kernel/"]),
    ("netlink_packet_netfilter", &["overlay/src/kernel/"]),
    ("netlink_packet_wireguard", &["overlay/src/kernel/"]),
    ("netlink_sys", &["overlay/src/kernel/"]),
    // The fuzzer decodes messages itself.
    ("prost", &["proto/", "tests/fuzz/"]),
    ("prost_types", &["proto/"]),
    ("libcontainer", &["worker/src/container/"]),
];

/// Text that only the files in one folder may contain, about netlink sockets and nftables.
const TEXT_FOLDERS: &[(&str, &str)] = &[
    ("AF_NETLINK", "overlay/src/kernel/"),
    ("NETLINK_ROUTE", "overlay/src/kernel/"),
    ("NETLINK_NETFILTER", "overlay/src/kernel/"),
    ("AddressFamily::Netlink", "overlay/src/kernel/"),
    ("Command::new(\"nft", "overlay/src/kernel/"),
    ("Command::new(\"ip\"", "overlay/src/kernel/"),
];

/// Folders whose code does no I/O, reads no clock, uses no randomness and iterates only over
/// ordered maps.
const PURE: &[&str] = &[
    "ipam/src/",
    "model/src/",
    "manager/src/controller/",
    "overlay/src/plan/",
    // The planner's rules for each kind. Observations only use the socket that they are given.
    "overlay/src/kernel/state/",
    "dns/src/zone/",
    "dns/src/resolve/",
];
/// Text that is forbidden in these folders, with the reason.
const BANNED: &[(&str, &str)] = &[
    ("Instant::now", "time must be an argument"),
    ("SystemTime::now", "time must be an argument"),
    ("Timestamp::now", "time must be an argument"),
    ("HashMap", "the order is undefined"),
    ("HashSet", "the order is undefined"),
    ("rand::rng", "randomness must be an argument"),
    ("thread_rng", "randomness must be an argument"),
    ("std::fs", "I/O is not allowed"),
    ("std::net::Tcp", "I/O is not allowed"),
    ("std::net::Udp", "I/O is not allowed"),
    ("tokio::", "the runtime is not allowed"),
];

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .parent()
        .expect("tests is a folder of the workspace")
        .into()
}

#[test]
fn crates_have_only_allowed_dependencies() {
    let metadata = MetadataCommand::new()
        .manifest_path(root().join("Cargo.toml"))
        .no_deps()
        .other_options(vec!["--offline".into()])
        .exec()
        .expect("cargo metadata");
    let ours: BTreeSet<String> = metadata.packages.iter().map(|p| p.name.to_string()).collect();
    let allowed: BTreeMap<&str, &[&str]> = DEPENDENCIES.iter().copied().collect();
    let mut wrong = Vec::new();
    for package in &metadata.packages {
        let name = package.name.to_string();
        if name == TESTS {
            continue;
        }
        let may = match allowed.get(name.as_str()) {
            Some(may) => *may,
            None if name.starts_with("weft") => {
                wrong.push(format!("{name} is missing in DEPENDENCIES"));
                continue;
            }
            // A patched copy of an external crate does not depend on Weft.
            None => &[],
        };
        for dependency in &package.dependencies {
            let other = dependency.name.as_str();
            // Dependencies of tests do not count, because users of the crate do not need them.
            if ours.contains(other)
                && dependency.kind != DependencyKind::Development
                && !may.contains(&other)
            {
                wrong.push(format!("{name} -> {other}"));
            }
        }
    }
    assert!(wrong.is_empty(), "dependencies that are not allowed: {wrong:#?}");
    for name in allowed.keys() {
        assert!(ours.contains(*name), "{name} is not in the workspace: update this test");
    }
}

#[test]
fn libraries_are_used_only_in_their_folders() {
    let mut wrong = Vec::new();
    let mut seen = BTreeSet::new();
    each_source(|file, line, text| {
        for (word, folders) in CRATE_FOLDERS {
            if !uses_crate(text, word) {
                continue;
            }
            if folders.iter().any(|folder| file.starts_with(folder)) {
                seen.insert(*word);
            } else {
                wrong.push(format!("{file}:{line}: {word}: {}", text.trim()));
            }
        }
    });
    each_source(|file, line, text| {
        for (word, folder) in TEXT_FOLDERS {
            if !text.contains(word) || file.starts_with("tests/") {
                continue;
            }
            if file.starts_with(folder) {
                seen.insert(*word);
            } else {
                wrong.push(format!("{file}:{line}: {word}: {}", text.trim()));
            }
        }
    });
    assert!(wrong.is_empty(), "used outside of their folders: {wrong:#?}");
    // Without any match, the check itself would be wrong.
    for word in ["openraft", "AF_NETLINK", "prost_types"] {
        assert!(seen.contains(word), "{word} was not found: update this test");
    }
}

#[test]
fn pure_code_has_no_side_effects() {
    let mut wrong = Vec::new();
    each_source(|file, line, text| {
        if !PURE.iter().any(|dir| file.starts_with(dir)) {
            return;
        }
        for (word, reason) in BANNED {
            if text.contains(word) {
                wrong.push(format!("{file}:{line}: {word}: {reason}: {}", text.trim()));
            }
        }
    });
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn each_file_has_a_module_comment() {
    let mut wrong = Vec::new();
    for file in sources() {
        let text = fs::read_to_string(root().join(&file)).expect("a source file");
        let first = text.lines().find(|line| !line.trim().is_empty() && !line.starts_with("#!["));
        if !first.is_some_and(|line| line.starts_with("//!")) {
            wrong.push(file);
        }
    }
    assert!(wrong.is_empty(), "files without a `//!` comment at the start: {wrong:#?}");
}

/// Returns whether a line of code uses a crate, as the first part of a path and not within another
/// word.
fn uses_crate(text: &str, word: &str) -> bool {
    text.match_indices(word).any(|(at, _)| {
        let before = text[..at].chars().next_back();
        let after = &text[at + word.len()..];
        let whole = before.is_none_or(|c| !c.is_alphanumeric() && c != '_' && c != ':');
        let path = after.starts_with("::") || after.starts_with(';') || after.starts_with(" as ");
        let is_crate =
            text.trim_start().starts_with("use ") || text.trim_start().starts_with("pub use ");
        whole && (after.starts_with("::") || (path && is_crate))
    })
}

/// Calls `look` with file, line number and text of each line of code, except comments and tests.
fn each_source(mut look: impl FnMut(&str, usize, &str)) {
    for file in sources() {
        if file.contains("/tests/") || file.ends_with("/tests.rs") || file.contains("/benches/") {
            continue;
        }
        let text = fs::read_to_string(root().join(&file)).expect("a source file");
        for (at, line) in text.lines().enumerate() {
            // Tests are at the end of a file and may use anything.
            if line.trim_start().starts_with("#[cfg(test)]") {
                break;
            }
            if !line.trim_start().starts_with("//") {
                look(&file, at + 1, line);
            }
        }
    }
}

/// Returns the source files of all crates, relative to the root.
fn sources() -> Vec<String> {
    let mut found = Vec::new();
    walk(&root(), &mut found);
    found.sort();
    found
}

fn walk(dir: &Path, found: &mut Vec<String>) {
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        let path = entry.path();
        if path.is_dir() && entry.file_name() != "target" {
            walk(&path, found);
        } else if path.extension().is_some_and(|ending| ending == "rs") {
            let path = path.strip_prefix(root()).expect("the file is in the workspace");
            found.push(path.to_string_lossy().into_owned());
        }
    }
}
