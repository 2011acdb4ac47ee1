//! Text format of nftables rules: sets, counters, chains, and rules with one expression a line,
//! whose attributes have the names of linux/netfilter/nf_tables.h.
//!
//! Values that begin with `0x` are bytes, those with a quotation mark are strings, and all others
//! are signed 32-bit numbers in network order.

use super::NAME;
use super::ruleset::{Attributes, Ruleset};
use crate::kernel::codec::encode;
use crate::kernel::uapi::*;

/// Attributes of each kind of message, expression and nested attribute, in the order of their
/// numbers, which start at 1.
const ATTRIBUTES: &[(&str, &str)] = &[
    (
        "set",
        "table name flags key_type key_len data_type data_len policy desc id timeout gc userdata",
    ),
    ("chain", "table handle name hook policy use type"),
    ("hook", "number priority"),
    ("desc", "size concat"),
    ("concat", "field"),
    ("field", "len"),
    ("expr", "name attributes"),
    ("bitwise", "sreg dreg len mask xor op"),
    ("byteorder", "sreg dreg op len size"),
    ("cmp", "sreg op data"),
    ("counter", "bytes packets"),
    ("ct", "dreg key direction sreg"),
    ("dynset", "in in_id op sreg_key sreg_data timeout expr pad flags"),
    ("exthdr", "dreg type offset len flags op sreg"),
    ("fib", "dreg result flags"),
    ("hash", "sreg dreg len modulus seed offset type"),
    ("immediate", "dreg data"),
    ("lookup", "in sreg dreg in_id flags"),
    ("masq", "flags min max"),
    ("match", "name rev info"),
    ("meta", "dreg key sreg"),
    ("nat", "type family address address_max port port_max flags"),
    ("notrack", ""),
    ("numgen", "dreg modulus type offset"),
    ("objref", "type name"),
    ("payload", "dreg base offset len sreg csum_type csum_offset csum_flags"),
    ("queue", "num total flags"),
    ("reject", "type icmp_code"),
    ("rt", "dreg key"),
    ("target", "name rev info"),
    ("data", "value verdict"),
    ("mask", "value"),
    ("xor", "value"),
    ("verdict", "code to"),
];

fn names(of: &str) -> Option<impl Iterator<Item = &'static str>> {
    let (_, names) = ATTRIBUTES.iter().find(|(kind, _)| *kind == of)?;
    Some(names.split(' ').filter(|name| !name.is_empty()))
}

/// Parses the output of [`write`]; `None` if a name is unknown or a value malformed.
pub(crate) fn read(text: &str) -> Option<Ruleset> {
    let mut ruleset = Ruleset { flags: vec![0; 4], ..Ruleset::default() };
    // The chain of each rule, with the expressions collected so far.
    let mut rules: Vec<(String, Vec<u8>)> = Vec::new();
    for line in text.lines().filter(|line| !line.starts_with('#')) {
        let mut words = line.split_whitespace();
        let kind = words.next()?;
        match kind {
            "set" | "chain" => {
                let (name, attributes) = part(kind, &mut words)?;
                let parts = if kind == "set" { &mut ruleset.sets } else { &mut ruleset.chains };
                parts.insert(name, attributes);
            }
            "counter" => drop(ruleset.counters.insert(words.next()?.to_owned())),
            "rule" => rules.push((words.next()?.to_owned(), Vec::new())),
            _ => rules.last_mut()?.1.extend(expression(line)?),
        }
    }
    for (chain, expressions) in rules {
        let mut rule = vec![(NFTA_RULE_TABLE, string(NAME)), (NFTA_RULE_CHAIN, string(&chain))];
        rule.push((NFTA_RULE_EXPRESSIONS, expressions));
        ruleset.rules.entry(chain).or_default().push(rule);
    }
    Some(ruleset)
}

/// Parses the line of one expression. A rule is the concatenation of such results.
pub(crate) fn expression(line: &str) -> Option<Vec<u8>> {
    let mut words = line.split_whitespace();
    let name = words.next()?;
    let data = encode(&values(name, &mut words)?);
    let expression = [(NFTA_EXPR_NAME, string(name)), (NFTA_EXPR_DATA, data)];
    Some(encode(&[(NFTA_LIST_ELEM, encode(&expression))]))
}

/// Parses a set or a chain: its name, then its other attributes.
fn part<'a>(kind: &str, words: &mut impl Iterator<Item = &'a str>) -> Option<(String, Attributes)> {
    let name = words.next()?;
    let (table, own) = match kind {
        "set" => (NFTA_SET_TABLE, NFTA_SET_NAME),
        _ => (NFTA_CHAIN_TABLE, NFTA_CHAIN_NAME),
    };
    let mut attributes = vec![(table, string(NAME)), (own, string(name))];
    attributes.extend(values(kind, words)?);
    Some((name.to_owned(), attributes))
}

/// Parses the attributes up to the end of the line or the closing brace.
fn values<'a>(of: &str, words: &mut impl Iterator<Item = &'a str>) -> Option<Attributes> {
    let number = |name: &str| {
        let (_, number) = names(of)?.zip(1u16..).find(|(known, _)| *known == name)?;
        Some(number)
    };
    let mut attributes = Attributes::new();
    while let Some(word) = words.next().filter(|word| *word != "}") {
        let (name, bytes) = match word.strip_suffix('{') {
            Some(name) => (name, encode(&values(name, words)?)),
            None => {
                let (name, value) = word.split_once('=')?;
                (name, scalar(value)?)
            }
        };
        attributes.push((number(name)?, bytes));
    }
    Some(attributes)
}

fn scalar(text: &str) -> Option<Vec<u8>> {
    if let Some(digits) = text.strip_prefix("0x") {
        let pairs = (0..digits.len()).step_by(2).map(|at| digits.get(at..at + 2));
        return pairs.map(|pair| u8::from_str_radix(pair?, 16).ok()).collect();
    }
    match text.strip_prefix('"') {
        Some(rest) => Some(string(rest.strip_suffix('"')?)),
        None => Some(text.parse::<i32>().ok()?.to_be_bytes().to_vec()),
    }
}

fn string(text: &str) -> Vec<u8> {
    [text.as_bytes(), &[0]].concat()
}

/// Formats the rules that a kernel lists, such that any kernel accepts the result of [`read`].
#[cfg(test)]
pub(crate) fn write(ruleset: &Ruleset) -> String {
    use crate::kernel::codec::{attribute, attributes, get_text};
    let own = |attributes: &Attributes, skipped: &[u16]| -> Attributes {
        attributes.iter().filter(|(kind, _)| !skipped.contains(kind)).cloned().collect()
    };
    let mut text = String::new();
    for (name, set) in &ruleset.sets {
        let set = own(set, &[NFTA_SET_TABLE, NFTA_SET_NAME]);
        text += &format!("set {name}{}\n", spelled("set", &encode(&set)));
    }
    ruleset.counters.iter().for_each(|name| text += &format!("counter {name}\n"));
    for (name, chain) in &ruleset.chains {
        let chain = own(chain, &[NFTA_CHAIN_TABLE, NFTA_CHAIN_NAME]);
        text += &format!("chain {name}{}\n", spelled("chain", &encode(&chain)));
    }
    for (chain, rules) in &ruleset.rules {
        for rule in rules {
            text += &format!("rule {chain}\n");
            let expressions = encode(rule);
            let expressions = attribute(&expressions, 0, NFTA_RULE_EXPRESSIONS).unwrap();
            for (_, expression) in attributes(expressions, 0) {
                let name = get_text(attribute(expression, 0, NFTA_EXPR_NAME).unwrap());
                let data = attribute(expression, 0, NFTA_EXPR_DATA).unwrap_or(&[]);
                text += &format!("  {name}{}\n", spelled(&name, data));
            }
        }
    }
    text
}

#[cfg(test)]
fn spelled(of: &str, bytes: &[u8]) -> String {
    use crate::kernel::codec::{attributes, get_text};
    let names: Vec<&str> = names(of).unwrap_or_else(|| panic!("no names for {of}")).collect();
    let name = |kind: u16| names[usize::from(kind) - 1];
    // An expression that writes a header option is listed with flags, but rejected with them
    // (nft_exthdr_tcp_set_init).
    let writes = of == "exthdr" && attributes(bytes, 0).any(|(kind, _)| name(kind) == "sreg");
    let kept = attributes(bytes, 0).filter(|(kind, _)| !(writes && name(*kind) == "flags"));
    let kept = kept.filter(|(kind, value)| name(*kind) != "desc" || !value.is_empty());
    // A set without timeouts refuses even the 0 that the kernel lists (nft_dynset_init).
    let kept = kept.filter(|(kind, value)| name(*kind) != "timeout" || **value != [0; 8]);
    let attribute = |(kind, value): (u16, &[u8])| {
        let name = name(kind);
        if ATTRIBUTES.iter().any(|(nested, _)| *nested == name) {
            return format!(" {name}{{{} }}", spelled(name, value));
        }
        let is_text = ["name", "to", "in"].contains(&name) || (of, name) == ("chain", "type");
        match <[u8; 4]>::try_from(value) {
            _ if is_text => format!(" {name}=\"{}\"", get_text(value)),
            Ok(number) if !["value", "userdata"].contains(&name) => {
                format!(" {name}={}", i32::from_be_bytes(number))
            }
            _ => format!(
                " {name}=0x{}",
                value.iter().map(|b| format!("{b:02x}")).collect::<String>()
            ),
        }
    };
    // The order has no meaning, and differs between kernels.
    let mut kept = Vec::from_iter(kept);
    kept.sort_by_key(|(kind, _)| *kind);
    kept.into_iter().map(attribute).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn written_rules_are_parsed_again() {
        let text = "set macs flags=0 key_type=2625 key_len=24\n\
                    counter foreign\n\
                    chain guard hook{ number=0 priority=-300 } policy=1 type=\"filter\"\n\
                    rule guard\n  meta dreg=1 key=6\n  lookup in=\"macs\" sreg=1 flags=1\n  \
                    immediate dreg=0 data{ verdict{ code=-3 to=\"guard\" } }\n  notrack\n";
        let ruleset = read(text).unwrap();
        assert_eq!(write(&ruleset), text);
        assert_eq!(ruleset.rules["guard"].len(), 1);
        let reordered = read(&text.replace("dreg=1 key=6", "key=6 dreg=1")).unwrap();
        assert_eq!(write(&reordered), text);
    }

    #[test]
    fn unknown_names_and_malformed_values_are_rejected() {
        for line in ["meta key=6", "rule x\n  meta colour=6", "rule x\n  meta key=six", "set x 0x1"]
        {
            assert_eq!(read(line), None, "{line}");
        }
    }
}
