//! `weft route ...`

use std::time::Duration;

use clap::{Args, Subcommand};
use weft_docker_types::values::{self, Since, Tail};

use super::{FormatArgs, ListArgs};

#[derive(Debug, Subcommand)]
pub enum RouteCommand {
    /// Serve a service under a host name, with HTTPS
    Create(RouteCreateArgs),
    /// List routes and their certificates
    #[command(visible_alias = "list")]
    Ls(ListArgs),
    /// Display detailed information on one or more routes
    Inspect {
        #[command(flatten)]
        format: FormatArgs,
        #[arg(required = true, value_name = "ROUTE")]
        routes: Vec<String>,
    },
    /// Show the requests, errors and times of the last minute
    Stats(ListArgs),
    /// Show the last requests
    Logs(RouteLogsArgs),
    /// Order a certificate again after a failure
    Retry { route: String },
    /// Remove one or more routes
    #[command(visible_alias = "remove")]
    Rm {
        #[arg(required = true, value_name = "ROUTE")]
        routes: Vec<String>,
    },
}

#[derive(Debug, Args)]
pub struct RouteCreateArgs {
    /// Secret with the certificate chain and key as PEM [default: order a certificate]
    #[arg(long, value_name = "SECRET")]
    pub certificate: Option<String>,
    /// Serve plain HTTP, without a certificate
    #[arg(long, conflicts_with = "certificate")]
    pub no_tls: bool,
    /// Send clients to another host, with their path and query
    #[arg(long, value_name = "HOST[/PATH]")]
    pub redirect: Option<String>,
    /// Serve only clients from these addresses
    #[arg(long, value_name = "CIDR", value_delimiter = ',')]
    pub allow: Vec<String>,
    /// Secret with lines of USER:PASSWORD, one of which clients must send
    #[arg(long, value_name = "SECRET", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub basic_auth: Option<String>,
    /// Answer 504 if a task has not begun its response after this time [default: no limit]
    #[arg(long, value_name = "DURATION", value_parser = values::duration, conflicts_with = "redirect")]
    pub timeout: Option<Duration>,
    /// Replace the route if it exists
    #[arg(long)]
    pub replace: bool,
    /// Exit immediately instead of waiting for the route to answer
    #[arg(short, long)]
    pub detach: bool,
    /// Host name, and the path below which the route applies
    #[arg(value_name = "HOST[/PATH]")]
    pub name: String,
    /// Service, and the port at which its tasks speak HTTP; optional for a redirect to a route
    #[arg(value_name = "SERVICE:PORT", value_parser = target, required_unless_present = "redirect")]
    pub target: Option<(String, u16)>,
}

#[derive(Debug, Args)]
pub struct RouteLogsArgs {
    /// Follow new requests
    #[arg(short, long)]
    pub follow: bool,
    /// Number of requests to show
    #[arg(short = 'n', long, value_name = "N", default_value = "all", value_parser = values::tail)]
    pub tail: Tail,
    /// Show requests since a timestamp, or a duration such as 10m
    #[arg(long, value_name = "TIME", value_parser = values::since)]
    pub since: Option<Since>,
    /// Show only answers with 5xx, and requests that were given up (499)
    #[arg(long)]
    pub errors: bool,
    /// Format output as json or with a Go template
    #[arg(long, value_name = "FORMAT")]
    pub format: Option<String>,
    /// Routes to show [default: all]
    #[arg(value_name = "ROUTE")]
    pub routes: Vec<String>,
}

fn target(text: &str) -> Result<(String, u16), String> {
    let parts = text.rsplit_once(':').filter(|(service, _)| !service.is_empty());
    let target = parts.and_then(|(service, port)| Some((service.to_owned(), port.parse().ok()?)));
    target.ok_or_else(|| "expected a service and the port of its tasks, such as web:80".into())
}
