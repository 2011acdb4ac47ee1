//! Chains of other firewalls in nftables, and our accept rule in those on the forward hook.

use std::collections::BTreeMap;

use super::ending::{Effect, Place, Rules};
use super::{Chain, Hook, MARKED, Syntax, checkpoints, forward_accept};
use crate::kernel::KernelError;
use crate::kernel::codec::{Message, attribute, get_text, get_u32};
use crate::kernel::family::Family;
use crate::kernel::nft::{NAME, message};
use crate::kernel::socket::Socket;
use crate::kernel::uapi::*;

/// Tables of iptables with chains on the input and forward hooks.
const IPTABLES: [&str; 3] = ["filter", "mangle", "security"];

/// Table with which firewalld stops all new connections during a reload.
const RELOADING: &str = "firewalld_policy_drop";

/// A chain of another firewall on a hook.
#[derive(Clone, Debug, Default)]
pub(crate) struct Base {
    protocol: u8,
    table: String,
    name: String,
    priority: i32,
    drops: bool,
}

/// Such a chain with the rules that all its packets meet.
#[derive(Debug, Default)]
pub(crate) struct Foreign {
    base: Base,
    /// Whether only the process that has created the table may change it.
    is_owned: bool,
    rules: Rules,
    /// Handles of `rules`, by chain.
    handles: BTreeMap<String, Vec<Vec<u8>>>,
    ours: Vec<Exception>,
}

#[derive(Debug)]
struct Exception {
    place: Place,
    handle: Vec<u8>,
    as_written: bool,
}

fn number(value: Option<&[u8]>) -> Option<u32> {
    value.and_then(|value| get_u32(value, 0)).map(u32::from_be)
}

/// Returns the chains of other firewalls on a hook of IPv4 and IPv6. Bridge and netdev tables hook
/// frames, not packets.
pub(crate) fn bases(socket: &mut Socket, hook: Hook) -> Result<Vec<Base>, KernelError> {
    let wanted = match hook {
        Hook::Input => NF_INET_LOCAL_IN,
        Hook::Forward => NF_INET_FORWARD,
    };
    let question = message(NFT_MSG_GETCHAIN, NLM_F_REQUEST | NLM_F_DUMP, 0);
    socket.dump("nftables chains", &question, |message, bases| {
        let protocol = message.body.first().copied().unwrap_or_default();
        let get = |kind| attribute(message.body, NFGENMSG_LEN, kind);
        let text = |kind| get(kind).map(get_text).unwrap_or_default();
        let of_hook = |kind| number(get(NFTA_CHAIN_HOOK).and_then(|it| attribute(it, 0, kind)));
        let table = text(NFTA_CHAIN_TABLE);
        if [NFPROTO_IPV4, NFPROTO_IPV6, NFPROTO_INET].contains(&protocol)
            && of_hook(NFTA_HOOK_HOOKNUM) == Some(wanted)
            && ![NAME, checkpoints::TABLE, RELOADING].contains(&table.as_str())
        {
            bases.push(Base {
                protocol,
                table,
                name: text(NFTA_CHAIN_NAME),
                priority: of_hook(NFTA_HOOK_PRIORITY).unwrap_or(0).cast_signed(),
                drops: number(get(NFTA_CHAIN_POLICY)) == Some(NF_DROP),
            });
        }
    })
}

/// Reads the chains of other firewalls on a hook.
pub(crate) fn read(socket: &mut Socket, hook: Hook) -> Result<Vec<Foreign>, KernelError> {
    let bases = bases(socket, hook)?;
    if bases.is_empty() {
        return Ok(Vec::new());
    }
    let question = message(NFT_MSG_GETTABLE, NLM_F_REQUEST | NLM_F_DUMP, 0);
    let tables = socket.dump("nftables tables", &question, |message, tables| {
        let get = |kind| attribute(message.body, NFGENMSG_LEN, kind);
        let key = (message.body.first().copied(), get(NFTA_TABLE_NAME).map(get_text));
        tables.push((key, number(get(NFTA_TABLE_FLAGS)).unwrap_or(0)));
    })?;
    let mut all = Vec::new();
    for base in bases {
        let key = (Some(base.protocol), Some(base.table.clone()));
        let flags = tables.iter().find(|table| table.0 == key).map_or(0, |table| table.1);
        if flags & NFT_TABLE_F_DORMANT == 0 {
            let (name, drops) = (base.name.clone(), base.drops);
            let is_owned = flags & NFT_TABLE_F_OWNER != 0;
            let mut found = Foreign { base, is_owned, ..Foreign::default() };
            let rules = Rules::read(&name, drops, |chain| found.read_chain(socket, chain))?;
            all.push(Foreign { rules, ..found });
        }
    }
    Ok(all)
}

impl Foreign {
    /// Returns the effects of the rules of others, and notes the handles and our rules.
    fn read_chain(&mut self, socket: &mut Socket, chain: &str) -> Result<Vec<Effect>, KernelError> {
        let mut question = message(NFT_MSG_GETRULE, NLM_F_REQUEST | NLM_F_DUMP, self.base.protocol);
        question.text(NFTA_RULE_TABLE, &self.base.table).text(NFTA_RULE_CHAIN, chain);
        let rules = socket.dump("nftables rules", &question, |message, rules| {
            let get = |kind| attribute(message.body, NFGENMSG_LEN, kind).map(<[u8]>::to_vec);
            if get(NFTA_RULE_CHAIN).is_some_and(|name| get_text(&name) == chain) {
                let expressions = get(NFTA_RULE_EXPRESSIONS).unwrap_or_default();
                let handle = get(NFTA_RULE_HANDLE).unwrap_or_default();
                rules.push((handle, expressions, get(NFTA_RULE_USERDATA)));
            }
        })?;
        let (mut effects, mut handles) = (Vec::new(), Vec::new());
        for (handle, expressions, userdata) in rules {
            let userdata = userdata.as_deref();
            if forward_accept::is_ours(&expressions, userdata) {
                let place = Place { chain: chain.to_owned(), index: effects.len() };
                let as_written =
                    forward_accept::is_as_written(&expressions, userdata, self.is_iptables());
                self.ours.push(Exception { place, handle, as_written });
            } else {
                effects.push(forward_accept::effect(&expressions));
                handles.push(handle);
            }
        }
        self.handles.insert(chain.to_owned(), handles);
        Ok(effects)
    }

    fn is_iptables(&self) -> bool {
        let Base { protocol, table, name, .. } = &self.base;
        *protocol != NFPROTO_INET
            && IPTABLES.contains(&table.as_str())
            && ["INPUT", "FORWARD"].contains(&name.as_str())
    }

    /// Returns the family whose exception this chain is a part of. Chains for both count as IPv4.
    pub(crate) fn family(&self) -> Family {
        if self.base.protocol == NFPROTO_IPV6 { Family::V6 } else { Family::V4 }
    }

    /// Returns the place of our rule, if the chain needs one and can have it.
    fn place(&self) -> Option<Place> {
        self.rules.exception().filter(|_| !self.is_owned && MARKED.contains(&self.base.priority))
    }

    pub(crate) fn needs_exception(&self) -> bool {
        self.place().is_some()
    }

    pub(crate) fn has_exception(&self) -> bool {
        !self.is_owned && !self.ours.is_empty()
    }

    /// Returns whether our rule is as it should be, or rightly absent.
    pub(crate) fn is_intact(&self) -> bool {
        match (&self.ours[..], self.place()) {
            ([only], Some(place)) => only.as_written && Rules::is_at(&only.place, &place),
            (_, place) => !self.has_exception() && place.is_none(),
        }
    }

    pub(crate) fn chain(&self) -> Chain {
        let (family, program) = match self.base.protocol {
            NFPROTO_IPV4 => ("ip", "iptables"),
            NFPROTO_IPV6 => ("ip6", "ip6tables"),
            _ => ("inet", ""),
        };
        let syntax = match (self.is_owned, self.is_iptables()) {
            (true, _) => Syntax::Owned,
            (false, true) => Syntax::Iptables(program),
            (false, false) => Syntax::Nft,
        };
        let chain = Chain::new(family, &self.base.table, &self.rules, syntax);
        let is_kept_open = self.needs_exception();
        let refuses = chain.refuses && !(is_kept_open && self.is_intact());
        Chain { priority: self.base.priority, refuses, is_kept_open, ..chain }
    }

    /// Returns the messages that remove our rules, and add a new one if it is `wanted`.
    pub(crate) fn changes(&self, wanted: bool) -> Vec<Message> {
        if self.is_owned || (wanted && self.is_intact()) {
            return Vec::new();
        }
        let change = |kind: u16, flags: u16, chain: &str| {
            let mut change = message(kind, NLM_F_REQUEST | NLM_F_ACK | flags, self.base.protocol);
            change.text(NFTA_RULE_TABLE, &self.base.table).text(NFTA_RULE_CHAIN, chain);
            change
        };
        let removals = self.ours.iter().map(|old| {
            let mut remove = change(NFT_MSG_DELRULE, 0, &old.place.chain);
            remove.put(NFTA_RULE_HANDLE, &old.handle);
            remove
        });
        let insert = self.place().filter(|_| wanted).map(|Place { chain, index }| {
            let next = self.handles.get(&chain).and_then(|handles| handles.get(index));
            let last = if next.is_none() { NLM_F_APPEND } else { 0 };
            let mut insert = change(NFT_MSG_NEWRULE, NLM_F_CREATE | last, &chain);
            if let Some(next) = next {
                insert.put(NFTA_RULE_POSITION, next);
            }
            insert.put(NFTA_RULE_EXPRESSIONS, &forward_accept::expressions(self.is_iptables()));
            insert.put(NFTA_RULE_USERDATA, &forward_accept::comment());
            insert
        });
        removals.chain(insert).collect()
    }
}
