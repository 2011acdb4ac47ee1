//! The proxies of `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY`, in the forms that Go accepts.

use std::sync::Arc;

use http::{HeaderValue, Uri};
use hyper_util::client::proxy::matcher::{Intercept, Matcher};

use super::{host, url};

/// Chooses the proxy of a URL. Loopback addresses never use one.
#[derive(Clone)]
pub(super) struct Proxies {
    matcher: Arc<Matcher>,
    /// Entries of `NO_PROXY`, in lower case. The matcher knows neither wildcards nor ports.
    exceptions: Arc<[String]>,
}

impl Proxies {
    /// Reads the variables through `variable`, in upper and in lower case.
    pub(super) fn new(variable: impl Fn(&str) -> Option<String>) -> Proxies {
        let read = |name: &str| {
            let mut values = [variable(name), variable(&name.to_lowercase())].into_iter().flatten();
            values.find(|value| !value.trim().is_empty()).unwrap_or_default()
        };
        let address = |name: &str| with_escaped_login(read(name).trim());
        let matcher = Matcher::builder()
            .all(address("ALL_PROXY"))
            .http(address("HTTP_PROXY"))
            .https(address("HTTPS_PROXY"));
        let exceptions = read("NO_PROXY").to_lowercase();
        let exceptions = exceptions.split(',').map(|entry| entry.trim().to_owned()).collect();
        Proxies { matcher: Arc::new(matcher.build_lossy()), exceptions }
    }

    pub(super) fn find(&self, to: &Uri) -> Option<Intercept> {
        let name = to.host()?.to_ascii_lowercase();
        let is_direct = host::is_loopback(&name)
            || self.exceptions.iter().any(|entry| covers(entry, &name, url::port(to)));
        if is_direct { None } else { self.matcher.intercept(to) }
    }

    /// Returns the proxy's login for a plain HTTP request. With TLS, the tunnel to the host has it.
    pub(super) fn authorization(&self, to: &Uri) -> Option<HeaderValue> {
        self.find(to).filter(|_| !url::is_https(to))?.basic_auth().cloned()
    }
}

/// Escapes the characters at which the matcher would end a login before the last `@`. It would take a
/// part of the password for the proxy's address, which errors name.
fn with_escaped_login(url: &str) -> String {
    let Some((before, address)) = url.rsplit_once('@') else { return url.to_owned() };
    let (scheme, login) = before.split_at(before.find("://").map_or(0, |at| at + "://".len()));
    let escapes = [("@", "%40"), ("#", "%23"), ("/", "%2F"), ("?", "%3F")];
    let escape = |text: String, (plain, escaped)| text.replace(plain, escaped);
    format!("{scheme}{}@{address}", escapes.into_iter().fold(login.to_owned(), escape))
}

/// Returns the `HOST:PORT` and the authorization of the plain HTTP proxy that the environment names
/// for TLS connections to another `HOST:PORT`.
pub fn tunnel_for(address: &str) -> Option<(String, String)> {
    let proxies = Proxies::new(|name| std::env::var(name).ok());
    let proxy = proxies.find(&format!("https://{address}").parse().ok()?)?;
    let uri = Some(proxy.uri()).filter(|it| it.scheme_str() == Some("http"))?;
    let login = proxy.basic_auth().and_then(|it| it.to_str().ok()).unwrap_or_default();
    Some((format!("{}:{}", uri.host()?, url::port(uri)), login.to_owned()))
}

/// Whether an entry of `NO_PROXY` applies to a host and port.
fn covers(entry: &str, name: &str, port: u16) -> bool {
    if entry == "*" {
        return true;
    }
    let pattern = host::without_port(entry);
    if entry[pattern.len()..].strip_prefix(':').is_some_and(|only| only.parse() != Ok(port)) {
        return false;
    }
    if let Some(ip) = host::address(name) {
        return host::address(pattern) == Some(ip) || host::in_network(ip, entry);
    }
    let domain = pattern.trim_start_matches('*').trim_start_matches('.');
    let rest = name.strip_suffix(domain).filter(|_| !domain.is_empty());
    rest.is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn find(variables: &[(&str, &str)], url: &str) -> Option<Intercept> {
        let variable = |name: &str| {
            variables.iter().find(|(key, _)| *key == name).map(|(_, value)| (*value).to_owned())
        };
        Proxies::new(variable).find(&url.parse().unwrap())
    }

    #[test]
    fn exceptions_have_the_forms_of_go() {
        for (list, url, is_direct) in [
            ("", "https://reg.corp.test", false),
            ("", "https://127.0.0.2", true),
            ("*", "https://10.1.2.3", true),
            ("a.test, *.Corp.test", "https://reg.corp.test", true),
            (".corp.test", "https://reg.corp.test:5000", true),
            ("corp.test", "https://reg.corp.test", true),
            ("corp.test", "https://mycorp.test", false),
            ("reg.corp.test:5000", "https://reg.corp.test:5000", true),
            ("reg.corp.test:5000", "https://reg.corp.test", false),
            ("*.corp.test:443", "https://reg.corp.test", true),
            ("10.1.0.0/16", "https://10.1.2.3:5000", true),
            ("10.1.2.3:5000", "https://10.1.2.3:5000", true),
            ("2.3", "https://10.1.2.3", false),
            ("fd00::1", "https://[fd00::1]", true),
            ("[fd00::1]:5000", "https://[fd00::1]:5000", true),
            ("fd00::/8", "https://[fd00::1]", true),
        ] {
            let found = find(&[("HTTPS_PROXY", "proxy.test:3128"), ("no_proxy", list)], url);
            assert_eq!(found.is_none(), is_direct, "{list} {url}");
        }
    }

    #[test]
    fn empty_variable_is_unset_and_password_may_have_an_at_sign() {
        let variables = [("HTTP_PROXY", ""), ("http_proxy", "http://ann:p@w@proxy.test:3128")];
        let proxy = find(&variables, "http://reg.test").unwrap();
        assert_eq!(proxy.uri(), "http://proxy.test:3128/");
        assert_eq!(proxy.basic_auth().unwrap(), "Basic YW5uOnBAdw==");

        let proxy =
            find(&[("HTTP_PROXY", "ann:a#b/c?d@proxy.test:3128")], "http://reg.test").unwrap();
        assert_eq!(proxy.uri(), "http://proxy.test:3128/");
        assert_eq!(proxy.basic_auth().unwrap(), "Basic YW5uOmEjYi9jP2Q=");
    }
}
