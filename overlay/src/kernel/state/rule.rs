//! Policy routing rules with our protocol number.

use std::fmt;

use rtnetlink::packet_route::{
    AddressFamily,
    RouteNetlinkMessage::{DelRule, GetRule, NewRule},
    rule::{self, RuleAttribute, RuleMessage},
};

use super::{Family, Key, Netns, Object, ObjectKind, Objects, Observer, Verb};
use crate::kernel::KernelError;
use crate::kernel::codec::{Message, attribute, get_text, get_u32};
use crate::kernel::socket::Socket;
use crate::kernel::uapi::*;
use crate::names::{ENTRY_PRIORITY, PROTOCOL};

/// Length of `struct fib_rule_hdr`.
const FIXED: usize = 12;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rule {
    pub family: Family,
    /// Rules with a lower priority come first.
    pub priority: u32,
    pub on: RuleMatch,
    pub action: RuleAction,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RuleMatch {
    /// Packets that arrive on this device.
    Iif(String),
    /// Packets with this mark under this mask.
    Mark((u32, u32)),
    /// Packets with this mark and no other bits.
    ExactMark(u32),
    All,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RuleAction {
    /// Looks up this routing table.
    Lookup(u32),
    /// Rejects packets with ICMP "administratively prohibited".
    Prohibit,
    /// Continues at the rule with this priority.
    Goto(u32),
    /// No action: the target of a [`Goto`](Self::Goto).
    Nop,
}

impl ObjectKind<'_> for &Rule {
    const NAME: &'static str = "rule";

    fn key(self) -> Key {
        Key::Rule(self.clone())
    }

    fn print(self, verb: &Verb, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let six = if self.family == Family::V6 { " -6" } else { "" };
        write!(f, "ip{six} rule {verb}")?;
        match &self.on {
            RuleMatch::Iif(iif) => write!(f, " iif {iif}")?,
            RuleMatch::ExactMark(mark) => write!(f, " fwmark {mark:#x}")?,
            RuleMatch::Mark((mark, mask)) => write!(f, " fwmark {mark:#x}/{mask:#x}")?,
            RuleMatch::All => {}
        }
        write!(f, " priority {}", self.priority)?;
        match self.action {
            RuleAction::Lookup(table) => write!(f, " lookup {table}")?,
            RuleAction::Prohibit => write!(f, " prohibit")?,
            RuleAction::Goto(priority) => write!(f, " goto {priority}")?,
            RuleAction::Nop => write!(f, " nop")?,
        }
        write!(f, " protocol {PROTOCOL}")
    }

    fn request(self, verb: &Verb, _: u32) -> Option<Message> {
        Some(verb.request(message(self), [NewRule, DelRule], NLM_F_EXCL))
    }

    fn observe(observer: &mut Observer<'_>) -> Result<(), KernelError> {
        let in_host = match observer.netns {
            Netns::Tunnel => return Ok(()),
            netns => *netns == Netns::Host,
        };
        observer.dump("rules", &GetRule(RuleMessage::default()), RTM_NEWRULE, |body, _| {
            parse(body).filter(|rule| in_host || rule.priority == ENTRY_PRIORITY).map(Object::Rule)
        })
    }

    fn refusal(self, duplicate: Option<&Object>, _: &Objects) -> Option<i32> {
        duplicate.map(|_| libc::EEXIST)
    }
}

/// Returns the priority of the first IPv4 rule of another program.
pub(crate) fn first_foreign(socket: &mut Socket) -> Result<Option<u32>, KernelError> {
    let mut question = RuleMessage::default();
    question.header.family = AddressFamily::Inet;
    let priorities =
        socket.dump("rules", &Message::dump(&GetRule(question)), |message, rows| {
            let get = |kind| attribute(message.body, FIXED, kind);
            // The rule of the table `local` has the priority 0, for which there is no attribute.
            if message.kind == RTM_NEWRULE && get(FRA_PROTOCOL) != Some(&[PROTOCOL]) {
                rows.extend(get(FRA_PRIORITY).and_then(|value| get_u32(value, 0)));
            }
        })?;
    Ok(priorities.into_iter().min())
}

fn parse(body: &[u8]) -> Option<Rule> {
    let get = |kind| attribute(body, FIXED, kind);
    if get(FRA_PROTOCOL) != Some(&[PROTOCOL]) {
        return None;
    }
    let family = match i32::from(*body.first()?) {
        libc::AF_INET => Family::V4,
        libc::AF_INET6 => Family::V6,
        _ => return None,
    };
    let number = |kind| get(kind).and_then(|value| get_u32(value, 0));
    let action = match *body.get(7)? {
        FR_ACT_TO_TBL => RuleAction::Lookup(number(FRA_TABLE)?),
        FR_ACT_PROHIBIT => RuleAction::Prohibit,
        FR_ACT_GOTO => RuleAction::Goto(number(FRA_GOTO)?),
        FR_ACT_NOP => RuleAction::Nop,
        _ => return None,
    };
    let on = match (get(FRA_IIFNAME), number(FRA_FWMARK)) {
        (Some(iif), _) => RuleMatch::Iif(get_text(iif)),
        (None, Some(mark)) if number(FRA_FWMASK) == Some(u32::MAX) => RuleMatch::ExactMark(mark),
        (None, Some(mark)) => RuleMatch::Mark((mark, number(FRA_FWMASK)?)),
        (None, None) => RuleMatch::All,
    };
    Some(Rule { family, priority: number(FRA_PRIORITY)?, on, action })
}

fn message(rule: &Rule) -> RuleMessage {
    let mut message = RuleMessage::default();
    message.header.family = match rule.family {
        Family::V4 => AddressFamily::Inet,
        Family::V6 => AddressFamily::Inet6,
    };
    let (action, target) = match rule.action {
        RuleAction::Lookup(table) => (rule::RuleAction::ToTable, Some(RuleAttribute::Table(table))),
        RuleAction::Prohibit => (rule::RuleAction::Prohibit, None),
        RuleAction::Goto(priority) => (rule::RuleAction::Goto, Some(RuleAttribute::Goto(priority))),
        RuleAction::Nop => (rule::RuleAction::Nop, None),
    };
    message.header.action = action;
    message.attributes = match &rule.on {
        RuleMatch::Iif(iif) => vec![RuleAttribute::IifName(iif.clone())],
        RuleMatch::Mark((mark, mask)) => {
            vec![RuleAttribute::FwMark(*mark), RuleAttribute::FwMask(*mask)]
        }
        RuleMatch::ExactMark(mark) => vec![RuleAttribute::FwMark(*mark)],
        RuleMatch::All => Vec::new(),
    };
    message.attributes.push(RuleAttribute::Priority(rule.priority));
    message.attributes.push(RuleAttribute::Protocol(PROTOCOL.into()));
    message.attributes.extend(target);
    message
}
