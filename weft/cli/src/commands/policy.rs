//! `weft policy ...`

use weft_client::{Client, call, request_id};
use weft_docker_types::{
    filter::Filters,
    row::{Columns, Row},
    text::escape::what,
};
use weft_proto::v1;

use super::{Context, style};
use crate::{
    args::{
        ListArgs,
        policy::{PolicyCommand, PolicyCreateArgs},
    },
    error::Result,
    output::list,
};

const COLUMNS: Columns = Columns {
    shown: &[
        ("Name", "NAME"),
        ("Network", "NETWORK"),
        ("From", "FROM"),
        ("To", "TO"),
        ("Ports", "PORTS"),
    ],
    more: &[],
    id: "Name",
};

pub async fn run(client: &Client, command: PolicyCommand, context: &mut Context<'_>) -> Result {
    match command {
        PolicyCommand::Create(args) => create(client, args, context).await,
        PolicyCommand::Learn(args) => super::learn::run(client, &args, context).await,
        PolicyCommand::Ls { all, list } => {
            let services =
                if all { super::service::all(client, "policy ls").await? } else { Vec::new() };
            ls(client, &list, &services, context).await
        }
        PolicyCommand::Rm { policies } => {
            context.each(&policies, |name| remove(client, name)).await
        }
    }
}

async fn create(client: &Client, args: PolicyCreateArgs, context: &mut Context<'_>) -> Result {
    let ranges = args.port.into_iter();
    let ports = ranges.flat_map(|(range, protocol)| range.map(move |n| format!("{n}/{protocol}")));
    let policy = Some(v1::Policy {
        name: args.name.unwrap_or_default(),
        network: args.network,
        from_service: args.from,
        to_service: args.to,
        ports: ports.collect(),
    });
    let request =
        v1::CreatePolicyRequest { policy, dry_run: args.dry_run, request_id: request_id() };
    let answer = call!(client, "policy create", policies.create(request))?;
    let policy = answer.policy.unwrap_or_default();
    if !args.dry_run {
        return context.line(&policy.name);
    }
    let to = &policy.to_service;
    context.line(&format!("allow {} -> {to}: {}", policy.from_service, ports_text(&policy)))?;
    answer
        .denied_services
        .iter()
        .try_for_each(|from| context.line(&format!("deny  {from} -> {to}")))
}

async fn ls(
    client: &Client,
    args: &ListArgs,
    services: &[v1::Service],
    context: &mut Context<'_>,
) -> Result {
    let filters = Filters::new(&args.filters, &["name", "network", "from", "to"])?;
    let answer = call!(client, "policy ls", policies.list(v1::ListPoliciesRequest {}))?;
    let mut policies = answer.policies;
    policies.extend(services.iter().flat_map(|service| &service.spec).flat_map(of_rules));
    policies.retain(|policy| {
        filters.prefix_of("name", &policy.name)
            && filters.word("network", &policy.network)
            && filters.word("from", &policy.from_service)
            && filters.word("to", &policy.to_service)
    });
    policies.sort_by(|a, b| a.name.cmp(&b.name));
    let rows: Vec<_> = policies.into_iter().map(row).collect();
    list::print(COLUMNS, &rows, style(args), context.out)
}

/// Returns the rules of a service in the form of policies.
fn of_rules(spec: &v1::ServiceSpec) -> Vec<v1::Policy> {
    let rules = spec.rules.clone().unwrap_or_default();
    let mut all = Vec::new();
    for (kind, list) in [("accept", rules.accept), ("egress", rules.egress)] {
        let Some(v1::RuleList { rules: mut texts }) = list else { continue };
        texts.extend(texts.is_empty().then(|| "(none)".to_owned()));
        for text in texts {
            // An IPv6 address with ports is in brackets.
            let split = text
                .rsplit_once(':')
                .filter(|(peer, _)| !peer.contains(':') || peer.ends_with(']'));
            let peer = split.map_or(&*text, |(peer, _)| peer).to_owned();
            let (from_service, to_service) = if kind == "accept" {
                (peer, spec.name.clone())
            } else {
                (spec.name.clone(), peer)
            };
            all.push(v1::Policy {
                name: format!("{}/{kind}{}", spec.name, if rules.audit { " (audit)" } else { "" }),
                network: "*".to_owned(),
                from_service,
                to_service,
                ports: split.map(|(_, ports)| ports.to_owned()).into_iter().collect(),
            });
        }
    }
    all
}

fn row(policy: v1::Policy) -> Row {
    Row::new([
        ("Ports", ports_text(&policy)),
        ("Name", policy.name),
        ("Network", policy.network),
        ("From", policy.from_service),
        ("To", policy.to_service),
    ])
}

fn ports_text(policy: &v1::Policy) -> String {
    if policy.ports.is_empty() { "all".to_owned() } else { policy.ports.join(", ") }
}

async fn remove(client: &Client, name: &str) -> Result<String> {
    let request = v1::RemovePolicyRequest { name: name.to_owned(), request_id: request_id() };
    call!(client, &what("policy rm", name), policies.remove(request))?;
    Ok(name.to_owned())
}
