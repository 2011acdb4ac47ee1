//! Reads `weft.toml`.

use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
};

use anyhow::Context as _;
use serde::Deserialize;
use weft_client::{args::daemon::DEFAULT_CONFIG, text_file};

/// Typographic quotes and the no-break space, as in text copied from web pages or word processors.
const TYPOGRAPHIC: [char; 5] = ['“', '”', '‘', '’', '\u{a0}'];

/// Keys of `weft.toml`. Each is also a flag.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub(super) struct File {
    pub(super) state_dir: Option<PathBuf>,
    pub(super) run_dir: Option<PathBuf>,
    pub(super) node_name: Option<String>,
    #[serde(default)]
    pub(super) label: Vec<String>,
    pub(super) listen_addr: Option<SocketAddr>,
    pub(super) metrics_addr: Option<SocketAddr>,
    pub(super) docker_socket: Option<String>,
    pub(super) docker_group: Option<String>,
    pub(super) docker_read_socket: Option<String>,
    pub(super) docker_read_group: Option<String>,
    pub(super) web_addr: Option<SocketAddr>,
    pub(super) log_level: Option<String>,
    pub(super) log_format: Option<String>,
    log_driver: Option<String>,
    #[serde(default)]
    log_opt: Vec<String>,
    #[serde(default)]
    default_ulimit: Vec<String>,
    #[serde(default)]
    cdi_spec_dir: Vec<String>,
    // Defaults for new networks and containers, parsed like the flags.
    pub(super) bridge: Option<String>,
    pub(super) bip: Option<String>,
    pub(super) fixed_cidr: Option<String>,
    pub(super) mtu: Option<u32>,
    pub(super) icc: Option<bool>,
    pub(super) ip: Option<String>,
    pub(super) ip_forward: Option<bool>,
    pub(super) nftables: Option<bool>,
    #[serde(default)]
    pub(super) dns: Vec<String>,
    #[serde(default)]
    pub(super) dns_search: Vec<String>,
    #[serde(default)]
    pub(super) dns_opt: Vec<String>,
    #[serde(default)]
    pub(super) default_address_pool: Vec<String>,
    pub(super) publish_respects_host_firewall: Option<bool>,
    pub(super) wireguard: Option<String>,
    #[serde(default)]
    pub(super) insecure_registry: Vec<String>,
    pub(super) image_gc_threshold: Option<u8>,
    #[serde(default)]
    pub(super) registry_mirror: Vec<String>,
}

pub(super) fn read(path: Option<&Path>) -> anyhow::Result<File> {
    let (path, text) = load(path)?;
    parse(&text).with_context(|| place(path))
}

pub(super) fn place(path: &Path) -> String {
    format!("configuration file {}", path.display())
}

/// Returns the path and the text of the configuration file. A missing default file is empty.
pub(super) fn load(path: Option<&Path>) -> anyhow::Result<(&Path, String)> {
    let (path, named) = match path {
        Some(path) => (path, true),
        None => (Path::new(DEFAULT_CONFIG), false),
    };
    match text_file::read(path) {
        Ok(text) => Ok((path, text)),
        Err(error) if !named && error.kind() == std::io::ErrorKind::NotFound => {
            Ok((path, String::new()))
        }
        Err(error) => {
            Err(error).with_context(|| format!("cannot read configuration file {}", path.display()))
        }
    }
}

/// Parses a configuration file. Errors are a single line with the line number.
pub(super) fn parse(text: &str) -> anyhow::Result<File> {
    toml::from_str(text).map_err(|error: toml::de::Error| {
        let message = error.message().trim_end().replace('\n', ", ");
        // Replace the names of Rust types.
        let message = message
            .replace("expected u32", "expected a number without quotes")
            .replace("expected a boolean", "expected true or false")
            .replace("expected a sequence", "expected a list: [\"...\"]");
        let Some(before) = error.span().and_then(|span| text.get(..span.start)) else {
            return anyhow::anyhow!(message);
        };
        let number = before.matches('\n').count();
        let line = text.lines().nth(number).unwrap_or_default();
        let typeset = match line.chars().find(|typed| TYPOGRAPHIC.contains(typed)) {
            Some(typed) => {
                format!(
                    " (the line contains U+{:04X}, not a plain quote or space)",
                    u32::from(typed)
                )
            }
            None => String::new(),
        };
        anyhow::anyhow!("line {}: {message}{typeset}", number + 1)
    })
}
