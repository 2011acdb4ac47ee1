//! A temporary table that counts test packets at several priorities of the forward hook.

use std::net::IpAddr;

use crate::kernel::KernelError;
use crate::kernel::codec::{Message, attribute, encode, get_text, octets};
use crate::kernel::nft::expression::{self, list, number};
use crate::kernel::nft::{message, transaction};
use crate::kernel::socket::Socket;
use crate::kernel::uapi::*;

pub(super) const TABLE: &str = "weft-doctor";

/// The table, which is removed with this value.
pub(crate) struct Checkpoints {
    socket: Socket,
    flows: usize,
}

impl Checkpoints {
    /// Counts the packets of each flow, given by source and destination, at each priority. The last
    /// checkpoint drops them.
    pub(crate) fn install(
        priorities: &[i32],
        flows: &[(IpAddr, IpAddr)],
    ) -> Result<Self, KernelError> {
        let mut socket = Socket::open(libc::NETLINK_NETFILTER)?;
        let create = |flags: u32| {
            let mut table = change(NFT_MSG_NEWTABLE, NLM_F_CREATE);
            table.put(NFTA_TABLE_FLAGS, &flags.to_be_bytes());
            let mut changes = vec![table];
            for (index, priority) in priorities.iter().enumerate() {
                let (name, is_last) = (format!("c{index}"), index + 1 == priorities.len());
                changes.push(chain(&name, *priority));
                changes.extend(flows.iter().map(|flow| rule(&name, *flow, is_last)));
            }
            changes
        };
        // The kernel removes a table with an owner if the process dies. Linux 5.10 has no owners.
        if transaction::send(&mut socket, create(NFT_TABLE_F_OWNER)).is_err() {
            remove(&mut socket);
            transaction::send(&mut socket, create(0))?;
        }
        Ok(Self { socket, flows: flows.len() })
    }

    /// Returns, for each flow, the number of checkpoints that it has reached.
    pub(crate) fn reached(&mut self) -> Result<Vec<usize>, KernelError> {
        let mut question = message(NFT_MSG_GETRULE, NLM_F_REQUEST | NLM_F_DUMP, NFPROTO_INET);
        question.text(NFTA_RULE_TABLE, TABLE);
        let counted = self.socket.dump("nftables rules", &question, |message, rows| {
            let get = |kind| attribute(message.body, NFGENMSG_LEN, kind);
            if get(NFTA_RULE_TABLE).map(get_text).as_deref() == Some(TABLE) {
                let all = list(get(NFTA_RULE_EXPRESSIONS).unwrap_or_default());
                let counter = all.into_iter().find(|(name, _)| name == "counter");
                let packets = counter.and_then(|(_, it)| attribute(it, 0, NFTA_COUNTER_PACKETS));
                rows.push(packets.is_some_and(|bytes| bytes.iter().any(|byte| *byte != 0)));
            }
        })?;
        let of_flow =
            |flow| counted.iter().skip(flow).step_by(self.flows).filter(|it| **it).count();
        Ok((0..self.flows).map(of_flow).collect())
    }
}

impl Drop for Checkpoints {
    fn drop(&mut self) {
        remove(&mut self.socket);
    }
}

fn remove(socket: &mut Socket) {
    // The table may not exist.
    let _ = transaction::send(socket, vec![change(NFT_MSG_DELTABLE, 0)]);
}

/// Begins a change; the table's name is the first attribute of tables, chains and rules.
fn change(kind: u16, flags: u16) -> Message {
    let mut change = message(kind, NLM_F_REQUEST | NLM_F_ACK | flags, NFPROTO_INET);
    change.text(NFTA_TABLE_NAME, TABLE);
    change
}

fn chain(name: &str, priority: i32) -> Message {
    let hook = [
        (NFTA_HOOK_HOOKNUM, number(NF_INET_FORWARD)),
        (NFTA_HOOK_PRIORITY, number(priority.cast_unsigned())),
    ];
    let mut chain = change(NFT_MSG_NEWCHAIN, NLM_F_CREATE);
    chain.text(NFTA_CHAIN_NAME, name).text(NFTA_CHAIN_TYPE, "filter");
    chain.put(NFTA_CHAIN_HOOK, &encode(&hook));
    chain
}

fn rule(chain: &str, (from, to): (IpAddr, IpAddr), drops: bool) -> Message {
    // The offsets of the two addresses in the header.
    let (family, offsets) =
        if from.is_ipv4() { (NFPROTO_IPV4, [12, 16]) } else { (NFPROTO_IPV6, [8, 24]) };
    let mut all = vec![expression::meta(NFT_META_NFPROTO), expression::equals(&[family])];
    for (offset, address) in offsets.into_iter().zip([octets(from), octets(to)]) {
        all.extend([expression::header(offset, address.len()), expression::equals(&address)]);
    }
    all.push(expression::counter());
    all.extend(drops.then(|| expression::verdict(NF_DROP)));
    let mut rule = change(NFT_MSG_NEWRULE, NLM_F_CREATE | NLM_F_APPEND);
    rule.text(NFTA_RULE_CHAIN, chain).put(NFTA_RULE_EXPRESSIONS, &all.concat());
    rule
}
