//! A table as the kernel lists it: chains, sets and rules, without attributes that differ from load
//! to load.
//!
//! One chain of the host's table belongs to the administrator ([`USER_CHAIN`]). Its rules, and the
//! sets and chains that they need, are not compared, and are kept when our rules are rewritten.

use std::collections::{BTreeMap, BTreeSet};

use super::sets::{Set, Table};
use super::{NAME, family, message};
use crate::kernel::KernelError;
use crate::kernel::codec::{Message, attribute, attributes, encode, get_text};
use crate::kernel::socket::Socket;
use crate::kernel::uapi::*;

/// Attributes of one message: a chain, a set or a rule.
pub(crate) type Attributes = Vec<(u16, Vec<u8>)>;

/// The administrator's chain.
pub(crate) const USER_CHAIN: &str = "weft-user";

/// Chains and sets of earlier versions. The output of `nft` with a set called `vxlan` cannot be
/// loaded again: from 1.0.7 on that is a keyword.
const FORMER: &[&str] = &[
    "passage",
    "vxlan",
    "published4",
    "published6",
    "everywhere4",
    "everywhere6",
    "targets6",
    "served",
    "served4",
    "served6",
    "served_everywhere4",
    "served_everywhere6",
];

#[derive(Clone, Debug)]
pub(crate) struct Skeleton {
    /// The rules as they are sent to the kernel.
    pub(crate) rules: Ruleset,
    /// The rules as the kernel lists them, with more attributes in newer kernels.
    pub(crate) listed: Ruleset,
}

pub(crate) type Skeletons = BTreeMap<Table, Skeleton>;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Ruleset {
    pub(super) flags: Vec<u8>,
    pub(super) chains: BTreeMap<String, Attributes>,
    pub(super) sets: BTreeMap<String, Attributes>,
    /// Names of counters; their values are kept.
    pub(super) counters: BTreeSet<String>,
    /// Rules by chain, in their order.
    pub(super) rules: BTreeMap<String, Vec<Attributes>>,
}

/// Attributes of a chain that we write; handles and use counts belong to the kernel.
const CHAIN: &[u16] =
    &[NFTA_CHAIN_TABLE, NFTA_CHAIN_NAME, NFTA_CHAIN_HOOK, NFTA_CHAIN_POLICY, NFTA_CHAIN_TYPE];
/// Attributes of a set that we write.
const SET: &[u16] = &[
    NFTA_SET_TABLE,
    NFTA_SET_NAME,
    NFTA_SET_FLAGS,
    NFTA_SET_KEY_TYPE,
    NFTA_SET_KEY_LEN,
    NFTA_SET_DATA_TYPE,
    NFTA_SET_DATA_LEN,
    NFTA_SET_DESC,
    NFTA_SET_USERDATA,
];
/// Attributes of a rule that we write.
const RULE: &[u16] = &[NFTA_RULE_TABLE, NFTA_RULE_CHAIN, NFTA_RULE_EXPRESSIONS, NFTA_RULE_USERDATA];

/// Reads our table of a family, if it exists.
pub(crate) fn dump(socket: &mut Socket, family: u8) -> Result<Option<Ruleset>, KernelError> {
    let Some(flags) = table_flags(socket, family)? else { return Ok(None) };
    let mut part = |what, get, keep: &[u16]| {
        let question = message(get, NLM_F_REQUEST | NLM_F_DUMP, family);
        socket.dump(what, &question, |message, rows| {
            let named = attribute(message.body, NFGENMSG_LEN, NFTA_CHAIN_TABLE).map(get_text);
            if named.as_deref() == Some(NAME) && message.body.first() == Some(&family) {
                let all =
                    attributes(message.body, NFGENMSG_LEN).filter(|(kind, _)| keep.contains(kind));
                rows.push(all.map(|(kind, value)| (kind, value.to_vec())).collect());
            }
        })
    };
    let chains = named(part("nftables chains", NFT_MSG_GETCHAIN, CHAIN)?, NFTA_CHAIN_NAME);
    let sets = named(part("nftables sets", NFT_MSG_GETSET, SET)?, NFTA_SET_NAME);
    let mut rules: BTreeMap<String, Vec<Attributes>> = BTreeMap::new();
    for rule in part("nftables rules", NFT_MSG_GETRULE, RULE)? {
        rules.entry(text(&rule, NFTA_RULE_CHAIN)).or_default().push(rule);
    }
    let counters = counters(socket, family)?.into_keys().collect();
    Ok(Some(Ruleset { flags, chains, sets, counters, rules }))
}

/// Returns the counters of our table of a family: packets by name.
pub(crate) fn counters(
    socket: &mut Socket,
    family: u8,
) -> Result<BTreeMap<String, u64>, KernelError> {
    counters_of(socket, family, NAME)
}

/// Like [`counters`], for a table of another name.
pub(crate) fn counters_of(
    socket: &mut Socket,
    family: u8,
    table: &str,
) -> Result<BTreeMap<String, u64>, KernelError> {
    let question = message(NFT_MSG_GETOBJ, NLM_F_REQUEST | NLM_F_DUMP, family);
    let found = socket.dump("nftables counters", &question, |message, rows| {
        let get = |kind| attribute(message.body, NFGENMSG_LEN, kind);
        let ours = get(NFTA_OBJ_TABLE).map(get_text).as_deref() == Some(table)
            && message.body.first() == Some(&family);
        let number = |bytes: &[u8]| Some(u64::from_be_bytes(bytes.try_into().ok()?));
        let packets = get(NFTA_OBJ_DATA)
            .and_then(|data| attribute(data, 0, NFTA_COUNTER_PACKETS))
            .and_then(number);
        let name = get(NFTA_OBJ_NAME).map(get_text);
        let is_counter = get(NFTA_OBJ_TYPE) == Some(&NFT_OBJECT_COUNTER.to_be_bytes()[..]);
        rows.extend(name.zip(packets).filter(|_| ours && is_counter));
    })?;
    Ok(found.into_iter().collect())
}

/// Returns the message that creates a counter, which starts at zero.
pub(crate) fn new_counter(family: u8, table: &str, name: &str) -> Message {
    let mut new = message(NFT_MSG_NEWOBJ, NLM_F_REQUEST | NLM_F_ACK | NLM_F_CREATE, family);
    new.text(NFTA_OBJ_TABLE, table)
        .text(NFTA_OBJ_NAME, name)
        .put(NFTA_OBJ_TYPE, &NFT_OBJECT_COUNTER.to_be_bytes())
        .nest(NFTA_OBJ_DATA, |data| {
            data.put(NFTA_COUNTER_BYTES, &[0; 8]).put(NFTA_COUNTER_PACKETS, &[0; 8]);
        });
    new
}

fn named(parts: Vec<Attributes>, name: u16) -> BTreeMap<String, Attributes> {
    parts.into_iter().map(|part| (text(&part, name), part)).collect()
}

fn text(attributes: &Attributes, wanted: u16) -> String {
    let found = attributes.iter().find(|(kind, _)| *kind == wanted);
    found.map(|(_, value)| get_text(value)).unwrap_or_default()
}

fn table_flags(socket: &mut Socket, family: u8) -> Result<Option<Vec<u8>>, KernelError> {
    let question = message(NFT_MSG_GETTABLE, NLM_F_REQUEST | NLM_F_DUMP, family);
    let found = socket.dump("nftables tables", &question, |message, rows| {
        let get = |kind| attribute(message.body, NFGENMSG_LEN, kind);
        let name = get(NFTA_TABLE_NAME).map(get_text);
        if name.as_deref() == Some(NAME) && message.body.first() == Some(&family) {
            rows.push(get(NFTA_TABLE_FLAGS).unwrap_or(&[]).to_vec());
        }
    })?;
    Ok(found.into_iter().next())
}

/// Returns the messages that replace the contents of a table by `skeleton`, without elements.
pub(crate) fn install(table: Table, skeleton: &Skeleton, found: Option<&Ruleset>) -> Vec<Message> {
    let family = family(table);
    let Skeleton { rules, listed } = skeleton;
    let Some(found) = found else { return create(family, rules) };
    let mut missing = rules.clone();
    missing.chains.retain(|name, _| {
        !listed.chains.get(name).is_some_and(|chain| kept(found.chains.get(name), name, chain))
    });
    missing.sets.retain(|name, _| found.sets.get(name) != listed.sets.get(name));
    missing.counters.retain(|name| !found.counters.contains(name));
    let mut messages = vec![new_table(family, rules)];
    let kept = Set::ALL.iter().filter(|set| set.table() == table && !set.is_reconciled());
    messages.extend(clear(family, listed, found, &Vec::from_iter(kept.map(|set| set.name()))));
    messages.extend(create_parts(family, &missing));
    messages.extend(rules_of(family, &missing));
    messages
}

/// Returns the messages that create a missing table.
pub(crate) fn create(family: u8, rules: &Ruleset) -> Vec<Message> {
    let mut messages = vec![new_table(family, rules)];
    messages.extend(create_parts(family, rules));
    messages.extend(rules_of(family, rules));
    messages
}

/// Returns the messages that create sets, counters and chains.
pub(crate) fn create_parts(family: u8, rules: &Ruleset) -> Vec<Message> {
    let sets = rules.sets.values().zip(1u32..).map(|(set, id)| {
        let mut new = item(family, NFT_MSG_NEWSET, &without_default_size(set));
        // ID of the set within the transaction; required, although we refer to sets by name.
        new.put(NFTA_SET_ID, &id.to_be_bytes());
        new
    });
    let counters = rules.counters.iter().map(|name| new_counter(family, NAME, name));
    let chains = rules.chains.values().map(|chain| item(family, NFT_MSG_NEWCHAIN, chain));
    sets.chain(counters).chain(chains).collect()
}

/// The kernel gives this size to a set that has none and that a rule adds to. If the size is stated,
/// it also allocates 1 MB of hash buckets at once, and walks them every second.
fn without_default_size(set: &Attributes) -> Attributes {
    let size = encode(&[(NFTA_SET_DESC_SIZE, 65_535u32.to_be_bytes().to_vec())]);
    let default = (NFTA_SET_DESC, size);
    set.iter().filter(|attribute| **attribute != default).cloned().collect()
}

fn rules_of(family: u8, rules: &Ruleset) -> impl Iterator<Item = Message> {
    rules.rules.values().flatten().map(move |rule| item(family, NFT_MSG_NEWRULE, rule))
}

/// Returns the message that adds a rule with only some of its expressions.
pub(crate) fn shortened(family: u8, rule: &Attributes, expressions: &[&[u8]]) -> Message {
    let list: Attributes = expressions.iter().map(|each| (NFTA_LIST_ELEM, each.to_vec())).collect();
    let mut short = rule.clone();
    short.retain(|(kind, _)| *kind != NFTA_RULE_EXPRESSIONS);
    short.push((NFTA_RULE_EXPRESSIONS, encode(&list)));
    item(family, NFT_MSG_NEWRULE, &short)
}

/// Returns whether an existing chain can be kept, without its rules.
fn kept(found: Option<&Attributes>, name: &str, wanted: &Attributes) -> bool {
    found.is_some_and(|found| name == USER_CHAIN || found == wanted)
}

/// Returns the messages that remove our rules and elements from a table, and the parts that cannot
/// be kept. The sets in `filled` keep their elements.
fn clear(family: u8, ruleset: &Ruleset, found: &Ruleset, filled: &[&str]) -> Vec<Message> {
    let known = |name: &String, chain: &Attributes| {
        name != USER_CHAIN && (ruleset.chains.contains_key(name) || is_base(chain))
    };
    // Parts that the administrator's rules refer to must be kept.
    let former = |name: &String| {
        let rules = found.chains.iter().filter(|(name, chain)| !known(name, chain));
        let mut rules = rules.filter_map(|(name, _)| found.rules.get(name)).flatten();
        FORMER.contains(&name.as_str()) && !rules.any(|rule| mentions(rule, name))
    };
    let chains = || found.chains.iter().filter(|(name, chain)| known(name, chain) || former(name));
    let mut messages = Vec::new();
    let mut delete = |kind, table, attribute, name: &str| {
        let mut delete = message(kind, NLM_F_REQUEST | NLM_F_ACK, family);
        delete.text(table, NAME).text(attribute, name);
        messages.push(delete);
    };
    chains().for_each(|(name, _)| delete(NFT_MSG_DELRULE, NFTA_RULE_TABLE, NFTA_RULE_CHAIN, name));
    for (name, _) in chains().filter(|(name, chain)| ruleset.chains.get(*name) != Some(*chain)) {
        delete(NFT_MSG_DELCHAIN, NFTA_CHAIN_TABLE, NFTA_CHAIN_NAME, name);
    }
    let sets = found.sets.iter();
    for (name, set) in sets.filter(|(name, _)| ruleset.sets.contains_key(*name) || former(name)) {
        // Without a list, all elements are deleted.
        let kind = match ruleset.sets.get(name) == Some(set) {
            true if filled.contains(&name.as_str()) => continue,
            true => NFT_MSG_DELSETELEM,
            false => NFT_MSG_DELSET,
        };
        delete(kind, NFTA_SET_TABLE, NFTA_SET_NAME, name);
    }
    messages
}

/// Returns whether a rule looks something up in a set of that name, or jumps to a chain of that
/// name.
fn mentions(rule: &Attributes, name: &str) -> bool {
    let text = [name.as_bytes(), &[0]].concat();
    rule.iter().any(|(kind, list)| {
        *kind == NFTA_RULE_EXPRESSIONS && list.windows(text.len()).any(|part| part == text)
    })
}

/// Returns the messages that remove a table, except for what the administrator has added.
pub(crate) fn remove(table: Table, skeleton: &Skeleton, found: Option<&Ruleset>) -> Vec<Message> {
    let family = family(table);
    match found.filter(|found| found.rules.contains_key(USER_CHAIN)) {
        None => vec![delete_table(family)],
        Some(found) => {
            // Chains without a hook see no packets, and the administrator's rules may refer to our
            // sets.
            let mut bare = skeleton.listed.clone();
            bare.chains.retain(|_, chain| !is_base(chain));
            clear(family, &bare, found, &[])
        }
    }
}

fn is_base(chain: &Attributes) -> bool {
    chain.iter().any(|(kind, _)| *kind == NFTA_CHAIN_HOOK)
}

fn item(family: u8, kind: u16, attributes: &Attributes) -> Message {
    let flags = NLM_F_REQUEST | NLM_F_ACK | NLM_F_CREATE;
    // A rule is added at the end of its chain only with APPEND.
    let flags = if kind == NFT_MSG_NEWRULE { flags | NLM_F_APPEND } else { flags };
    let mut message = message(kind, flags, family);
    for (attribute, value) in attributes {
        message.put(*attribute, value);
    }
    message
}

pub(crate) fn new_table(family: u8, ruleset: &Ruleset) -> Message {
    let mut new = message(NFT_MSG_NEWTABLE, NLM_F_REQUEST | NLM_F_ACK | NLM_F_CREATE, family);
    new.text(NFTA_TABLE_NAME, NAME);
    if !ruleset.flags.is_empty() {
        new.put(NFTA_TABLE_FLAGS, &ruleset.flags);
    }
    new
}

pub(crate) fn delete_table(family: u8) -> Message {
    let mut delete = message(NFT_MSG_DELTABLE, NLM_F_REQUEST | NLM_F_ACK, family);
    delete.text(NFTA_TABLE_NAME, NAME);
    delete
}

impl Ruleset {
    /// Removes the chains that are not wanted, with their rules.
    pub(crate) fn retain_chains(&mut self, is_wanted: impl Fn(&str) -> bool) {
        self.chains.retain(|name, _| is_wanted(name));
        self.rules.retain(|name, _| is_wanted(name));
    }

    /// Returns whether `found` has these contents, and otherwise only what the administrator has
    /// added.
    pub(crate) fn is_contained_in(&self, found: &Ruleset) -> bool {
        let chains = self.chains.iter();
        let mut strange = found.chains.iter().filter(|(name, _)| !self.chains.contains_key(*name));
        let rules = self.chains.keys().filter(|name| *name != USER_CHAIN);
        self.flags == found.flags
            && !strange.any(|(_, chain)| is_base(chain))
            && chains.clone().all(|(name, chain)| kept(found.chains.get(name), name, chain))
            && self.sets.iter().all(|(name, set)| found.sets.get(name) == Some(set))
            && self.counters.is_subset(&found.counters)
            && rules.clone().all(|name| self.rules.get(name) == found.rules.get(name))
    }

    /// Returns the names of the parts, with the number of rules in each chain.
    #[cfg(test)]
    pub(crate) fn outline(&self) -> Vec<(&String, usize)> {
        let rules = |chain| self.rules.get(chain).map_or(0, Vec::len);
        let chains = self.chains.keys().map(|name| (name, rules(name)));
        chains.chain(self.sets.keys().chain(&self.counters).map(|name| (name, 0))).collect()
    }

    /// Returns whether only the administrator's part is left, so that no packet passes through the
    /// table.
    pub(crate) fn has_only_user_chain(&self) -> bool {
        !self.chains.values().any(is_base)
    }
}
