//! The rules of a service.

use weft_model::spec::{
    Invalid,
    rules::{NetworkRules, Rule},
};

use crate::v1;

pub fn rules(rules: &NetworkRules) -> Option<v1::NetworkRules> {
    let NetworkRules { accept, egress, audit } = rules;
    let list =
        |list: &Vec<Rule>| v1::RuleList { rules: list.iter().map(ToString::to_string).collect() };
    let wire = v1::NetworkRules {
        accept: accept.as_ref().map(list),
        egress: egress.as_ref().map(list),
        audit: *audit,
    };
    (*rules != NetworkRules::default()).then_some(wire)
}

pub fn rules_of(wire: Option<&v1::NetworkRules>) -> Result<NetworkRules, Invalid> {
    let Some(v1::NetworkRules { accept, egress, audit }) = wire else {
        return Ok(NetworkRules::default());
    };
    let list = |list: &Option<v1::RuleList>, parse: fn(&str) -> Result<Rule, Invalid>| {
        list.as_ref().map(|it| it.rules.iter().map(|text| parse(text)).collect()).transpose()
    };
    Ok(NetworkRules {
        accept: list(accept, Rule::accept)?,
        egress: list(egress, Rule::egress)?,
        audit: *audit,
    })
}
