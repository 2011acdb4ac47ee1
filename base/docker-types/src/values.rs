//! Parsers for single values. Errors say what is wrong with the value.

pub mod env_file;
pub mod mount;
pub use weft_model::secret::PASSWORD_HASHES;
pub mod named_port;
pub mod port;
mod quantity;
pub mod run;
pub mod swap;
#[cfg(test)]
mod tests;

use std::{net::IpAddr, time::Duration};

use ipnet::IpNet;
use jiff::{Timestamp, civil, tz::TimeZone};
use weft_image::{archive::LayoutPath, platform::Platform};
use weft_model::spec::{Constraint, OCI_LAYOUT};
use weft_proto::v1;

use crate::text::escape::shown;
pub use mount::mount;
pub use quantity::{bytes, duration, nano_cpus, ulimit};

/// Maximum number of replicas accepted on the command line.
const MAX_REPLICAS: u32 = 1_000_000;
/// Maximum length of a label key, in bytes.
const MAX_KEY: usize = 4_096;
/// Maximum length of a label value, in bytes.
const MAX_VALUE: usize = 65_536;

/// The error of a parser that can meet a value which only Docker supports.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ValueError {
    #[error("{0}")]
    Invalid(String),
    #[error("unsupported: {0}")]
    Unsupported(String),
}

impl From<String> for ValueError {
    fn from(why: String) -> Self {
        Self::Invalid(why)
    }
}

impl From<&str> for ValueError {
    fn from(why: &str) -> Self {
        why.to_owned().into()
    }
}

/// Parses a boolean like Go's `strconv.ParseBool`.
pub fn boolean(text: &str) -> Result<bool, String> {
    match text.to_ascii_lowercase().as_str() {
        "1" | "t" | "true" => Ok(true),
        "0" | "f" | "false" => Ok(false),
        _ => Err("expected true or false".into()),
    }
}

/// Parses the value of `--prefer-near`; `none` becomes the empty text. The managers check the rest.
pub fn prefer_near(text: &str) -> Result<String, String> {
    Ok(if text.eq_ignore_ascii_case("none") { String::new() } else { text.to_owned() })
}

/// Parses a duration; `default` becomes 0.
pub fn duration_or_default(text: &str) -> Result<Duration, String> {
    if text.eq_ignore_ascii_case("default") { Ok(Duration::ZERO) } else { duration(text) }
}

/// Parses `K=V` with a non-empty key.
pub fn key_value(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some(("", _)) => Err("the key before `=` is empty".into()),
        Some((key, value)) => Ok((key.into(), value.into())),
        None => Err("expected K=V".into()),
    }
}

/// Parses a label: `K=V`, or `K` for an empty value.
pub fn label(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').unwrap_or((text, ""));
    let key = key.trim();
    if key.is_empty() {
        return Err("the label key is empty".into());
    }
    if key.len() > MAX_KEY {
        return Err(format!("the label key is longer than {MAX_KEY} bytes"));
    }
    if value.len() > MAX_VALUE {
        return Err(format!("the label value is longer than {MAX_VALUE} bytes"));
    }
    Ok((key.into(), value.into()))
}

/// Parses a driver option: `K=V`, or `K` for an option without a value.
pub fn option(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').unwrap_or((text, ""));
    if key.trim().is_empty() {
        return Err("the option name is empty".into());
    }
    Ok((key.trim().into(), value.into()))
}

/// Parses `K=V`, or `K` for the value in the local environment; an unset `K` is returned as is.
pub fn env(text: &str) -> Result<String, String> {
    env_file::check_visible(text.split_once('=').map_or(text, |(name, _)| name))?;
    match text.split_once('=') {
        Some(("", _)) => Err("the variable name before `=` is empty".into()),
        Some(_) => Ok(text.into()),
        None if text.is_empty() => Err("the variable name is empty".into()),
        None => Ok(std::env::var(text).map_or_else(|_| text.into(), |v| format!("{text}={v}"))),
    }
}

/// Makes the directory of `oci:DIR[:TAG]` absolute. Other images are returned as they are.
pub fn image(text: &str) -> Result<String, String> {
    let layout =
        text.strip_prefix(OCI_LAYOUT).filter(|path| !path.is_empty()).map(LayoutPath::parse);
    let Some(LayoutPath { dir, tag }) = layout.filter(|layout| layout.dir.is_relative()) else {
        return Ok(text.to_owned());
    };
    let dir = mount::absolute(&dir.to_string_lossy())?;
    Ok(match tag {
        Some(tag) => format!("{OCI_LAYOUT}{dir}:{tag}"),
        // The end of the directory's name must not be taken for a tag.
        None if dir.contains(':') => format!("{OCI_LAYOUT}{dir}/"),
        None => format!("{OCI_LAYOUT}{dir}"),
    })
}

pub fn replicas(text: &str) -> Result<u32, String> {
    match text.parse::<u32>() {
        Ok(number) if number <= MAX_REPLICAS => Ok(number),
        _ => Err(format!("expected a number from 0 to {MAX_REPLICAS}")),
    }
}

/// Parses `SERVICE=N`.
pub fn scale(text: &str) -> Result<(String, u32), String> {
    match text.rsplit_once('=') {
        Some(("", _)) => Err("the service name before `=` is empty".into()),
        Some((name, number)) => Ok((name.into(), replicas(number)?)),
        None => Err("expected SERVICE=N, such as web=5".into()),
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ModeArg {
    Replicated,
    Global,
    ReplicatedJob,
    GlobalJob,
}

pub fn service_mode(text: &str) -> Result<ModeArg, String> {
    Ok(match text {
        "replicated" => ModeArg::Replicated,
        "global" => ModeArg::Global,
        "replicated-job" => ModeArg::ReplicatedJob,
        "global-job" => ModeArg::GlobalJob,
        _ => return Err("expected replicated or global, or replicated-job or global-job".into()),
    })
}

/// Parses `NET`, `NET,alias=A,alias=B` or `name=NET,alias=A`.
pub fn network(text: &str) -> Result<v1::NetworkAttachmentSpec, ValueError> {
    let mut spec = v1::NetworkAttachmentSpec::default();
    for (at, part) in text.split(',').enumerate() {
        match part.split_once('=') {
            None if at == 0 && !part.is_empty() => spec.network = part.into(),
            Some(("name", name)) if !name.is_empty() && spec.network.is_empty() => {
                spec.network = name.into();
            }
            Some(("alias", alias)) if !alias.is_empty() => spec.aliases.push(alias.into()),
            Some(("driver-opt", _)) => return Err(ValueError::Unsupported("driver-opt".into())),
            _ => {
                return Err(format!(
                    "{:?}: expected NET,alias=NAME or name=NET,alias=NAME",
                    shown(part)
                )
                .into());
            }
        }
    }
    if spec.network.is_empty() { Err("missing network name".into()) } else { Ok(spec) }
}

/// Checks a constraint, `KEY==VALUE` or `KEY!=VALUE`, with one of the known keys.
pub fn constraint(text: &str) -> Result<String, String> {
    text.parse().and_then(|it: Constraint| it.check()).map_err(|error| error.reason)?;
    Ok(text.to_owned())
}

/// Checks a placement preference, `spread=node.labels.NAME`.
pub fn preference(text: &str) -> Result<String, String> {
    match text.split_once('=') {
        Some(("spread", key)) if !key.is_empty() => Ok(text.to_owned()),
        _ => Err("expected spread=node.labels.NAME".into()),
    }
}

/// Parses `NAME:IP` with an IPv4 or IPv6 address.
pub fn host(text: &str) -> Result<String, String> {
    let (name, ip) = text.split_once(':').ok_or("expected NAME:IP")?;
    if name.is_empty() {
        return Err("the host name before `:` is empty".into());
    }
    address(ip.trim_matches(['[', ']'])).map(|ip| format!("{name}:{ip}"))
}

/// Parses an IP address without a prefix length.
pub fn address(text: &str) -> Result<IpAddr, String> {
    text.parse().map_err(|_| format!("{:?} is not an IP address", shown(text)))
}

pub fn address4(text: &str) -> Result<IpAddr, String> {
    let address = text.parse().map(IpAddr::V4);
    address.map_err(|_| format!("{:?} is not an IPv4 address", shown(text)))
}

pub fn address6(text: &str) -> Result<IpAddr, String> {
    let address = text.parse().map(IpAddr::V6);
    address.map_err(|_| format!("{:?} is not an IPv6 address", shown(text)))
}

/// Parses an address with a prefix length. Stricter than `IpNet`, which accepts `010.0.0.0/8`.
pub fn cidr(text: &str) -> Result<IpNet, String> {
    let parsed = text.split_once('/').and_then(|(ip, bits)| {
        let digits = bits.bytes().all(|b| b.is_ascii_digit());
        let bits = bits.parse().ok().filter(|_| digits)?;
        IpNet::new(ip.parse().ok()?, bits).ok()
    });
    parsed.ok_or_else(|| format!("{:?} is not a subnet such as 10.0.9.0/24", shown(text)))
}

/// Parses a subnet. If host bits are set, the error suggests the network address.
pub fn subnet(text: &str) -> Result<IpNet, String> {
    let net = cidr(text)?;
    if net.trunc() == net {
        Ok(net)
    } else {
        Err(format!("{net} has host bits set: did you mean {}?", net.trunc()))
    }
}

/// Parses `NAME=IP`.
pub fn aux_address(text: &str) -> Result<(String, IpAddr), String> {
    let (name, ip) = key_value(text).map_err(|_| "expected NAME=IP".to_owned())?;
    Ok((name, address(&ip)?))
}

/// An address pool: `base` is divided into subnets with a prefix length of `size`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AddressPool {
    pub base: IpNet,
    pub size: u8,
}

/// Parses `base=CIDR,size=N`.
pub fn address_pool(text: &str) -> Result<AddressPool, String> {
    let (mut base, mut size) = (None, None);
    for part in text.split(',') {
        match part.split_once('=') {
            Some(("base", cidr)) => base = Some(subnet(cidr)?),
            Some(("size", bits)) => {
                size =
                    Some(bits.parse::<u8>().map_err(|_| "size is not a prefix length".to_owned())?);
            }
            _ => return Err("expected base=CIDR,size=N".into()),
        }
    }
    let (Some(base), Some(size)) = (base, size) else {
        return Err("expected base=CIDR,size=N".into());
    };
    if size < base.prefix_len() || size > base.max_prefix_len() {
        return Err(format!(
            "size {size} must be from {} to {}",
            base.prefix_len(),
            base.max_prefix_len()
        ));
    }
    Ok(AddressPool { base, size })
}

/// Parses `HOST:PORT`; the default port is 2377.
pub fn host_port(text: &str) -> Result<String, String> {
    const DEFAULT_PORT: u16 = 2377;
    let bare = text.strip_circumfix('[', ']').unwrap_or(text);
    if let Ok(ip) = bare.parse::<IpAddr>() {
        return Ok(std::net::SocketAddr::new(ip, DEFAULT_PORT).to_string());
    }
    let (host, port) = match text.rsplit_once(':') {
        Some((host, port)) => {
            let digits = port.bytes().all(|byte| byte.is_ascii_digit());
            let port = port.parse::<u16>().ok().filter(|&port| digits && port != 0);
            (host, port.ok_or("the port must be from 1 to 65535")?)
        }
        None => (text, DEFAULT_PORT),
    };
    if host.is_empty() || host.contains(|c: char| c.is_whitespace() || c == '/') {
        return Err("expected HOST:PORT".into());
    }
    let inside = host.strip_circumfix('[', ']');
    if host.contains([':', '[', ']']) && inside.is_none_or(|ip| address6(ip).is_err()) {
        return Err("enclose IPv6 addresses in brackets: [ADDRESS]:PORT".into());
    }
    Ok(format!("{host}:{port}"))
}

/// Checks a name that is used as a file name: no separators and no leading dot.
pub fn file_name(text: &str) -> Result<String, String> {
    const MOST: usize = 63;
    let fine = text.chars().all(|c| c.is_ascii_alphanumeric() || "_.-".contains(c));
    let starts = text.starts_with(|c: char| c.is_ascii_alphanumeric());
    if fine && starts && text.len() <= MOST {
        Ok(text.into())
    } else {
        Err(format!("expected up to {MOST} letters, digits, `_`, `.` and `-`"))
    }
}

/// Number of existing lines to show.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Tail {
    All,
    Lines(u64),
}

/// A point in time, absolute or relative.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Since {
    At(Timestamp),
    Ago(Duration),
}

impl Since {
    pub fn at(self, now: Timestamp) -> Timestamp {
        match self {
            Self::At(time) => time,
            // Durations that exceed the range start at the earliest time.
            Self::Ago(span) => now.checked_sub(span).unwrap_or(Timestamp::MIN),
        }
    }
}

/// Parses a number of lines, or `all`.
pub fn tail(text: &str) -> Result<Tail, String> {
    match text {
        "all" | "-1" => Ok(Tail::All),
        number => number.parse().map(Tail::Lines).map_err(|_| "expected a number or all".into()),
    }
}

/// Parses an RFC 3339 time (local time if it has no zone), a date, UNIX seconds, or a duration
/// before now.
pub fn since(text: &str) -> Result<Since, String> {
    // `f64` also parses `nan` and `inf`.
    if let Some(seconds) = text.parse::<f64>().ok().filter(|seconds| seconds.is_finite()) {
        let time = Timestamp::from_nanosecond((seconds * 1e9) as i128);
        return time.map(Since::At).map_err(|_| "time out of range".into());
    }
    if let Some(time) = time_in(text, &TimeZone::system()) {
        return Ok(Since::At(time));
    }
    duration(text).map(Since::Ago).map_err(|_| {
        "expected a time such as 2026-01-02T15:04:05Z or a duration such as 10m".into()
    })
}

/// Parses a date with an optional time and zone; `zone` is the default zone.
fn time_in(text: &str, zone: &TimeZone) -> Option<Timestamp> {
    const DATE: usize = "2026-01-02".len();
    let civil = || text.parse::<civil::DateTime>().ok()?.to_zoned_datetime(zone.clone()).ok();
    // Docker accepts a zone directly after the date.
    let midnight = || {
        let (date, zone) = text.split_at_checked(DATE)?;
        format!("{date}T00:00{zone}").parse().ok()
    };
    text.parse().ok().or_else(|| civil().map(|time| time.timestamp())).or_else(midnight)
}

pub fn seconds(text: &str) -> Result<u32, String> {
    text.parse().map_err(|_| format!("{:?}: expected a whole number of seconds", shown(text)))
}

/// Parses a signal number (1 to 64) or name, with or without `SIG`.
pub fn signal(text: &str) -> Result<u32, String> {
    match weft_image::config::signal_number(text) {
        Some(number) => Ok(number.unsigned_abs()),
        None if text.parse::<i64>().is_ok() => Err("expected a signal number from 1 to 64".into()),
        None => Err(format!("{:?} is not a signal", shown(text))),
    }
}

/// Checks a platform, `OS/ARCHITECTURE[/VARIANT]`.
pub fn platform(text: &str) -> Result<String, String> {
    let platform: Platform =
        text.parse().map_err(|_| "expected OS/ARCHITECTURE[/VARIANT], such as linux/arm64")?;
    Ok(platform.to_string())
}

/// A command line given as a single value.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Words(pub Vec<String>);

/// Splits a command line like a shell, with quotes and backslashes but without expansion.
pub fn words(text: &str) -> Result<Words, String> {
    let mut words = Vec::new();
    let mut word: Option<String> = None;
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        match c {
            '\'' | '"' => {
                let word = word.get_or_insert_default();
                loop {
                    match chars.next() {
                        None => return Err("missing closing quote".into()),
                        Some(end) if end == c => break,
                        Some('\\') if c == '"' => word.extend(chars.next()),
                        Some(other) => word.push(other),
                    }
                }
            }
            '\\' => word.get_or_insert_default().extend(chars.next()),
            c if c.is_whitespace() => words.extend(word.take()),
            c => word.get_or_insert_default().push(c),
        }
    }
    words.extend(word);
    Ok(Words(words))
}
