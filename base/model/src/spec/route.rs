//! Routes: the host names and paths under which the nodes serve a service on ports 80 and 443.

use std::{collections::BTreeSet, fmt, net::Ipv4Addr, time::Duration};

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use super::{Field, Invalid};
use crate::schema::is_default;

pub const HTTP_PORT: u16 = 80;
pub const HTTPS_PORT: u16 = 443;
/// Maximum number of routes of a service.
const ROUTES_MAX: usize = 100;
const HOST_MAX: usize = 253;
const LABEL_MAX: usize = 63;
const PATH_MAX: usize = 255;
const TIMEOUT_MAX: Duration = Duration::from_secs(24 * 3600);
/// Maximum length of a list of networks. The edge searches it for each request.
pub const PREFIXES_MAX: usize = 256;

/// Origin of the certificate of a route. Of those of one host, the smallest is used.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum RouteTls {
    /// The newest content of the secret with this name.
    Secret(String),
    Acme,
    /// Plain HTTP.
    Off,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "RouteSpec")]
pub struct Route {
    /// In lower case; `*` as the first label stands for any one label.
    pub host: String,
    /// Empty, or whole segments such as `/api`.
    pub path: String,
    /// TCP port of the tasks.
    pub port: u16,
    pub tls: RouteTls,
    /// `[SCHEME://]HOST[/PATH]` to which clients are sent; empty: the tasks answer.
    #[serde(default, skip_serializing_if = "is_default")]
    pub redirect: String,
    /// The clients that may use the route; empty: all.
    #[serde(default, skip_serializing_if = "is_default")]
    pub allow: Vec<IpNet>,
    /// Name of a secret with lines of `USER:PASSWORD`; empty: the route asks for none.
    #[serde(default, skip_serializing_if = "is_default")]
    pub basic_auth: String,
    /// Longest time from the end of a request to the head of its response.
    #[serde(default, skip_serializing_if = "is_default")]
    pub timeout: Option<Duration>,
}

/// Writes the name of the route, which is unique in the cluster.
impl fmt::Display for Route {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.host, self.path)
    }
}

impl Route {
    /// Splits a name, or the URL that a browser shows, into host and path as they are stored.
    pub fn split(name: &str) -> (String, String) {
        let url = name
            .split_once("://")
            .filter(|(it, _)| ["http", "https"].contains(&&*it.to_ascii_lowercase()));
        let name = url.map_or(name, |(_, rest)| rest);
        let (host, path) = name.split_at(name.find('/').unwrap_or(name.len()));
        let host = host.strip_suffix('.').unwrap_or(host);
        (host.to_ascii_lowercase(), path.trim_end_matches('/').to_owned())
    }

    pub fn url(&self) -> String {
        format!("{}://{self}", if self.tls == RouteTls::Off { "http" } else { "https" })
    }

    /// Returns whether the certificate is in the secret with this name.
    pub fn uses_secret(&self, name: &str) -> bool {
        matches!(&self.tls, RouteTls::Secret(own) if own.eq_ignore_ascii_case(name))
    }

    /// Returns the URL of the redirect.
    pub fn location(&self) -> Option<String> {
        Some(&self.redirect).filter(|to| !to.is_empty()).map(|to| match self.tls {
            _ if to.contains("://") => to.clone(),
            RouteTls::Off => format!("http://{to}"),
            RouteTls::Acme | RouteTls::Secret(_) => format!("https://{to}"),
        })
    }

    /// Returns the host of the routes that would get the requests without any route of this host.
    pub(crate) fn wildcard(&self) -> Option<String> {
        Some(format!("*.{}", self.host.split_once('.')?.1))
    }

    /// Returns whether the route has a password, which only a proxy can receive over HTTPS.
    pub fn needs_https_proxy(&self) -> bool {
        !self.basic_auth.is_empty() && self.tls == RouteTls::Off
    }

    pub fn is_guarded(&self) -> bool {
        !self.allow.is_empty() || !self.basic_auth.is_empty()
    }

    fn check_options(&self) -> Result<(), Invalid> {
        let invalid =
            |reason: &str, hint: &str| Err(Invalid::new(Field::Route, self, reason).hint(hint));
        if self.timeout > Some(TIMEOUT_MAX) {
            return invalid("the timeout is at most 24h", "leave it out for no limit");
        }
        if self.redirect.is_empty() {
            return Ok(());
        }
        let (host, path) = Self::split(&self.redirect);
        let to = Self { host, path, tls: RouteTls::Off, ..self.clone() };
        if to.check().is_err() || to.host.starts_with('*') {
            return invalid("the redirect is not HOST[/PATH]", "write it like shop.example.com");
        }
        if format!("{to}/").starts_with(&format!("{self}/")) {
            return invalid("redirects to itself", "name another host; HTTP goes to HTTPS anyway");
        }
        if self.is_guarded() {
            return invalid(
                "a redirect cannot be restricted",
                "restrict the route that it leads to",
            );
        }
        Ok(())
    }

    fn check(&self) -> Result<(), Invalid> {
        let invalid =
            |reason: &str, hint: &str| Err(Invalid::new(Field::Route, self, reason).hint(hint));
        let is_label = |label: &str| {
            (1..=LABEL_MAX).contains(&label.len())
                && label.trim_matches('-') == label
                && label.chars().all(|c| c.is_ascii_alphanumeric() || c == '-')
        };
        let is_segment = |segment: &str| {
            !["", ".", ".."].contains(&segment)
                && segment.chars().all(|c| c.is_ascii_alphanumeric() || "-._~@+".contains(c))
        };
        let name = self.host.strip_prefix("*.").unwrap_or(&self.host);
        if !name.is_ascii() {
            return invalid(
                "the host is not ASCII",
                "write it in Punycode, which begins with xn--",
            );
        }
        if name.contains(':') {
            let hint = "leave it out: routes use HTTP and HTTPS on ports 80 and 443";
            return invalid("the host has a scheme or a port", hint);
        }
        if name.len() > HOST_MAX || !name.split('.').all(is_label) {
            return invalid("the host is not a DNS name", "write it like shop.example.com");
        }
        if self.path.len() > PATH_MAX || !self.path.split('/').skip(1).all(is_segment) {
            let reason = format!("a path has at most {PATH_MAX} letters, digits and \"/-._~@+\"");
            return invalid(&reason, "write it like /api, which includes everything below it");
        }
        if self.tls != RouteTls::Off && name.parse::<Ipv4Addr>().is_ok() {
            return invalid("HTTPS needs a name, not an address", "use a name, or turn TLS off");
        }
        if self.tls == RouteTls::Acme && name != self.host {
            let hint = "give the route a certificate from a secret";
            return invalid("a certificate for a wildcard cannot be ordered", hint);
        }
        Ok(())
    }
}

/// Validates the routes of a service. `obstacle` is a reason why it can have none.
pub(super) fn check_routes(routes: &[Route], obstacle: Option<&str>) -> Result<(), Invalid> {
    if let Some(route) = routes.get(ROUTES_MAX) {
        let reason = format!("a service has at most {ROUTES_MAX} routes");
        return Err(Invalid::new(Field::Route, route, reason));
    }
    let mut seen = BTreeSet::new();
    for route in routes {
        route.check()?;
        route.check_options()?;
        let twice = (!seen.insert((&route.host, &route.path))).then_some("is given twice");
        if let Some(reason) = obstacle.or(twice) {
            return Err(Invalid::new(Field::Route, route, reason));
        }
    }
    Ok(())
}
