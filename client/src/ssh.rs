//! Connections through ssh(1), which runs `weft system dial-stdio` on the other host.

use std::{
    fmt, io,
    net::Ipv6Addr,
    num::NonZeroU16,
    os::{fd::OwnedFd, unix::net::UnixStream},
    str::FromStr,
};

use tokio::process::Command;
use tonic::transport::Channel;
use weft_proto::v1::{InfoRequest, cluster_service_client::ClusterServiceClient};

use crate::error::Error;

/// A destination of ssh: `[USER@]HOST[:PORT]`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Login {
    /// With its `@`, or empty.
    user: String,
    host: String,
    port: Option<NonZeroU16>,
    name: String,
}

impl FromStr for Login {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        const EXPECTED: &str = "expected [USER@]HOST[:PORT]";
        let text = text.strip_prefix("ssh://").unwrap_or(text);
        let (user, place) = text.split_at(text.rfind('@').map_or(0, |at| at + 1));
        let ipv6 = |text: &str| text.trim_matches(['[', ']']).parse::<Ipv6Addr>().ok();
        let (host, port) = match place.rsplit_once(':').filter(|_| ipv6(place).is_none()) {
            Some((host, port)) => (host, Some(port.parse().map_err(|_| EXPECTED)?)),
            None => (place, None),
        };
        let is_plain = |word: &str| {
            !word.is_empty()
                && !word.starts_with('-')
                && word.chars().all(|c| c.is_ascii_alphanumeric() || ".-_".contains(c))
        };
        let (host, mut name) = match ipv6(host) {
            _ if !user.split_terminator('@').all(is_plain) => return Err(EXPECTED),
            Some(address) => (address.to_string(), format!("[{address}]")),
            None if is_plain(host) => (host.to_owned(), host.to_owned()),
            None => return Err(EXPECTED),
        };
        name.extend(port.map(|port| format!(":{port}")));
        Ok(Self { user: user.to_owned(), host, port, name })
    }
}

impl fmt::Display for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.user, self.name)
    }
}

impl Login {
    /// Returns the login of `ssh://LOGIN[/SOCKET]`.
    pub fn of_uri(uri: &str) -> Option<Self> {
        uri.strip_prefix("ssh://")?.split('/').next()?.parse().ok()
    }

    /// Returns the host and the port.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the last arguments of ssh before the command.
    pub fn arguments(&self) -> Vec<String> {
        // In a URI, ssh takes neither an IPv6 address nor a user with a domain.
        if !self.host.contains(':') && self.user.matches('@').count() < 2 {
            return vec!["--".into(), format!("ssh://{self}")];
        }
        let port = self.port.map(|port| format!("-p{port}"));
        port.into_iter().chain(["--".into(), format!("{}{}", self.user, self.host)]).collect()
    }
}

pub(crate) async fn connect(uri: &str, address: &str) -> Result<Channel, Error> {
    let args = arguments(address).ok_or_else(|| {
        Error::usage("--host", format!("{uri:?}: expected ssh://[USER@]HOST[:PORT][/SOCKET]"))
    })?;
    let mut ssh = Command::new("ssh");
    ssh.args(args);
    through(uri, ssh).await
}

pub(crate) async fn through(uri: &str, ssh: Command) -> Result<Channel, Error> {
    let unreachable = |why: String| Error::unreachable(uri, why);
    let mut stream =
        Some(start(ssh).map_err(|error| unreachable(format!("cannot run ssh: {error}")))?);
    // A second login could ask for a password in the middle of the output.
    let channel = weft_identity::stream_channel(move || {
        std::future::ready(stream.take().ok_or_else(|| io::Error::other("ssh has exited")))
    });
    let answer = ClusterServiceClient::new(channel.clone()).info(InfoRequest {}).await;
    answer.map_err(|_| unreachable("no answer through ssh".to_owned()))?;
    Ok(channel)
}

fn arguments(address: &str) -> Option<Vec<String>> {
    let (login, socket) = address.split_once('/').unwrap_or((address, ""));
    let login: Login = login.parse().ok()?;
    let host = format!("--host=unix:///{socket}");
    let words = ["weft"].into_iter().chain((!socket.is_empty()).then_some(host.as_str()));
    let command = shlex::try_join(words.chain(["system", "dial-stdio"])).ok()?;
    Some([vec!["-T".into()], login.arguments(), vec![command]].concat())
}

/// Starts ssh, which ends when the returned stream is closed.
fn start(mut ssh: Command) -> io::Result<tokio::net::UnixStream> {
    let (ours, theirs) = UnixStream::pair()?;
    let theirs = OwnedFd::from(theirs);
    ssh.stdin(theirs.try_clone()?).stdout(theirs).spawn()?;
    ours.set_nonblocking(true)?;
    tokio::net::UnixStream::from_std(ours)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_stay_text() {
        let args = arguments("me@n1:2222/run/a b;c").unwrap();
        assert_eq!(args[2], "ssh://me@n1:2222");
        assert_eq!(
            shlex::split(&args[3]).unwrap(),
            ["weft", "--host=unix:///run/a b;c", "system", "dial-stdio"]
        );
        for bad in ["", "-v", "me@-v", "a b", "me@"] {
            assert_eq!(arguments(bad), None, "{bad}");
        }
    }
}
