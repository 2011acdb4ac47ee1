//! The rule that accepts marked packets in a chain of another firewall, and the effects of that
//! firewall's own rules.
//!
//! In a chain of iptables the rule is written as `iptables -m mark` writes it: iptables up to 1.8.7
//! prints a rule with an nftables expression for the mark as if it had no condition. Saved and
//! restored rulesets may have such expressions nevertheless: later versions write them, and so does
//! `nft`.

use super::ending::Effect;
use crate::kernel::codec::{attribute, get_text, get_u32};
use crate::kernel::nft::NAME;
use crate::kernel::nft::expression::{self, Expression, list, nested, number};
use crate::kernel::uapi::*;
use crate::names::PASSED_MARK;

/// Length of `struct xt_mark_mtinfo1`, aligned: mark, mask, and whether the match is inverted.
const MARK_INFO: usize = 16;
/// The type of a comment in a rule's user data (`libnftnl`).
const UDATA_COMMENT: u8 = 0;

/// Returns the expressions of our rule, for a chain of iptables or any other.
pub(super) fn expressions(iptables: bool) -> Vec<u8> {
    let mark = PASSED_MARK.to_ne_bytes();
    let condition = if iptables {
        let mut info = [mark, mark].concat();
        info.resize(MARK_INFO, 0);
        let name = (NFTA_MATCH_NAME, b"mark\0".to_vec());
        expression::named("match", &[name, (NFTA_MATCH_REV, number(1)), (NFTA_MATCH_INFO, info)])
    } else {
        let load = expression::meta(NFT_META_MARK);
        [load, expression::masked(mark), expression::equals(&mark)].concat()
    };
    [condition, expression::counter(), expression::verdict(NF_ACCEPT)].concat()
}

/// Returns our name, as the comment of a rule.
pub(super) fn comment() -> Vec<u8> {
    let text = [NAME.as_bytes(), &[0]].concat();
    let length = u8::try_from(text.len()).unwrap_or(u8::MAX);
    [&[UDATA_COMMENT, length][..], &text].concat()
}

/// Returns whether a rule accepts a mark and has our name as its comment. The mark may be that of
/// another release.
pub(super) fn is_ours(expressions: &[u8], userdata: Option<&[u8]>) -> bool {
    // iptables-restore turns the comment into a match.
    let named =
        |each: &Expression<'_>| xt(each, "match", "comment").is_some_and(|it| get_text(it) == NAME);
    (userdata == Some(&comment()[..]) || list(expressions).iter().any(named))
        && accepted_mark(&essence(expressions)).is_some()
}

/// Returns whether our rule is written exactly as we write it. A restored one may not be, and
/// iptables could then save it without its condition, or `nft` without its comment.
pub(super) fn is_as_written(expressions: &[u8], userdata: Option<&[u8]>, iptables: bool) -> bool {
    let all = essence(expressions);
    all.iter().any(|each| xt(each, "match", "mark").is_some()) == iptables
        && accepted_mark(&all) == Some(PASSED_MARK)
        && userdata == Some(&comment()[..])
}

/// Returns what a rule of another firewall does with any packet.
pub(super) fn effect(expressions: &[u8]) -> Effect {
    let all = essence(expressions);
    if accepted_mark(&all).is_some_and(|bits| bits & PASSED_MARK == bits) {
        return Effect::AcceptMarked;
    }
    let is_log = |each: &Expression<'_>| {
        each.0 == "log" || ["LOG", "NFLOG"].iter().any(|name| xt(each, "target", name).is_some())
    };
    let Some((last, before)) = all.split_last().filter(|(last, _)| !is_log(last)) else {
        return Effect::Prelude;
    };
    let conditions: Vec<_> = before.iter().filter(|each| !is_log(each)).collect();
    let tests = |key: u32| match conditions[..] {
        [(meta, load), (cmp, _)] => [meta, cmp] == ["meta", "cmp"] && loads(load, key),
        _ => false,
    };
    match action(last) {
        action if conditions.is_empty() => action,
        // nft adds this condition to a `reject` with a message of one family.
        Effect::Refuse if last.0 == "reject" && tests(NFT_META_NFPROTO) => Effect::Refuse,
        Effect::Refuse if tests(NFT_META_L4PROTO) => Effect::Prelude,
        _ => Effect::Other,
    }
}

/// Returns the expressions of a rule without counters and comments.
fn essence(expressions: &[u8]) -> Vec<Expression<'_>> {
    let mut all = list(expressions);
    all.retain(|each| each.0 != "counter" && xt(each, "match", "comment").is_none());
    all
}

fn action(last: &Expression<'_>) -> Effect {
    if last.0 == "reject" || xt(last, "target", "REJECT").is_some() {
        return Effect::Refuse;
    }
    let verdict = nested(last.1, &[NFTA_IMMEDIATE_DATA, NFTA_DATA_VERDICT]);
    let Some(verdict) = verdict.filter(|_| last.0 == "immediate") else { return Effect::Other };
    let chain = || attribute(verdict, 0, NFTA_VERDICT_CHAIN).map(get_text).unwrap_or_default();
    let code = attribute(verdict, 0, NFTA_VERDICT_CODE).and_then(|code| get_u32(code, 0));
    match code.map(u32::from_be) {
        Some(NF_DROP) => Effect::Refuse,
        Some(NF_ACCEPT) => Effect::Accept,
        Some(NFT_RETURN) => Effect::Return,
        Some(NFT_JUMP) => Effect::Jump(chain()),
        Some(NFT_GOTO) => Effect::Goto(chain()),
        _ => Effect::Other,
    }
}

/// Returns the bits of the mark, if a rule accepts all packets that have them and no others.
fn accepted_mark(all: &[Expression<'_>]) -> Option<u32> {
    let (_, conditions) = all.split_last().filter(|(last, _)| action(last) == Effect::Accept)?;
    let (mark, mask) = match conditions {
        [only] => {
            let info = xt(only, "match", "mark").filter(|info| info.get(8) == Some(&0))?;
            (get_u32(info, 0)?, get_u32(info, 4)?)
        }
        [(meta, load), (bitwise, mask), (cmp, compare)]
            if [meta, bitwise, cmp] == ["meta", "bitwise", "cmp"]
                && loads(load, NFT_META_MARK)
                && nested(mask, &[NFTA_BITWISE_XOR, NFTA_DATA_VALUE]) == Some(&[0; 4])
                && attribute(compare, 0, NFTA_CMP_OP) == Some(&NFT_CMP_EQ.to_be_bytes()) =>
        {
            let mark = nested(compare, &[NFTA_CMP_DATA, NFTA_DATA_VALUE])?;
            let mask = nested(mask, &[NFTA_BITWISE_MASK, NFTA_DATA_VALUE])?;
            (get_u32(mark, 0)?, get_u32(mask, 0)?)
        }
        _ => return None,
    };
    (mark == mask).then_some(mark)
}

fn loads(meta: &[u8], key: u32) -> bool {
    attribute(meta, 0, NFTA_META_KEY) == Some(&key.to_be_bytes())
}

/// Returns the parameters of an expression, if it is this `match` or `target` of xtables. Both
/// number their attributes alike.
fn xt<'a>(expression: &Expression<'a>, kind: &str, wanted: &str) -> Option<&'a [u8]> {
    let data: &'a [u8] = expression.1;
    let name = attribute(data, 0, NFTA_MATCH_NAME).map(get_text)?;
    (expression.0 == kind && name == wanted).then(|| attribute(data, 0, NFTA_MATCH_INFO))?
}
