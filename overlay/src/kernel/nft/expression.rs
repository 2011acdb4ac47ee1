//! Single expressions of rules that belong to no skeleton. A rule is their concatenation, and all
//! of them use the first register.

use crate::kernel::codec::{attribute, attributes, encode, get_text};
use crate::kernel::uapi::*;

/// Name and attributes of an expression.
pub(crate) type Expression<'a> = (String, &'a [u8]);

pub(crate) fn list(expressions: &[u8]) -> Vec<Expression<'_>> {
    let all = attributes(expressions, 0).map(|(_, each)| {
        let name = attribute(each, 0, NFTA_EXPR_NAME).map(get_text).unwrap_or_default();
        (name, attribute(each, 0, NFTA_EXPR_DATA).unwrap_or(&[]))
    });
    all.collect()
}

pub(crate) fn nested<'a>(data: &'a [u8], path: &[u16]) -> Option<&'a [u8]> {
    path.iter().try_fold(data, |inner, kind| attribute(inner, 0, *kind))
}

pub(crate) fn number(value: u32) -> Vec<u8> {
    value.to_be_bytes().to_vec()
}

pub(crate) fn named(name: &str, data: &[(u16, Vec<u8>)]) -> Vec<u8> {
    let name = [name.as_bytes(), &[0]].concat();
    encode(&[(NFTA_LIST_ELEM, encode(&[(NFTA_EXPR_NAME, name), (NFTA_EXPR_DATA, encode(data))]))])
}

fn value(bytes: &[u8]) -> Vec<u8> {
    encode(&[(NFTA_DATA_VALUE, bytes.to_vec())])
}

pub(crate) fn meta(key: u32) -> Vec<u8> {
    named("meta", &[(NFTA_META_DREG, number(NFT_REG_1)), (NFTA_META_KEY, number(key))])
}

/// Loads bytes of the IP header.
pub(crate) fn header(offset: u32, length: usize) -> Vec<u8> {
    let data = [
        (NFTA_PAYLOAD_DREG, number(NFT_REG_1)),
        (NFTA_PAYLOAD_BASE, number(NFT_PAYLOAD_NETWORK_HEADER)),
        (NFTA_PAYLOAD_OFFSET, number(offset)),
        (NFTA_PAYLOAD_LEN, number(u32::try_from(length).unwrap_or(0))),
    ];
    named("payload", &data)
}

pub(crate) fn masked(mask: [u8; 4]) -> Vec<u8> {
    let data = [
        (NFTA_BITWISE_SREG, number(NFT_REG_1)),
        (NFTA_BITWISE_DREG, number(NFT_REG_1)),
        (NFTA_BITWISE_LEN, number(4)),
        (NFTA_BITWISE_MASK, value(&mask)),
        (NFTA_BITWISE_XOR, value(&[0; 4])),
    ];
    named("bitwise", &data)
}

pub(crate) fn equals(bytes: &[u8]) -> Vec<u8> {
    let data = [
        (NFTA_CMP_SREG, number(NFT_REG_1)),
        (NFTA_CMP_OP, number(NFT_CMP_EQ)),
        (NFTA_CMP_DATA, value(bytes)),
    ];
    named("cmp", &data)
}

pub(crate) fn counter() -> Vec<u8> {
    named("counter", &[])
}

pub(crate) fn verdict(code: u32) -> Vec<u8> {
    let verdict = encode(&[(NFTA_DATA_VERDICT, encode(&[(NFTA_VERDICT_CODE, number(code))]))]);
    let data = [(NFTA_IMMEDIATE_DREG, number(NFT_REG_VERDICT)), (NFTA_IMMEDIATE_DATA, verdict)];
    named("immediate", &data)
}
