//! The folders that may use certain libraries, and those that must be pure.

use crate::sources::{product_files, product_lines, read};

/// Text that only the files under these paths may contain.
const PLACES: &[(&str, &[&str])] = &[
    ("openraft::", &["manager/store/"]),
    ("clap::", &["weft/cli/", "weft/daemon/", "weft/"]),
    ("prost::", &["proto/"]),
    ("prost_types::", &["proto/"]),
    ("libcontainer::", &["worker/runtime/"]),
    ("rtnetlink::", KERNEL),
    ("netlink_packet_wireguard::", KERNEL),
    ("AF_NETLINK", KERNEL),
    ("NETLINK_ROUTE", KERNEL),
    ("NETLINK_NETFILTER", KERNEL),
];
const KERNEL: &[&str] = &["overlay/src/kernel/"];

/// Text that no file may contain, with the reason.
const NOWHERE: &[(&str, &str)] = &[
    ("Command::new(\"nft", "the daemon needs no programs of the host"),
    ("Command::new(\"ip\"", "the daemon needs no programs of the host"),
    ("PoisonError::into_inner", "the mutex of parking_lot is never poisoned"),
];

/// Paths whose code does no I/O, reads no clock, uses no randomness and iterates only over ordered
/// maps.
const PURE: &[&str] = &[
    "ipam/src/",
    "base/model/src/",
    "manager/controller/src/",
    "manager/health/src/",
    "proto/src/facts/",
    "overlay/src/plan/",
    // The planner's rules for each kind. Observations only use the socket that they are given.
    "overlay/src/kernel/state/",
    "overlay/dns/src/zone.rs",
    "overlay/dns/src/resolve.rs",
];
/// Text that pure code must not contain, with the reason.
const IMPURE: &[(&str, &str)] = &[
    ("Instant::now", "time must be an argument"),
    ("SystemTime::now", "time must be an argument"),
    ("Timestamp::now", "time must be an argument"),
    ("HashMap", "the order is undefined"),
    ("HashSet", "the order is undefined"),
    ("rand::rng()", "randomness must be an argument"),
    ("rand::random", "randomness must be an argument"),
    ("std::fs", "I/O is not allowed"),
    ("std::net::Tcp", "I/O is not allowed"),
    ("std::net::Udp", "I/O is not allowed"),
    ("tokio::", "the runtime is not allowed"),
];

#[test]
fn libraries_are_used_only_in_their_places() {
    let lines = product_lines();
    for (text, places) in PLACES {
        let uses = lines.iter().filter(|(.., line)| line.contains(text));
        let (right, wrong): (Vec<_>, Vec<_>) =
            uses.partition(|(file, ..)| places.iter().any(|place| file.starts_with(place)));
        assert!(wrong.is_empty(), "{text} belongs in {places:?}: {wrong:#?}");
        assert!(!right.is_empty(), "{text} is not in {places:?}: update this test");
    }
    for (text, reason) in NOWHERE {
        let wrong: Vec<_> = lines.iter().filter(|(.., line)| line.contains(text)).collect();
        assert!(wrong.is_empty(), "{reason}: {wrong:#?}");
    }
}

#[test]
fn pure_code_has_no_side_effects() {
    let lines = product_lines();
    for path in PURE {
        let code: Vec<_> = lines.iter().filter(|(file, ..)| file.starts_with(path)).collect();
        assert!(!code.is_empty(), "{path} has no code: update this test");
        for (text, reason) in IMPURE {
            let wrong: Vec<_> = code.iter().filter(|(.., line)| line.contains(text)).collect();
            assert!(wrong.is_empty(), "{text}: {reason}: {wrong:#?}");
        }
    }
}

/// Returns whether a line has the number of one of Weft's releases. An address has a part more.
fn names_a_release(line: &str) -> bool {
    let words = line.split(|c: char| !c.is_ascii_digit() && c != '.');
    words.map(|word| word.trim_end_matches('.')).any(
        |word| matches!(Vec::from_iter(word.split('.'))[..], ["0", minor, "0"] if minor.len() == 1),
    )
}

#[test]
fn only_migrations_name_a_release() {
    // CNI numbers its specification alike.
    let may = ["weft/migrations/", "clients/netplugin/src/cni.rs"];
    let mut wrong = Vec::new();
    for file in product_files().filter(|file| !may.iter().any(|path| file.starts_with(path))) {
        let text = read(&file);
        let code = text.split("mod tests {").next().unwrap_or_default();
        wrong.extend(
            code.lines().filter(|it| names_a_release(it)).map(|it| format!("{file}: {it}")),
        );
    }
    assert!(wrong.is_empty(), "old forms belong in weft/migrations: {wrong:#?}");
    assert!(names_a_release("// As in 0.4.0.") && !names_a_release("10.0.1.0/24"));
}
