//! `weft device ...`

use std::{path::PathBuf, time::Duration};

use clap::{Args, Subcommand};
use weft_docker_types::values;

use super::{FormatArgs, ListArgs};

#[derive(Debug, Subcommand)]
pub enum DeviceCommand {
    /// Add a device to a network, and print the file for its WireGuard client
    #[command(visible_alias = "create")]
    Add(DeviceAddArgs),
    /// List devices
    #[command(visible_alias = "list")]
    Ls(ListArgs),
    /// Display detailed information on one or more devices
    Inspect {
        #[command(flatten)]
        format: FormatArgs,
        #[arg(required = true, value_name = "DEVICE")]
        devices: Vec<String>,
    },
    /// Move a device to another gateway, and print the lines of its file that change
    Update(DeviceUpdateArgs),
    /// Remove one or more devices, and end their connections
    #[command(visible_alias = "remove")]
    Rm {
        #[arg(required = true, value_name = "DEVICE")]
        devices: Vec<String>,
    },
}

#[derive(Debug, Args)]
pub struct DeviceAddArgs {
    /// Overlay network to join
    #[arg(long)]
    pub network: String,
    /// Service that the device may connect to, such as web, db:5432 or voice:5000-5010/udp
    #[arg(long, required = true, value_name = "SERVICE[:PORT]", value_parser = allow)]
    pub allow: Vec<Allowed>,
    /// Time until the device loses its access, or "never" [default: 90d]
    #[arg(long, value_name = "DURATION", value_parser = lifetime)]
    pub expires: Option<Duration>,
    /// Node that the device connects to [default: a manager]
    #[arg(long, value_name = "NODE")]
    pub gateway: Option<String>,
    /// Address at which the device reaches that node [default: the node's]
    #[arg(long, value_name = "HOST[:PORT]")]
    pub endpoint: Option<String>,
    /// Leave the device's DNS settings alone, and look up no names outside of the network for it
    #[arg(long)]
    pub no_dns: bool,
    /// Write to a new file that only you can read
    #[arg(short, long, value_name = "FILE")]
    pub output: Option<PathBuf>,
    /// Print a QR code for the WireGuard app
    #[arg(long)]
    pub qr: bool,
    /// Device name
    pub name: String,
}

#[derive(Debug, Args)]
pub struct DeviceUpdateArgs {
    /// Node that the device connects to
    #[arg(long, value_name = "NODE", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub gateway: String,
    /// Address at which the device reaches that node [default: the node's]
    #[arg(long, value_name = "HOST[:PORT]")]
    pub endpoint: Option<String>,
    #[arg(value_name = "DEVICE")]
    pub device: String,
}

/// One value of `--allow`, as entries of the API.
#[derive(Clone, Debug)]
pub struct Allowed(pub Vec<String>);

fn allow(text: &str) -> Result<Allowed, String> {
    let (mut entries, mut last) = (Vec::new(), None);
    for item in text.split(',').map(str::trim) {
        // `web:80,443` has two ports of one service.
        let further = last.filter(|_| values::run::ports(item).is_ok()).map(|it| (it, item));
        let with_ports = item.split_once(':').or(further);
        last = with_ports.map(|(service, _)| service);
        let Some((service, ports)) = with_ports else {
            entries.push(item.to_owned());
            continue;
        };
        let (range, protocol) = values::run::ports(ports)?;
        entries.extend(range.map(|port| format!("{service}:{port}/{protocol}")));
    }
    Ok(Allowed(entries))
}

/// Parses a duration or a number of days. Only the word "never" gives zero.
fn lifetime(text: &str) -> Result<Duration, String> {
    if text.strip_suffix('M').is_some_and(|number| number.parse::<f64>().is_ok()) {
        return Err(
            "M may mean months or minutes; write days as in 90d, or minutes as in 3m".into()
        );
    }
    let text = text.to_ascii_lowercase();
    let span = match text.strip_suffix('d').and_then(|days| days.parse::<u16>().ok()) {
        _ if text == "never" => return Ok(Duration::ZERO),
        Some(days) => Some(Duration::from_secs(u64::from(days) * 24 * 3600)),
        None => values::duration(&text).ok(),
    };
    span.filter(|it| !it.is_zero()).ok_or("expected a duration such as 8h or 30d, or never".into())
}
