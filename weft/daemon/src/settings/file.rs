//! Reads `weft.toml`.

use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
};

use anyhow::Context as _;
use serde::Deserialize;
use weft_client::text_file;

use crate::args::DEFAULT_CONFIG;

/// Typographic quotes and the no-break space, as in text copied from web pages or word processors.
const TYPOGRAPHIC: [char; 5] = ['“', '”', '‘', '’', '\u{a0}'];

/// Keys of `weft.toml`. Each is also a flag.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct File {
    pub state_dir: Option<PathBuf>,
    pub run_dir: Option<PathBuf>,
    pub node_name: Option<String>,
    #[serde(default)]
    pub label: Vec<String>,
    pub listen_addr: Option<SocketAddr>,
    pub extra_port: Option<u16>,
    pub metrics_addr: Option<SocketAddr>,
    pub docker_socket: Option<String>,
    pub docker_group: Option<String>,
    pub docker_read_socket: Option<String>,
    pub docker_read_group: Option<String>,
    pub web_addr: Option<SocketAddr>,
    pub log_level: Option<String>,
    pub log_format: Option<String>,
    pub log_driver: Option<String>,
    #[serde(default)]
    pub log_opt: Vec<String>,
    #[serde(default)]
    pub default_ulimit: Vec<String>,
    #[serde(default)]
    pub cdi_spec_dir: Vec<String>,
    // Defaults for new networks and containers, parsed like the flags.
    pub bridge: Option<String>,
    pub bip: Option<String>,
    pub fixed_cidr: Option<String>,
    pub mtu: Option<u32>,
    pub icc: Option<bool>,
    pub ip: Option<String>,
    pub ip_forward: Option<bool>,
    pub ip_forward_no_drop: Option<bool>,
    pub overlay_routes: Option<bool>,
    pub nftables: Option<bool>,
    #[serde(default)]
    pub dns: Vec<String>,
    #[serde(default)]
    pub dns_search: Vec<String>,
    #[serde(default)]
    pub dns_opt: Vec<String>,
    #[serde(default)]
    pub default_address_pool: Vec<String>,
    pub publish_respects_host_firewall: Option<bool>,
    pub open_cluster_ports: Option<bool>,
    #[expect(dead_code, reason = "has no effect, but files may set it")]
    pub fast_path: Option<bool>,
    pub preload_vips: Option<bool>,
    pub flows: Option<bool>,
    pub wireguard: Option<String>,
    #[serde(default)]
    pub insecure_registry: Vec<String>,
    pub compatibility: Option<String>,
    pub image_gc_threshold: Option<u8>,
    #[serde(default)]
    pub registry_mirror: Vec<String>,
}

pub fn read(path: Option<&Path>) -> anyhow::Result<File> {
    let (path, text) = load(path)?;
    parse(&text).with_context(|| place(path))
}

pub fn place(path: &Path) -> String {
    format!("configuration file {}", path.display())
}

/// Returns the path and the text of the configuration file. A missing default file is empty.
pub fn load(path: Option<&Path>) -> anyhow::Result<(&Path, String)> {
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

/// Replaces the list of all keys in serde's message about an unknown one by the nearest key.
fn with_nearest_key(message: &str) -> Option<String> {
    const SIMILAR: f64 = 0.7;
    let (start, keys) = message.split_once(", expected one of ")?;
    let given = start.strip_prefix("unknown field ")?.trim_matches('`').replace('_', "-");
    let keys = keys.split(", ").map(|key| key.trim_matches('`'));
    let rated = keys.map(|key| (strsim::normalized_damerau_levenshtein(key, &given), key));
    let (similarity, key) = rated.max_by(|a, b| a.0.total_cmp(&b.0))?;
    Some(match similarity >= SIMILAR {
        true => format!("{start}; did you mean `{key}`?"),
        false => format!("{start}; the keys are named like the flags in weft daemon --help"),
    })
}

/// Parses a configuration file. Errors are a single line with the line number.
pub fn parse(text: &str) -> anyhow::Result<File> {
    toml::from_str(text).map_err(|error: toml::de::Error| {
        let message = error.message().trim_end().replace('\n', ", ");
        let message = weft_docker_types::text::escape::without_password(&message);
        let message = with_nearest_key(&message).unwrap_or(message);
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
