//! Work on several hosts at once, for `weft cluster up` and `weft cluster upgrade`.

pub mod reboot;
pub mod up;
pub mod upgrade;

use futures::{StreamExt as _, future::join_all};
use weft_client::{Error, Login};
use weft_docker_types::text::{escape::one_line, size, table};
use weft_install::{Release, Server, check, health};
use weft_proto::v1::{DoctorFinding, DoctorSeverity};

use super::Context;
use crate::error::Result;

/// Number of uploads at the same time.
const UPLOADS: usize = 8;

/// Returns all values, or else reports all errors.
fn all<T>(
    results: impl IntoIterator<Item = Result<T, Error>>,
    context: &mut Context<'_>,
) -> Result<Vec<T>> {
    let (mut values, mut failed) = (Vec::new(), None);
    for result in results {
        match result {
            Ok(value) => values.push(value),
            Err(error) => context.go_on(&mut failed, error),
        }
    }
    failed.map_or(Ok(values), Err)
}

/// Logs in to one host after the other, since ssh may ask the user about each.
async fn open(logins: &[Login], servers: &mut Vec<Server>, context: &mut Context<'_>) -> Result {
    let mut opened = Vec::new();
    for login in logins {
        opened.push(Server::open(login.clone()).await);
    }
    servers.extend(all(opened, context)?);
    Ok(check::distinct(servers)?)
}

/// Uploads to each host, and lets `accept` judge the version there. If one fails, none keeps its files.
async fn upload(
    uploads: &[(&Server, &Release)],
    accept: impl AsyncFn(&Server, &str) -> Result<(), Error>,
    context: &mut Context<'_>,
) -> Result {
    for (server, release) in uploads {
        progress(server, &format!("uploading {}", size::human(release.size())), context);
    }
    let each = uploads
        .iter()
        .map(async |(server, release)| accept(server, &server.upload(release).await?).await);
    let results: Vec<_> = futures::stream::iter(each).buffered(UPLOADS).collect().await;
    if results.iter().any(Result::is_err) {
        join_all(uploads.iter().map(|(server, _)| server.discard())).await;
    }
    all(results, context).map(drop)
}

/// Runs `weft doctor` on all hosts, and returns the serious problems. Prints the others, and the
/// warnings about links.
async fn doctor(servers: &[&Server], context: &mut Context<'_>) -> Result<Vec<Error>> {
    let found = all(join_all(servers.iter().map(|server| health::doctor(server))).await, context)?;
    let is_notable = |it: &&DoctorFinding| match it.severity() {
        DoctorSeverity::Warning => ["underlay", "links"].contains(&it.check.as_str()),
        severity => severity == DoctorSeverity::Problem,
    };
    let mut serious = Vec::new();
    for (server, findings) in servers.iter().zip(found) {
        for finding in findings.iter().filter(is_notable) {
            match health::is_serious(finding) {
                true => serious.push(health::error(server, finding)),
                false => warn(&format!("{}: {}", server.name(), finding.text), context),
            }
        }
    }
    Ok(serious)
}

/// A closed output must not end the work between two steps.
fn progress(server: &Server, text: &str, context: &mut Context<'_>) {
    let _ = writeln!(context.err, "{}: {text}", server.name());
}

fn warn(text: &str, context: &mut Context<'_>) {
    let _ = writeln!(context.err, "warning: {}", one_line(text));
}

fn print_rows(rows: &[Vec<String>], context: &mut Context<'_>) {
    let escape = |row: &Vec<String>| row.iter().map(|cell| one_line(cell)).collect();
    let _ =
        context.out.write_all(table::align(&Vec::from_iter(rows.iter().map(escape))).as_bytes());
}

fn logins_of(
    nodes: &[weft_proto::v1::Node],
    verb: &str,
    context: &mut Context<'_>,
) -> Result<Vec<Login>> {
    let known = super::contexts::logins()?;
    let logins = nodes.iter().map(|node| {
        known.of(node).and_then(|text| text.parse().ok()).ok_or_else(|| {
            Error::refused(format!("node {}", node.hostname), "its login is not known")
                .or_hint(format!("name the hosts once: weft cluster {verb} USER@HOST..."))
        })
    });
    all(logins, context)
}
