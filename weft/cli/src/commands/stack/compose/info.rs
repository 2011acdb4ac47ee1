//! `weft compose ls` and `version`, which need no project.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use weft_client::Client;
use weft_docker_types::{
    filter::Filters,
    row::{Columns, Row},
};

use crate::{
    args::{
        ListArgs,
        compose::{VersionArgs, VersionFormat},
    },
    commands::{Context, service, stack::stack_of, style},
    error::Result,
    output::list,
};

const VERSION: &str = env!("CARGO_PKG_VERSION");
const COLUMNS: Columns =
    Columns { shown: &[("Name", "NAME"), ("Status", "STATUS")], more: &[], id: "Name" };

pub(super) async fn ls(
    client: &Client,
    all: bool,
    args: &ListArgs,
    context: &mut Context<'_>,
) -> Result {
    let filters = Filters::new(&args.filters, &["name"])?;
    let services = service::all(client, "compose ls").await?;
    let mut running = BTreeMap::<&str, u32>::new();
    for service in &services {
        if let Some(name) = stack_of(service) {
            *running.entry(name).or_default() += service.running_tasks;
        }
    }
    running.retain(|name, count| (all || *count > 0) && filters.prefix_of("name", name));
    let rows = running.into_iter().map(|(name, count)| {
        Row::new([("Name", name.to_owned()), ("Status", format!("running({count})"))])
    });
    // Compose prints one array where other lists have a line for each object.
    if args.format.as_deref() == Some("json") {
        return context.line(&Value::from_iter(rows.map(|row| row.fields)).to_string());
    }
    list::print(COLUMNS, &Vec::from_iter(rows), style(args), context.out)
}

pub fn version(args: &VersionArgs, context: &mut Context<'_>) -> Result {
    match args.format {
        _ if args.short => context.line(VERSION),
        VersionFormat::Json => context.line(&json!({ "version": VERSION }).to_string()),
        VersionFormat::Pretty => context.line(&format!("Weft Compose version {VERSION}")),
    }
}
