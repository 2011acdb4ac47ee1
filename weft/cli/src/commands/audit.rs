//! `weft audit`.

use weft_client::{Client, call};
use weft_docker_types::{
    protobuf::timestamp,
    row::{Columns, Row},
    text::time,
};
use weft_proto::v1;

use super::{Context, notices::print_notices};
use crate::{
    args::team::AuditArgs,
    error::Result,
    output::list::{self, Style},
};

const COLUMNS: Columns = Columns {
    shown: &[
        ("Time", "TIME"),
        ("User", "USER"),
        ("Action", "ACTION"),
        ("Object", "OBJECT"),
        ("Detail", "DETAIL"),
    ],
    more: &[("Stack", "STACK"), ("Refused", "REFUSED")],
    id: "Time",
};

pub(super) async fn run(client: &Client, args: AuditArgs, context: &mut Context<'_>) -> Result {
    let since = args.since.map(|since| timestamp(since.at((context.now)())));
    let request = v1::AuditRequest {
        stacks: Vec::from_iter(args.stack),
        user: args.user.unwrap_or_default(),
        since,
        refused: args.refused,
        tail: args.tail,
    };
    let answer = call!(client, "audit", audit.list(request))?;
    let rows = Vec::from_iter(answer.records.into_iter().map(row));
    list::print(
        COLUMNS,
        &rows,
        Style { format: args.format.format.as_deref(), quiet: false },
        context.out,
    )?;
    print_notices(&answer.notices, context)
}

fn row(it: v1::AuditRecord) -> Row {
    let refusal = it.refused.then(|| ("Detail".to_owned(), format!("refused: {}", it.detail)));
    let mut row = Row::new([
        ("Time", time::rfc3339(it.time.as_ref())),
        ("User", it.user),
        ("Action", it.action),
        ("Object", it.object),
        ("Detail", it.detail),
        ("Stack", it.stack),
    ]);
    row.fields.insert("Refused".into(), it.refused.into());
    row.table
        .extend(refusal.into_iter().chain([("Time".to_owned(), time::local(it.time.as_ref()))]));
    row
}
