//! The kinds of restrictions, and the comparison of two sets of rules.

use super::rules::{NetworkRules, Rule, RulePeer};

/// The kinds of restrictions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Guard {
    Accept,
    Egress,
    Policy,
    /// The limits of a service that a user has deployed.
    Confinement,
    Allow,
    Password,
}

impl Guard {
    /// Returns whether the nodes that serve routes enforce it, and not those with the tasks.
    pub fn is_at_edge(self) -> bool {
        matches!(self, Self::Allow | Self::Password)
    }
}

/// Returns the list that is enforced; `None` allows everything.
pub(crate) fn enforced(rules: &NetworkRules, guard: Guard) -> Option<&[Rule]> {
    let list = if guard == Guard::Accept { &rules.accept } else { &rules.egress };
    list.as_deref().filter(|_| !rules.audit)
}

fn covers(list: &[Rule], rule: &Rule) -> bool {
    let has_peer = |own: &&Rule| match (&own.peer, &rule.peer) {
        (_, RulePeer::Name(name)) => own.has_name(name),
        // A single address may be that of a node, which no prefix opens.
        (RulePeer::Prefix(outer), RulePeer::Prefix(inner))
            if inner.prefix_len() < inner.max_prefix_len() =>
        {
            outer.contains(inner)
        }
        (own, other) => own == other,
    };
    let matching = Vec::from_iter(list.iter().filter(has_peer));
    !matching.is_empty()
        && rule.ports.each().all(|port| matching.iter().any(|own| own.ports.allow(port)))
}

/// Returns what the `new` rules allow beyond the `old` ones, as the end of a sentence.
pub fn wider(old: &NetworkRules, new: &NetworkRules) -> Vec<(Guard, String)> {
    let lists = [
        (Guard::Accept, "accept", "may be reached by"),
        (Guard::Egress, "egress", "may connect to"),
    ];
    let compare = |(guard, kind, verb)| {
        let old = enforced(old, guard)?;
        Some(match enforced(new, guard) {
            None => (guard, format!("{verb} anyone, without {kind} rules")),
            Some(new) if new == old => return None,
            Some(new) => {
                let added = some_of(new.iter().filter(|rule| !covers(old, rule)))?;
                (guard, format!("{verb} {added} by {kind} rules"))
            }
        })
    };
    lists.into_iter().filter_map(compare).collect()
}

pub(crate) fn keep(earlier: &mut NetworkRules, present: &NetworkRules) {
    for (guard, _) in wider(present, earlier) {
        if earlier.audit {
            // Its lists have never denied anything.
            *earlier = NetworkRules::default();
        }
        match guard {
            Guard::Accept => earlier.accept.clone_from(&present.accept),
            _ => earlier.egress.clone_from(&present.egress),
        }
    }
}

/// Joins the first few of many values.
pub(crate) fn some_of<T: ToString>(values: impl IntoIterator<Item = T>) -> Option<String> {
    const SHOWN: usize = 5;
    let mut texts = Vec::from_iter(values.into_iter().map(|value| value.to_string()));
    if texts.len() > SHOWN {
        let more = texts.split_off(SHOWN).len();
        texts.push(format!("and {more} more"));
    }
    (!texts.is_empty()).then(|| texts.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn egress(list: &str) -> NetworkRules {
        let rules = list.split_whitespace().map(|text| Rule::egress(text).unwrap());
        NetworkRules { egress: Some(rules.collect()), ..NetworkRules::default() }
    }

    #[test]
    fn only_a_rule_that_no_former_one_covers_is_wider() {
        for (old, new, is_wider) in [
            ("a.test", "a.test:443 a.test:dns", false),
            ("a.test:443", "a.test", true),
            ("a.test:80 a.test:81", "a.test:80-81", false),
            ("a.test:dns", "a.test:80", true),
            ("*.test", "*.a.test b.test", false),
            ("*.a.test", "*.test", true),
            ("10.0.0.0/8", "10.1.0.0/16", false),
            ("0.0.0.0/0", "169.254.1.1", true),
            ("*", "host", true),
            ("a.test", "", false),
        ] {
            let present = egress(old);
            let mut earlier = egress(new);
            assert_eq!(!wider(&present, &earlier).is_empty(), is_wider, "{old} to {new}");
            keep(&mut earlier, &present);
            assert_eq!(wider(&present, &earlier), []);
        }
        assert_eq!(wider(&egress(""), &NetworkRules { audit: true, ..egress("") }).len(), 1);
    }
}
