//! The nftables table of one fault in one namespace. Each change rewrites all rules and elements in
//! one transaction, and keeps the hooks and the counter.

use std::sync::OnceLock;
use std::time::{Duration, Instant};

use weft_model::fault::Effect;

use super::rules::{ALIVE, Chain, Contents, DROPPED, Flow};
use crate::kernel::codec::{Message, attribute, get_text};
use crate::kernel::nft::{listing, message, ruleset, transaction};
use crate::kernel::socket::Socket;
use crate::kernel::uapi::*;
use crate::kernel::{KernelError, queue};

const PREFIX: &str = "weft-fault-";
/// The flag that lets packets pass a queue that nobody reads.
const BYPASS: u16 = 1;
/// The number by which `nft` knows the type `nf_proto`.
const TYPE_FAMILY: u32 = 2;
const NFTA_SET_ELEM_TIMEOUT: u16 = 4;
/// Most elements of one message, whose list has a length of 16 bits.
const PER_MESSAGE: usize = 1_000;

/// Index of the expression for queues that this kernel has accepted.
static QUEUE_FORM: OnceLock<usize> = OnceLock::new();

#[derive(Debug)]
pub(super) struct Table {
    socket: Socket,
    number: u64,
    name: String,
    effect: Effect,
    queue: Option<u16>,
    /// Number of the rules that were written last.
    rules: usize,
}

impl Table {
    /// Opens a socket in the calling thread's namespace, and changes nothing.
    pub(super) fn open(
        number: u64,
        effect: Effect,
        queue: Option<u16>,
    ) -> Result<Self, KernelError> {
        let socket = Socket::open(libc::NETLINK_NETFILTER)?;
        Ok(Self { socket, number, name: format!("{PREFIX}{number}"), effect, queue, rules: 0 })
    }

    pub(super) fn write(
        &mut self,
        flows: &[Flow],
        end: Option<Instant>,
    ) -> Result<(), KernelError> {
        let Some(number) = self.queue else { return self.send(flows, None, end) };
        let forms = queue::expressions_for(number, BYPASS);
        if let Some(form) = QUEUE_FORM.get() {
            return self.send(flows, Some(&forms[*form]), end);
        }
        for (index, form) in forms.iter().enumerate() {
            match self.send(flows, Some(form), end) {
                Err(KernelError::Refused { errno: libc::ENOENT, .. }) => {}
                sent => return sent.map(|()| _ = QUEUE_FORM.set(index)),
            }
        }
        Err(KernelError::Missing { what: "nftables packet queues", option: "CONFIG_NFT_QUEUE" })
    }

    fn send(
        &mut self,
        flows: &[Flow],
        queue: Option<&str>,
        end: Option<Instant>,
    ) -> Result<(), KernelError> {
        let Contents { chains, sets } = Contents::new(self.number, flows, &self.effect, queue);
        // Without a chain, all rules of the table are deleted.
        let mut changes = vec![self.create(NFT_MSG_NEWTABLE), self.message(NFT_MSG_DELRULE, 0)];
        changes.push(ruleset::new_counter(NFPROTO_INET, &self.name, DROPPED));
        // A timeout of zero would mean none.
        let left = end.map(|end| end.duration_since(Instant::now()));
        let families = [libc::NFPROTO_IPV4, libc::NFPROTO_IPV6].map(|family| vec![family as u8]);
        let alive =
            if left.is_some_and(|left| left.as_millis() < 10) { &[] } else { &families[..] };
        changes.extend(self.set(ALIVE, (TYPE_FAMILY, 1), alive, left));
        for (name, (kind, length, keys)) in &sets {
            changes.extend(self.set(name, (*kind, *length), keys, None));
        }
        changes.extend(chains.iter().map(|(name, chain)| self.chain(name, chain)));
        for (name, chain) in &chains {
            for rule in &chain.rules {
                changes.push(self.rule(name, rule)?);
            }
        }
        self.rules = chains.values().map(|chain| chain.rules.len()).sum();
        transaction::send(&mut self.socket, changes)
    }

    /// Returns the messages that create a set if it is missing, and replace its elements.
    fn set(
        &self,
        name: &str,
        (kind, length): (u32, u32),
        keys: &[Vec<u8>],
        timeout: Option<Duration>,
    ) -> Vec<Message> {
        let flags = if name == ALIVE { libc::NFT_SET_TIMEOUT } else { 0 };
        let mut set = self.create(NFT_MSG_NEWSET);
        set.text(NFTA_SET_NAME, name)
            .put(NFTA_SET_FLAGS, &flags.to_be_bytes())
            .put(NFTA_SET_KEY_TYPE, &kind.to_be_bytes())
            .put(NFTA_SET_KEY_LEN, &length.to_be_bytes())
            .put(NFTA_SET_ID, &1u32.to_be_bytes());
        let mut flush = self.message(NFT_MSG_DELSETELEM, 0);
        flush.text(NFTA_SET_ELEM_LIST_SET, name);
        let element = |item: &mut Message, key: &[u8]| {
            item.nest(NFTA_SET_ELEM_KEY, |data| _ = data.put(NFTA_DATA_VALUE, key));
            if let Some(timeout) = timeout {
                item.put(NFTA_SET_ELEM_TIMEOUT, &(timeout.as_millis() as u64).to_be_bytes());
            }
        };
        let additions = keys.chunks(PER_MESSAGE).map(|chunk| {
            let mut add = self.create(NFT_MSG_NEWSETELEM);
            add.text(NFTA_SET_ELEM_LIST_SET, name).nest(NFTA_SET_ELEM_LIST_ELEMENTS, |list| {
                for key in chunk {
                    list.nest(NFTA_LIST_ELEM, |item| element(item, key));
                }
            });
            add
        });
        [set, flush].into_iter().chain(additions).collect()
    }

    fn chain(&self, name: &str, chain: &Chain) -> Message {
        let mut new = self.create(NFT_MSG_NEWCHAIN);
        new.text(NFTA_CHAIN_NAME, name);
        if let Some((hook, priority)) = chain.base {
            new.text(NFTA_CHAIN_TYPE, "filter").nest(NFTA_CHAIN_HOOK, |at| {
                at.put(NFTA_HOOK_HOOKNUM, &(hook as u32).to_be_bytes());
                at.put(NFTA_HOOK_PRIORITY, &priority.to_be_bytes());
            });
        }
        new
    }

    fn rule(&self, chain: &str, lines: &[String]) -> Result<Message, KernelError> {
        let parts: Option<Vec<_>> = lines.iter().map(|line| listing::expression(line)).collect();
        let parts =
            parts.ok_or_else(|| KernelError::Nft { message: format!("cannot parse {lines:?}") })?;
        let mut new = self.message(NFT_MSG_NEWRULE, NLM_F_CREATE | NLM_F_APPEND);
        new.text(NFTA_RULE_CHAIN, chain).put(NFTA_RULE_EXPRESSIONS, &parts.concat());
        Ok(new)
    }

    /// Returns whether the table has as many rules as were written.
    pub(super) fn is_intact(&mut self) -> bool {
        let mut question = message(NFT_MSG_GETRULE, NLM_F_REQUEST | NLM_F_DUMP, NFPROTO_INET);
        question.text(NFTA_RULE_TABLE, &self.name);
        let rules = self.socket.dump("nftables rules", &question, |_, rows| rows.push(()));
        rules.is_ok_and(|rules| rules.len() == self.rules)
    }

    /// Returns the number of dropped packets. Fails if somebody has removed the table.
    pub(super) fn dropped(&mut self) -> Result<u64, KernelError> {
        let counters = ruleset::counters_of(&mut self.socket, NFPROTO_INET, &self.name)?;
        let missing = || KernelError::errno(format!("table {}", self.name), libc::ENOENT);
        counters.get(DROPPED).copied().ok_or_else(missing)
    }

    pub(super) fn delete(&mut self) -> Result<(), KernelError> {
        let delete = self.message(NFT_MSG_DELTABLE, 0);
        match transaction::send(&mut self.socket, vec![delete]) {
            Err(KernelError::Refused { errno: libc::ENOENT, .. }) => Ok(()),
            deleted => deleted,
        }
    }

    fn create(&self, kind: u16) -> Message {
        self.message(kind, NLM_F_CREATE)
    }

    /// The first attribute of every kind of message is the name of the table.
    fn message(&self, kind: u16, flags: u16) -> Message {
        let mut new = message(kind, NLM_F_REQUEST | NLM_F_ACK | flags, NFPROTO_INET);
        new.text(NFTA_TABLE_NAME, &self.name);
        new
    }
}

/// Removes the tables of all faults but the `kept` ones from the calling thread's namespace.
pub(super) fn sweep(kept: &[u64]) -> Result<(), KernelError> {
    let question = message(NFT_MSG_GETTABLE, NLM_F_REQUEST | NLM_F_DUMP, NFPROTO_INET);
    let mut socket = Socket::open(libc::NETLINK_NETFILTER)?;
    let numbers: Vec<u64> = socket.dump("nftables tables", &question, |message, rows| {
        let name = attribute(message.body, NFGENMSG_LEN, NFTA_TABLE_NAME).map(get_text);
        rows.extend(name.and_then(|name| name.strip_prefix(PREFIX)?.parse::<u64>().ok()));
    })?;
    let mut stale = numbers.into_iter().filter(|number| !kept.contains(number));
    stale.try_for_each(|number| Table::open(number, Effect::default(), None)?.delete())
}
