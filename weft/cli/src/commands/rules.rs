//! The flags for the rules of a service.

use weft_docker_types::text::escape::what;
use weft_model::spec::{Invalid, rules::Rule};
use weft_proto::v1;

use crate::{
    args::traffic::{RuleChanges, RuleSettings},
    error::{CliError, Result},
};

type Parser = fn(&str) -> std::result::Result<Rule, Invalid>;

pub(super) fn set(spec: &mut v1::ServiceSpec, given: &RuleSettings) -> Result {
    let mut rules = spec.rules.take().unwrap_or_default();
    for (flag, parse, list, texts) in [
        ("--accept", Rule::accept as Parser, &mut rules.accept, &given.accept),
        ("--egress", Rule::egress, &mut rules.egress, &given.egress),
    ] {
        match &*texts.join(",").to_ascii_lowercase() {
            _ if texts.is_empty() => {}
            "all" => *list = None,
            "none" => *list = Some(v1::RuleList::default()),
            _ => *list = Some(v1::RuleList { rules: parsed(flag, parse, texts)? }),
        }
    }
    rules.audit = given.audit.unwrap_or(rules.audit);
    spec.rules = Some(rules).filter(|it| *it != v1::NetworkRules::default());
    Ok(())
}

pub(super) fn change(spec: &mut v1::ServiceSpec, given: &RuleChanges) -> Result {
    let (accept, egress) =
        spec.rules.as_mut().map(|it| (it.accept.as_mut(), it.egress.as_mut())).unwrap_or_default();
    for (flag, parse, list, add, remove) in [
        ("--accept", Rule::accept as Parser, accept, &given.accept_add, &given.accept_rm),
        ("--egress", Rule::egress, egress, &given.egress_add, &given.egress_rm),
    ] {
        let list = match list {
            Some(list) => &mut list.rules,
            None if add.is_empty() && remove.is_empty() => continue,
            // Adding one rule would deny everything else.
            None => {
                return Err(CliError::refused(
                    flag,
                    "the service has no such list, and allows everything",
                )
                .or_hint(format!("give all rules with {flag}")));
            }
        };
        for rule in parsed(flag, parse, remove)? {
            if !list.contains(&rule) {
                return Err(CliError::refused(
                    what(&format!("{flag}-rm"), &rule),
                    "the service has no such rule",
                )
                .or_hint("weft service inspect --pretty SERVICE"));
            }
            list.retain(|it| *it != rule);
        }
        for rule in parsed(flag, parse, add)? {
            if !list.contains(&rule) {
                list.push(rule);
            }
        }
    }
    Ok(())
}

fn parsed(flag: &str, parse: Parser, texts: &[String]) -> Result<Vec<String>> {
    // In `db:80,443`, the second port would be taken for the name of a service.
    for [rule, next] in texts.array_windows() {
        if let Some((peer, _)) = rule.rsplit_once(':')
            && parse(&format!("{peer}:{next}")).is_ok()
            && !next.contains(['.', ':'])
            && next.trim().starts_with(|first: char| first.is_ascii_digit())
        {
            return Err(CliError::usage(what(flag, next), "is a port without a peer")
                .or_hint(format!("repeat the peer: {rule},{peer}:{next}")));
        }
    }
    let one =
        |text: &String| match parse(text).map(|rule| rule.to_string()) {
            Ok(word) if word == "all" || word == "none" => {
                Err(CliError::usage(what(flag, text), "excludes other rules"))
            }
            Ok(rule) => Ok(rule),
            Err(error) => Err(CliError::usage(what(flag, text), error.reason)
                .or_hint(error.hint.unwrap_or_default())),
        };
    texts.iter().map(one).collect()
}
