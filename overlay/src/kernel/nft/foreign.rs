//! Forward chains of other firewalls: their effect on our packets, and our accept rule in the
//! chains of iptables.

use super::{FIXED, NAME, forward_accept, message};
use crate::kernel::KernelError;
use crate::kernel::socket::Socket;
use crate::kernel::state::Family;
use crate::kernel::uapi::*;
use crate::kernel::wire::{Message, attribute, get_text, get_u32};

/// Table of the filter chains of iptables.
const TABLE: &str = "filter";
/// Docker's chain for rules of its users, which it promises not to change. Our rule is the first
/// there.
const DOCKER: &str = "DOCKER-USER";
/// Forward chain of iptables. If it drops by default, our rule is the last there.
const FORWARD: &str = "FORWARD";

/// Effect of other firewalls on forwarded packets.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ForeignRules {
    /// Whether another firewall hooks forwarded packets.
    pub(crate) forward: bool,
    /// Chains of iptables, for IPv4 and IPv6.
    pub(crate) tables: [Iptables; 2],
    /// Whether another firewall drops by default, where an accept rule in iptables does not help.
    pub(crate) drop: bool,
}

/// Chains of iptables for one family.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Iptables {
    /// Whether `DOCKER-USER` exists.
    docker: bool,
    /// Whether `FORWARD` exists.
    forward: bool,
    /// Whether `FORWARD` drops by default.
    drops: bool,
}

impl Iptables {
    /// Returns the chain that our rule belongs in.
    fn our_chain(self) -> Option<&'static str> {
        match self {
            Self { docker: true, .. } => Some(DOCKER),
            Self { drops: true, .. } => Some(FORWARD),
            Self { .. } => None,
        }
    }

    /// Returns whether there is a chain for our rule.
    pub(crate) fn has_chain(self) -> bool {
        self.our_chain().is_some()
    }

    /// Returns the chains that may contain our rule, now or from before.
    fn chains(self) -> impl Iterator<Item = &'static str> {
        [(self.docker, DOCKER), (self.forward, FORWARD)]
            .into_iter()
            .filter_map(|(there, chain)| there.then_some(chain))
    }
}

fn protocol(family: Family) -> u8 {
    match family {
        Family::V4 => NFPROTO_IPV4,
        Family::V6 => NFPROTO_IPV6,
    }
}

/// Inspects all chains of the namespace.
pub(crate) fn look(socket: &mut Socket) -> Result<ForeignRules, KernelError> {
    let question = message(NFT_MSG_GETCHAIN, NLM_F_REQUEST | NLM_F_DUMP, 0);
    let mut seen = ForeignRules::default();
    socket.dump::<()>("nftables chains", &question, |message, _| {
        let Some(family) = message.body.first().copied() else { return };
        let get = |kind| attribute(message.body, FIXED, kind);
        let table = get(NFTA_CHAIN_TABLE).map(get_text).unwrap_or_default();
        // Whether IPv4 and IPv6 are affected; bridge and netdev tables hook frames, not packets.
        let which = [
            [NFPROTO_IPV4, NFPROTO_INET].contains(&family),
            [NFPROTO_IPV6, NFPROTO_INET].contains(&family),
        ];
        let hook = get(NFTA_CHAIN_HOOK).and_then(|hook| attribute(hook, 0, NFTA_HOOK_HOOKNUM));
        let forward =
            hook.and_then(|hook| get_u32(hook, 0)).map(u32::from_be) == Some(NF_INET_FORWARD);
        let policy = get(NFTA_CHAIN_POLICY).and_then(|policy| get_u32(policy, 0)).map(u32::from_be);
        let name = get(NFTA_CHAIN_NAME).map(get_text).unwrap_or_default();
        let iptables = table == TABLE && family != NFPROTO_INET;
        let drops = forward && policy == Some(NF_DROP);
        for (index, concerned) in which.into_iter().enumerate() {
            let foreign = concerned && forward && table != NAME;
            seen.forward |= foreign;
            let tables = &mut seen.tables[index];
            match name.as_str() {
                DOCKER if concerned && iptables => tables.docker = true,
                FORWARD if concerned && iptables && forward => {
                    (tables.forward, tables.drops) = (true, drops);
                }
                _ => seen.drop |= foreign && drops,
            }
        }
    })?;
    Ok(seen)
}

/// Returns the forward chains of other firewalls that drop by default and do not accept packets
/// with our mark, as `family table chain`. Those of iptables are included: our rule is an exception
/// there only while the daemon runs.
pub(crate) fn dropping(socket: &mut Socket) -> Result<Vec<String>, KernelError> {
    let question = message(NFT_MSG_GETCHAIN, NLM_F_REQUEST | NLM_F_DUMP, 0);
    let chains = socket.dump("nftables chains", &question, |message, chains| {
        let family = message.body.first().copied().unwrap_or_default();
        let get = |kind| attribute(message.body, FIXED, kind);
        let hook = get(NFTA_CHAIN_HOOK).and_then(|hook| attribute(hook, 0, NFTA_HOOK_HOOKNUM));
        let number = |value: Option<&[u8]>| value.and_then(|v| get_u32(v, 0)).map(u32::from_be);
        let text = |kind| get(kind).map(get_text).unwrap_or_default();
        let (table, chain) = (text(NFTA_CHAIN_TABLE), text(NFTA_CHAIN_NAME));
        let drops = number(hook) == Some(NF_INET_FORWARD)
            && number(get(NFTA_CHAIN_POLICY)) == Some(NF_DROP);
        if drops && table != NAME {
            chains.push((family, table, chain));
        }
    })?;
    let mut names = Vec::new();
    for (family, table, chain) in chains {
        let word = match family {
            NFPROTO_IPV4 => "ip",
            NFPROTO_IPV6 => "ip6",
            NFPROTO_INET => "inet",
            _ => continue,
        };
        if !accepts_our_packets(socket, family, &table, &chain)? {
            names.push(format!("{word} {table} {chain}"));
        }
    }
    Ok(names)
}

/// Returns whether a chain has a rule equivalent to ours.
fn accepts_our_packets(
    socket: &mut Socket,
    family: u8,
    table: &str,
    chain: &str,
) -> Result<bool, KernelError> {
    let mut question = message(NFT_MSG_GETRULE, NLM_F_REQUEST | NLM_F_DUMP, family);
    question.text(NFTA_RULE_TABLE, table).text(NFTA_RULE_CHAIN, chain);
    let found = socket.dump("nftables rules", &question, |message, rows| {
        let get = |kind| attribute(message.body, FIXED, kind);
        let in_chain = get(NFTA_RULE_CHAIN).map(get_text).as_deref() == Some(chain);
        let passes = get(NFTA_RULE_EXPRESSIONS).is_some_and(forward_accept::accepts_marked);
        rows.extend((in_chain && passes).then_some(()));
    })?;
    Ok(!found.is_empty())
}

/// A rule in the chains of iptables that accepts packets with our mark.
#[derive(Clone, Debug)]
pub(crate) struct Found {
    chain: &'static str,
    handle: Vec<u8>,
    /// Whether it has our comment. One without belongs to the administrator, or was restored
    /// without its comment.
    pub(crate) ours: bool,
    /// Whether it is written exactly as we write it.
    pub(crate) as_written: bool,
}

/// Returns the rules in the chains of iptables that accept packets with our mark.
pub(crate) fn find(
    socket: &mut Socket,
    family: Family,
    tables: Iptables,
) -> Result<Vec<Found>, KernelError> {
    let found = tables.chains().map(|chain| find_in(socket, family, chain));
    Ok(found.collect::<Result<Vec<_>, _>>()?.concat())
}

fn find_in(
    socket: &mut Socket,
    family: Family,
    chain: &'static str,
) -> Result<Vec<Found>, KernelError> {
    let mut question = message(NFT_MSG_GETRULE, NLM_F_REQUEST | NLM_F_DUMP, protocol(family));
    question.text(NFTA_RULE_TABLE, TABLE).text(NFTA_RULE_CHAIN, chain);
    socket.dump("iptables rules", &question, |message, rows| {
        let get = |kind| attribute(message.body, FIXED, kind);
        let in_chain = get(NFTA_RULE_CHAIN).map(get_text).as_deref() == Some(chain);
        let (Some(expressions), Some(handle)) = (get(NFTA_RULE_EXPRESSIONS), get(NFTA_RULE_HANDLE))
        else {
            return;
        };
        if in_chain && forward_accept::accepts_marked(expressions) {
            let userdata = get(NFTA_RULE_USERDATA);
            let ours = forward_accept::has_our_name(expressions, userdata);
            let as_written = forward_accept::is_as_written(expressions, userdata);
            rows.push(Found { chain, handle: handle.to_vec(), ours, as_written });
        }
    })
}

/// Returns the message that inserts our rule: as the first rule of `DOCKER-USER`, or as the last of
/// `FORWARD`, so that packets refused by other rules there stay refused.
pub(crate) fn insert(family: Family, tables: Iptables) -> Option<Message> {
    let chain = tables.our_chain()?;
    let last = if chain == FORWARD { NLM_F_APPEND } else { 0 };
    let flags = NLM_F_REQUEST | NLM_F_ACK | NLM_F_CREATE | last;
    let mut insert = message(NFT_MSG_NEWRULE, flags, protocol(family));
    insert.text(NFTA_RULE_TABLE, TABLE).text(NFTA_RULE_CHAIN, chain);
    insert.put(NFTA_RULE_EXPRESSIONS, &forward_accept::expressions());
    insert.put(NFTA_RULE_USERDATA, &forward_accept::comment());
    Some(insert)
}

/// Returns the message that removes our rule.
pub(crate) fn remove(found: &Found, family: Family) -> Message {
    let mut remove = message(NFT_MSG_DELRULE, NLM_F_REQUEST | NLM_F_ACK, protocol(family));
    remove.text(NFTA_RULE_TABLE, TABLE).text(NFTA_RULE_CHAIN, found.chain);
    remove.put(NFTA_RULE_HANDLE, &found.handle);
    remove
}

/// Returns the index of a family in [`ForeignRules::tables`].
pub(crate) fn index(family: Family) -> usize {
    match family {
        Family::V4 => 0,
        Family::V6 => 1,
    }
}
