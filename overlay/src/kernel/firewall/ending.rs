//! Finds where the rules of another firewall refuse every packet that no earlier rule has matched.

use std::collections::BTreeMap;

/// Depth of jumps that the kernel allows (`NFT_JUMP_STACK_SIZE`).
const DEPTH_MAX: usize = 16;
/// Docker's chain for rules of its users, which it promises not to change.
const DOCKER: &str = "DOCKER-USER";

/// Effect of a rule on any packet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    Refuse,
    Accept,
    /// Accepts exactly the packets with our mark. The rule belongs to the administrator.
    AcceptMarked,
    Return,
    Jump(String),
    Goto(String),
    /// Logs, counts, or refuses one protocol: before a final refusal, the rule is a part of it.
    Prelude,
    /// Depends on the packet.
    Other,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Place {
    pub(crate) chain: String,
    /// Number of rules before the place, without ours.
    pub(crate) index: usize,
}

enum End {
    Refused(Place),
    Accepted,
    Returned(Place),
}

/// The chains that every packet of one hook passes, without our rules.
#[derive(Clone, Debug, Default)]
pub(crate) struct Rules {
    /// Chain on the hook.
    pub(crate) base: String,
    /// Whether the policy of that chain is drop.
    pub(crate) drops: bool,
    pub(crate) chains: BTreeMap<String, Vec<Effect>>,
}

impl Rules {
    /// Reads `base` and the chains that it jumps to without a condition.
    pub(crate) fn read<E>(
        base: &str,
        drops: bool,
        mut read: impl FnMut(&str) -> Result<Vec<Effect>, E>,
    ) -> Result<Self, E> {
        let (mut chains, mut unread) = (BTreeMap::new(), vec![base.to_owned()]);
        while let Some(name) = unread.pop() {
            if chains.contains_key(&name) {
                continue;
            }
            let effects = read(&name)?;
            unread.extend(effects.iter().filter_map(|effect| match effect {
                Effect::Jump(to) | Effect::Goto(to) => Some(to.clone()),
                _ => None,
            }));
            chains.insert(name, effects);
        }
        Ok(Self { base: base.to_owned(), drops, chains })
    }

    /// Returns the place before the final refusal, if there is one. All rules that tell packets
    /// apart come before it.
    pub(crate) fn refusal(&self) -> Option<Place> {
        match self.follow(&self.base, 0) {
            End::Refused(place) => Some(place),
            End::Returned(place) => self.drops.then_some(place),
            End::Accepted => None,
        }
    }

    /// Returns the place of the rule that accepts our packets, if one is needed and may be added.
    pub(crate) fn exception(&self) -> Option<Place> {
        if let Some(rules) = self.chains.get(DOCKER) {
            let first = Place { chain: DOCKER.to_owned(), index: 0 };
            return (!rules.contains(&Effect::AcceptMarked)).then_some(first);
        }
        // firewalld deletes its other chains when zones change, and fails if they are not empty.
        self.refusal().filter(|place| place.chain == self.base || !self.is_firewalld())
    }

    /// Returns whether a rule of ours at `found` is in the place `wanted`. In Docker's chain the
    /// administrator may put rules before it.
    pub(crate) fn is_at(found: &Place, wanted: &Place) -> bool {
        found == wanted || (found.chain == DOCKER && wanted.chain == DOCKER)
    }

    pub(crate) fn is_firewalld(&self) -> bool {
        let of_zones = [
            "INPUT_ZONES",
            "FORWARD_ZONES",
            "FORWARD_IN_ZONES",
            "INPUT_POLICIES",
            "FORWARD_POLICIES",
        ];
        self.chains.keys().any(|name| of_zones.iter().any(|end| name.ends_with(end)))
    }

    pub(crate) fn is_ufw(&self) -> bool {
        // `ufw disable` leaves these chains empty.
        let is_ufws = |name: &str| name.starts_with("ufw-") || name.starts_with("ufw6-");
        self.chains.iter().any(|(name, rules)| is_ufws(name) && !rules.is_empty())
    }

    fn rules(&self, chain: &str) -> &[Effect] {
        self.chains.get(chain).map_or(&[], Vec::as_slice)
    }

    fn follow(&self, chain: &str, depth: usize) -> End {
        let rules = if depth < DEPTH_MAX { self.rules(chain) } else { &[] };
        for (index, effect) in rules.iter().enumerate() {
            let here = || self.before(chain, index);
            match effect {
                Effect::Refuse => return End::Refused(here()),
                Effect::Accept | Effect::AcceptMarked => return End::Accepted,
                Effect::Return => return End::Returned(here()),
                Effect::Jump(to) | Effect::Goto(to) => match self.follow(to, depth + 1) {
                    // A chain that only refuses may also serve rules with conditions.
                    End::Refused(inner) if inner.index == 0 && inner.chain == *to => {
                        return End::Refused(here());
                    }
                    End::Returned(_) if matches!(effect, Effect::Jump(_)) => {}
                    End::Returned(inner) if inner.index == 0 => return End::Returned(here()),
                    end => return end,
                },
                Effect::Prelude | Effect::Other => {}
            }
        }
        End::Returned(self.before(chain, rules.len()))
    }

    /// Returns the place before a rule and its prelude, so that accepted packets are not logged as
    /// refused.
    fn before(&self, chain: &str, index: usize) -> Place {
        let is_prelude = |effect: &Effect| match effect {
            Effect::Jump(to) => self.rules(to).iter().all(|effect| *effect == Effect::Prelude),
            effect => *effect == Effect::Prelude,
        };
        let last = self.rules(chain).iter().take(index).rposition(|effect| !is_prelude(effect));
        Place { chain: chain.to_owned(), index: last.map_or(0, |last| last + 1) }
    }
}

#[cfg(test)]
mod tests {
    use super::Effect::{Accept, AcceptMarked, Other, Prelude, Refuse};
    use super::*;

    fn jump(to: &str) -> Effect {
        Effect::Jump(to.to_owned())
    }

    /// Returns the place of our rule, for a base chain `f` and one more chain.
    fn exception(drops: bool, base: &[Effect], name: &str, other: &[Effect]) -> Option<String> {
        let read = |chain: &str| Ok::<_, ()>(if chain == name { other } else { base }.to_vec());
        let place = Rules::read("f", drops, read).unwrap().exception()?;
        Some(format!("{} {}", place.chain, place.index))
    }

    #[test]
    fn exception_follows_the_administrators_rules_and_precedes_the_refusal() {
        let goto = Effect::Goto("j".to_owned());
        for (drops, base, other, wanted) in [
            (false, vec![Other], vec![], None),
            (true, vec![Other], vec![], Some("f 1")),
            (true, vec![Accept], vec![], None),
            (true, vec![Other, AcceptMarked], vec![], None),
            (false, vec![Other, Prelude, Refuse, AcceptMarked], vec![], Some("f 1")),
            (false, vec![Prelude, Other, Refuse], vec![], Some("f 2")),
            (true, vec![Other, jump("j")], vec![Prelude], Some("f 1")),
            (true, vec![Other, jump("j")], vec![Other], Some("f 2")),
            (false, vec![Other, jump("j")], vec![Prelude, Refuse], Some("f 1")),
            (false, vec![jump("j")], vec![Other, Refuse], Some("j 1")),
            (true, vec![goto, Other], vec![Other], Some("j 1")),
            (true, vec![jump("j")], vec![jump("j")], Some("f 1")),
        ] {
            let found = exception(drops, &base, "j", &other);
            assert_eq!(found.as_deref(), wanted, "{base:?} {other:?}");
        }
    }

    #[test]
    fn chains_of_docker_are_used_and_those_of_firewalld_avoided() {
        let docker = exception(true, &[jump(DOCKER), Other], DOCKER, &[Effect::Return]);
        assert_eq!(docker.as_deref(), Some("DOCKER-USER 0"));
        let zones = "filter_FORWARD_ZONES";
        assert_eq!(exception(false, &[jump(zones), Refuse], zones, &[Other, Refuse]), None);
    }
}
