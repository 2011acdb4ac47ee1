//! `weft flows`.

use std::{collections::BTreeMap, time::Duration};

use weft_client::{Client, call};
use weft_docker_types::{
    protobuf::timestamp,
    row::{Columns, Row},
    text::time,
};
use weft_operations::flows;
use weft_proto::{v1, well_known::Timestamp};

use super::{Context, notices::print_notices};
use crate::{
    args::traffic::FlowsArgs,
    error::Result,
    output::list::{self, Style},
};

const COLUMNS: Columns = Columns {
    shown: &[
        ("From", "FROM"),
        ("To", "TO"),
        ("Port", "PORT"),
        ("Attempts", "ATTEMPTS"),
        ("Last", "LAST"),
        ("Verdict", "VERDICT"),
    ],
    more: &[("Rule", "RULE"), ("Address", "ADDRESS"), ("Time", "TIME")],
    id: "From",
};
const LINE: &str = "{{.Time}} {{.From}} -> {{.To}} {{.Port}} +{{.Attempts}} {{.Verdict}}";
const POLL: Duration = Duration::from_secs(1);

pub(super) async fn run(client: &Client, args: &FlowsArgs, context: &mut Context<'_>) -> Result {
    let (stack, now) = (args.stack.clone().unwrap_or_default(), context.now);
    let since = args.since.map(|since| timestamp(since.at(now())));
    let request = v1::ListFlowsRequest { stack: stack.clone(), since, denied: args.denied };
    let row = |it: &v1::Flow| {
        let short = |name, of| flows::key(&stack, name, of).unwrap_or(name).to_owned();
        Row::new([
            ("From", short(&it.source, &it.source_stack)),
            ("To", short(&it.destination, &it.destination_stack)),
            ("Port", flows::port(it)),
            ("Attempts", it.attempts.to_string()),
            ("Last", time::ago(it.last.as_ref(), now())),
            ("Verdict", flows::verdict(it).to_owned()),
            ("Rule", it.rule.clone()),
            ("Address", it.address.clone()),
            ("Time", time::rfc3339(it.last.map(|it| Timestamp { nanos: 0, ..it }).as_ref())),
        ])
    };
    let (mut printed, mut notices, mut format) =
        (BTreeMap::new(), Vec::new(), args.format.as_deref());
    loop {
        let mut answer = call!(client, "flows", flows.list(request.clone()))?;
        let before = printed.clone();
        answer.flows.retain_mut(|it| {
            // New rules change the verdict of attempts that have passed, and add none.
            let key = (
                it.source.clone(),
                it.destination.clone(),
                flows::port(it),
                it.verdict() == v1::FlowVerdict::Denied,
            );
            let known: Option<u64> = before.get(&key).copied();
            printed
                .entry(key)
                .and_modify(|most: &mut u64| *most = it.attempts.max(*most))
                .or_insert(it.attempts);
            it.attempts = it.attempts.saturating_sub(known.unwrap_or(0));
            known.is_none() || it.attempts > 0
        });
        list::print(
            COLUMNS,
            &Vec::from_iter(answer.flows.iter().map(row)),
            Style { format, quiet: false },
            context.out,
        )?;
        print_notices(if answer.notices == notices { &[] } else { &answer.notices }, context)?;
        if !args.follow {
            return Ok(());
        }
        context.out.flush()?;
        (notices, format) =
            (answer.notices, format.filter(|it| !it.starts_with("table")).or(Some(LINE)));
        tokio::time::sleep(POLL).await;
    }
}
