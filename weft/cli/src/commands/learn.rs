//! `weft policy learn`.

use weft_client::{Client, call, pages};
use weft_docker_types::{
    protobuf::timestamp,
    text::escape::{one_line, what},
};
use weft_model::stack::NAMESPACE;
use weft_operations::flows;
use weft_proto::v1;

use super::{Context, notices};
use crate::{
    args::traffic::LearnArgs,
    error::{CliError, Result},
};

pub(super) async fn run(client: &Client, args: &LearnArgs, context: &mut Context<'_>) -> Result {
    let what = &what("policy learn", &args.stack);
    let mut services: Vec<v1::Service> =
        pages!(client, what, services, v1::ListServicesRequest::default())?;
    services
        .retain(|it| it.spec.as_ref().and_then(|it| it.labels.get(NAMESPACE)) == Some(&args.stack));
    if services.is_empty() {
        return Err(CliError::refused(what, "no such stack").or_hint("weft stack ls"));
    }
    let networks: Vec<v1::Network> =
        pages!(client, what, networks, v1::ListNetworksRequest::default())?;
    let since = args.since.map(|since| timestamp(since.at((context.now)())));
    let seen = call!(
        client,
        what,
        flows.list(v1::ListFlowsRequest { stack: args.stack.clone(), since, denied: false })
    )?;
    let learned = flows::learn(&args.stack, &services, &networks, &seen.flows);
    context.line(
        "# From TCP, UDP and DNS. Other protocols, such as ping, need a rule without a port.",
    )?;
    for spot in seen.notices.iter().chain(&learned.blind_spots) {
        context.line(&format!("# Blind spot: {}", one_line(spot)))?;
        if !context.terminal.out {
            notices::warn(spot, context)?;
        }
    }
    context.line("services:")?;
    for (key, lists) in learned.services {
        lines(&key, &lists).iter().try_for_each(|line| context.line(line))?;
    }
    Ok(())
}

/// Returns the entry of a service. What would change enforced rules is only in comments.
fn lines(key: &str, lists: &flows::Lists) -> Vec<String> {
    let quoted = |text: &str| serde_json::Value::from(text).to_string();
    let is_text = key.starts_with(char::is_alphabetic)
        && !["null", "true", "false", "yes", "no", "on", "off", "y", "n"]
            .contains(&&*key.to_ascii_lowercase());
    let mut lines = vec![format!("  {}:", if is_text { key.to_owned() } else { quoted(key) })];
    lines.extend(lists.audit.then(|| "    x-weft-audit: true".to_owned()));
    for (name, list) in [("accept", &lists.accept), ("egress", &lists.egress)] {
        if !lists.audit && list.present.is_none() {
            let rules = Vec::from_iter(list.added.iter().map(|rule| quoted(rule))).join(", ");
            lines.push(
                "    # This list would be enforced at once, and close everything else:".to_owned(),
            );
            lines.push(format!("    # x-weft-{name}: [{rules}]"));
            continue;
        }
        let present = Vec::from_iter(list.present.iter().flatten());
        let is_empty = present.is_empty() && (list.added.is_empty() || !lists.audit);
        lines.push(format!("    x-weft-{name}:{}", if is_empty { " []" } else { "" }));
        lines.extend(present.into_iter().map(|rule| format!("      - {}", quoted(rule))));
        lines.extend(list.added.iter().map(|rule| quoted(rule)).map(|rule| match &list.present {
            None => format!("      - {rule}"),
            Some(_) if lists.audit => format!("      - {rule}  # new"),
            Some(_) => format!("      # - {rule}  # was used, and is denied now"),
        }));
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn enforced_rules_are_neither_opened_nor_closed() {
        let egress = flows::List {
            present: Some(["unused.test".to_owned()].into()),
            added: ["revoked.test".to_owned()].into(),
        };
        let mut lines = lines("017", &flows::Lists { egress, ..Default::default() });
        assert!(lines.concat().contains("revoked.test"));
        lines.retain(|line| !line.trim().starts_with('#'));
        assert_eq!(lines, [r#"  "017":"#, "    x-weft-egress:", r#"      - "unused.test""#]);
    }
}
