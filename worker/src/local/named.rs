//! Resolution of network names that may exist both on this node and in the cluster. A full name or
//! ID in either takes precedence over the beginning of an ID in the other. Pure.

use std::collections::BTreeMap;

use tonic::{Code, Status};
use weft_model::{NetworkId, Rejected, id::SHORT, spec::escape};

/// Maximum characters of a name that an error repeats.
const WORD_SHOWN: usize = 64;

/// Whether the text is the full ID or name of a network.
pub(super) fn is_exact_match(id: NetworkId, name: &str, word: &str) -> bool {
    name == word || id.to_string().eq_ignore_ascii_case(word)
}

/// Whether to use the network of this node whose ID starts with `word`, after the managers answered
/// with `status`. If they are unavailable, only a prefix as long as in listings is considered
/// unambiguous.
pub(super) fn prefers_local(status: &Status, word: &str) -> bool {
    match status.code() {
        Code::NotFound => true,
        Code::Unavailable => word.len() >= SHORT,
        _ => false,
    }
}

/// Finds the network that `word` means for a container. `all` has the names of all networks,
/// `is_on` tells which ones the container is connected to.
pub(crate) fn of_container(
    word: &str,
    all: &BTreeMap<NetworkId, &str>,
    is_on: impl Fn(NetworkId) -> bool,
) -> Result<NetworkId, Rejected> {
    let whole = |(id, name): (NetworkId, &str)| is_exact_match(id, name, word);
    let begins = |(id, _): (NetworkId, &str)| id.to_string().starts_with(word);
    let all: Vec<_> = all.iter().map(|(id, name)| (*id, *name)).collect();
    let mut meant: Vec<_> = all.iter().copied().filter(|one| whole(*one)).collect();
    if meant.is_empty() {
        meant = all.into_iter().filter(|one| begins(*one)).collect();
    }
    let on: Vec<_> = meant.iter().copied().filter(|(id, _)| is_on(*id)).collect();
    match (&on[..], &meant[..]) {
        // The empty text is a prefix of every ID, but matches none.
        _ if word.is_empty() => Err(none(word)),
        ([(one, _)], _) | ([], [(one, _)]) => Ok(*one),
        ([], []) => Err(none(word)),
        ([], several) | (several, _) => Err(ambiguous(word, several)),
    }
}

fn none(word: &str) -> Rejected {
    let name = word.chars().take(WORD_SHOWN).collect();
    Rejected::NotFound { kind: "network".to_owned(), name }
}

pub(super) fn ambiguous(word: &str, several: &[(NetworkId, &str)]) -> Rejected {
    let shown = several.iter().map(|(id, name)| format!("{name} ({})", id.short()));
    Rejected::Forbidden {
        what: format!("network {} is ambiguous", escape(word, WORD_SHOWN)),
        why: format!("it may be any of {}", shown.collect::<Vec<_>>().join(", ")),
        hint: "give more of the ID, or the name".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(first: u8, last: u8) -> NetworkId {
        let mut bytes = [0; 32];
        (bytes[0], bytes[31]) = (first, last);
        NetworkId::from_bytes(bytes)
    }

    #[test]
    fn full_name_takes_precedence_over_id_prefix() {
        let (shop, a, other) = (id(0xab, 1), id(0x11, 2), id(0xab, 3));
        let all = BTreeMap::from([(shop, "shop"), (a, "a"), (other, "other")]);
        let meant = |word: &str, on: &[NetworkId]| of_container(word, &all, |id| on.contains(&id));
        assert_eq!(meant("a", &[shop, a]), Ok(a));
        assert_eq!(meant("a", &[shop]), Ok(a));
        assert_eq!(meant("ab", &[shop]), Ok(shop));
        assert_eq!(meant(&other.to_string(), &[shop]), Ok(other));
        assert!(matches!(meant("ab", &[shop, other]), Err(Rejected::Forbidden { .. })));
        assert!(matches!(meant("ab", &[]), Err(Rejected::Forbidden { .. })));
        for none in ["", "c"] {
            assert!(matches!(meant(none, &[shop]), Err(Rejected::NotFound { .. })));
        }
    }

    #[test]
    fn same_name_resolves_to_the_connected_network() {
        let (local, shared) = (id(1, 1), id(2, 2));
        let all = BTreeMap::from([(local, "shop"), (shared, "shop")]);
        let meant = |on: &[NetworkId]| of_container("shop", &all, |id| on.contains(&id));
        assert_eq!(meant(&[local]), Ok(local));
        assert_eq!(meant(&[shared]), Ok(shared));
        assert!(matches!(meant(&[local, shared]), Err(Rejected::Forbidden { .. })));
    }

    #[test]
    fn short_id_prefix_needs_the_managers() {
        let silent = Status::unavailable("no manager");
        assert!(!prefers_local(&silent, "ab"));
        assert!(prefers_local(&silent, "ab0123456789"));
        assert!(prefers_local(&Status::not_found("none"), "ab"));
        assert!(!prefers_local(&Status::failed_precondition("not attachable"), "ab0123456789"));
    }
}
