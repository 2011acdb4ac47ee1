//! `weft alert ...`

use serde_json::json;
use weft_client::{Client, call, request_id};
use weft_docker_types::{
    filter::Filters,
    row::{Columns, Row},
    text::escape::what,
};
use weft_proto::v1;

use super::{Context, details, style};
use crate::{
    args::team::AlertCommand,
    error::{CliError, Result},
    output::list,
};

const COLUMNS: Columns = Columns {
    shown: &[
        ("Name", "NAME"),
        ("Host", "HOST"),
        ("Format", "FORMAT"),
        ("Open", "OPEN"),
        ("Error", "ERROR"),
    ],
    more: &[],
    id: "Name",
};

pub(super) async fn run(
    client: &Client,
    command: AlertCommand,
    context: &mut Context<'_>,
) -> Result {
    match command {
        AlertCommand::Add(args) => {
            let [url, url_secret, sign_secret] =
                [args.url, args.url_secret, args.sign_secret].map(Option::unwrap_or_default);
            let format = if args.heartbeat { "heartbeat".to_owned() } else { args.format };
            call!(
                client,
                "alert add",
                alerts.add(v1::AddAlertRequest {
                    name: args.name.clone(),
                    url,
                    url_secret,
                    format,
                    sign_secret,
                    request_id: request_id()
                })
            )?;
            context.line(&args.name)
        }
        AlertCommand::Ls(args) => {
            let filters = Filters::new(&args.filters, &["name"])?;
            let all = call!(client, "alert ls", alerts.list(v1::ListAlertsRequest {}))?
                .alerts
                .into_iter();
            let rows = all.filter(|it| filters.prefix_of("name", &it.name)).map(|it| {
                Row::new([
                    ("Name", it.name),
                    ("Host", it.host),
                    ("Format", it.format),
                    ("Open", it.open.len().to_string()),
                    ("Error", it.error),
                ])
            });
            list::print(COLUMNS, &Vec::from_iter(rows), style(&args), context.out)
        }
        AlertCommand::Inspect { names, format } => {
            let all = call!(client, "alert inspect", alerts.list(v1::ListAlertsRequest {}))?.alerts;
            let get = async |name: &str| {
                let missing = || {
                    CliError::refused(what("alert inspect", name), "no such alert")
                        .or_hint("weft alert ls")
                };
                let it =
                    all.iter().find(|it| it.name.eq_ignore_ascii_case(name)).ok_or_else(missing)?;
                Ok(
                    json!({ "Name": it.name, "Host": it.host, "Format": it.format, "Open": it.open, "Error": it.error }),
                )
            };
            details::print(&names, format.format.as_deref(), context, get).await
        }
        AlertCommand::Test { name } => {
            call!(
                client,
                &what("alert test", &name),
                alerts.test(v1::TestAlertRequest { name: name.clone() })
            )?;
            context.line("The receiver has accepted the message.")
        }
        AlertCommand::Rm { names } => context.each(&names, |name| remove(client, name)).await,
    }
}

async fn remove(client: &Client, name: &str) -> Result<String> {
    call!(
        client,
        &what("alert rm", name),
        alerts.remove(v1::RemoveAlertRequest { name: name.to_owned(), request_id: request_id() })
    )?;
    Ok(name.to_owned())
}
