//! `weft route ...`

use clap::{Args, Subcommand};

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
    /// Replace the route if it exists
    #[arg(long)]
    pub replace: bool,
    /// Exit immediately instead of waiting for the route to answer
    #[arg(short, long)]
    pub detach: bool,
    /// Host name, and the path below which the route applies
    #[arg(value_name = "HOST[/PATH]")]
    pub name: String,
    /// Service, and the port at which its tasks speak HTTP
    #[arg(value_name = "SERVICE:PORT", value_parser = target)]
    pub target: (String, u16),
}

fn target(text: &str) -> Result<(String, u16), String> {
    let parts = text.rsplit_once(':').filter(|(service, _)| !service.is_empty());
    let target = parts.and_then(|(service, port)| Some((service.to_owned(), port.parse().ok()?)));
    target.ok_or_else(|| "expected a service and the port of its tasks, such as web:80".into())
}
