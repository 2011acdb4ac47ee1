//! Applies `service update --cap-add` and `--cap-drop` to the lists of a service. Pure functions.

/// Adds capabilities to one list and removes them from the other. A capability that is both added
/// and dropped is added; `RESET` clears the list, as in Docker.
pub fn change(
    (added, dropped): (&mut Vec<String>, &mut Vec<String>),
    add: &[String],
    drop: &[String],
) {
    for (list, words) in [(&mut *added, add), (&mut *dropped, drop)] {
        if words.iter().any(|word| is_same(word, RESET)) {
            list.clear();
        }
    }
    let named = |words: &[String]| -> Vec<String> {
        words.iter().filter(|word| !is_same(word, RESET)).cloned().collect()
    };
    for name in named(drop).iter().filter(|name| !add.iter().any(|other| is_same(other, name))) {
        added.retain(|known| !is_same(known, name));
        insert_new(dropped, name);
    }
    for name in &named(add) {
        dropped.retain(|known| !is_same(known, name));
        insert_new(added, name);
    }
}

/// Clears the list.
const RESET: &str = "RESET";

/// Compares capabilities, ignoring case and the prefix `CAP_`.
fn is_same(a: &str, b: &str) -> bool {
    let bare = |name: &str| {
        let upper = name.to_ascii_uppercase();
        upper.strip_prefix("CAP_").map(str::to_owned).unwrap_or(upper)
    };
    bare(a) == bare(b)
}

fn insert_new(list: &mut Vec<String>, name: &str) {
    if !list.iter().any(|known| is_same(known, name)) {
        list.push(name.to_owned());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn add_and_drop_override_each_other() {
        let cases: &[(&[&str], &[&str], &[&str], &[&str])] = &[
            (&["NET_RAW"], &[], &["CHOWN", "NET_RAW"], &["KILL"]),
            (&[], &["chown"], &[], &["KILL", "chown"]),
            (&["CAP_KILL"], &[], &["CHOWN", "CAP_KILL"], &[]),
            (&["KILL"], &["KILL"], &["CHOWN", "KILL"], &[]),
            (&["RESET"], &["RESET"], &[], &[]),
            (&["reset", "NET_RAW"], &[], &["NET_RAW"], &["KILL"]),
        ];
        for (add, drop, added_then, dropped_then) in cases {
            let own = |words: &[&str]| words.iter().map(ToString::to_string).collect::<Vec<_>>();
            let (mut added, mut dropped) = (own(&["CHOWN"]), own(&["KILL"]));
            change((&mut added, &mut dropped), &own(add), &own(drop));
            assert_eq!((added, dropped), (own(added_then), own(dropped_then)), "{add:?} {drop:?}");
        }
    }
}
