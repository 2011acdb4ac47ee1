//! Connections through ssh(1), which runs `weft system dial-stdio` on the other host.

use std::{
    fmt, fs, io,
    io::Write as _,
    net::Ipv6Addr,
    num::NonZeroU16,
    os::{
        fd::OwnedFd,
        unix::{
            fs::{DirBuilderExt as _, MetadataExt as _},
            net::UnixStream,
        },
    },
    process::Stdio,
    str::FromStr,
    time::Duration,
};

use sha2::{Digest as _, Sha256};
use tokio::{
    io::{AsyncBufReadExt as _, BufReader},
    process::{Child, ChildStderr, Command},
};
use tonic::transport::Channel;
use weft_proto::v1::{InfoRequest, cluster_service_client::ClusterServiceClient};

use crate::error::Error;

const OPTIONS: [&str; 6] = [
    "-T",
    "-oRemoteCommand=none",
    "-oClearAllForwardings=yes",
    "-oConnectTimeout=60",
    "-oServerAliveInterval=15",
    "-oServerAliveCountMax=4",
];
/// For a host that has others to take its place.
const IMPATIENT: [&str; 2] = ["-oConnectTimeout=10", "-oServerAliveInterval=3"];
/// For the daemon of such a host, which may hang. It leaves time to type a passphrase.
const FIRST_ANSWER: Duration = Duration::from_secs(30);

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
    /// Returns ssh with the options of all our logins, and with `more`. The remote command comes next.
    pub fn command(&self, more: &[String]) -> Command {
        let mut ssh = Command::new("ssh");
        // The first value of an option counts.
        ssh.args(more).args(OPTIONS).args(self.arguments());
        ssh
    }

    /// Returns the value that the user's configuration gives to an option, whose name is in lower case.
    pub async fn configured(&self, option: &str) -> Option<String> {
        value_of(&self.configuration().await?, option).map(str::to_owned)
    }

    /// Returns all options that ssh would use for this login, one in each line.
    async fn configuration(&self) -> Option<String> {
        let mut ssh = Command::new("ssh");
        let output =
            ssh.arg("-G").args(self.arguments()).stdin(Stdio::null()).output().await.ok()?;
        output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Returns the options with which the commands of a minute share one login: firewalls limit new ones.
    async fn sharing(&self) -> Option<[String; 3]> {
        let configuration = self.configuration().await?;
        let own = value_of(&configuration, "controlpath");
        // ssh's own %C lacks the alias and the proxy, and a shared login checks no host key.
        let digest = hex::encode(Sha256::digest(format!("{self}\n{configuration}")));
        let user = nix::unistd::geteuid().as_raw();
        // TMPDIR may be too long for the address of a socket.
        let home =
            std::env::var("HOME").ok().filter(|it| it.len() < 35 && !it.contains([' ', '%', '"']));
        let dir = home
            .map_or_else(|| format!("/tmp/weft-ssh-{user}"), |home| format!("{home}/.ssh/weft"));
        let _ = fs::DirBuilder::new().mode(0o700).recursive(true).create(&dir);
        fs::symlink_metadata(&dir).ok().filter(|it| {
            own.is_none() && it.is_dir() && it.uid() == user && it.mode() & 0o077 == 0
        })?;
        Some([
            "-oControlMaster=auto".to_owned(),
            "-oControlPersist=60".to_owned(),
            format!("-oControlPath={dir}/{digest:.40}"),
        ])
    }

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

fn value_of<'a>(configuration: &'a str, option: &str) -> Option<&'a str> {
    configuration.lines().find_map(|line| line.strip_prefix(option)?.strip_prefix(' '))
}

pub(crate) async fn connect(uri: &str, address: &str, has_others: bool) -> Result<Channel, Error> {
    let (login, command) = remote(address).ok_or_else(|| {
        Error::usage("--host", format!("{uri:?}: expected ssh://[USER@]HOST[:PORT][/SOCKET]"))
    })?;
    let impatient = IMPATIENT.map(String::from).into_iter().filter(|_| has_others);
    let mut ssh = login
        .command(&Vec::from_iter(login.sharing().await.into_iter().flatten().chain(impatient)));
    ssh.arg(command);
    if !has_others {
        return through(uri, ssh).await;
    }
    ssh.stderr(Stdio::piped());
    let answer = tokio::time::timeout(FIRST_ANSWER, through(uri, ssh)).await;
    answer.unwrap_or_else(|_| Err(Error::unreachable(uri, "no answer through ssh")))
}

pub(crate) async fn through(uri: &str, ssh: Command) -> Result<Channel, Error> {
    let unreachable = |why: String| Error::unreachable(uri, why);
    let (stream, mut child) =
        start(ssh).map_err(|error| unreachable(format!("cannot run ssh: {error}")))?;
    let failure = child.stderr.take().map(|output| tokio::spawn(failure_in(output)));
    let mut stream = Some(stream);
    // A second login could ask for a password in the middle of the output.
    let channel = weft_identity::stream_channel(move || {
        std::future::ready(stream.take().ok_or_else(|| io::Error::other("ssh has exited")))
    });
    let answer = ClusterServiceClient::new(channel.clone()).info(InfoRequest {}).await;
    if answer.is_ok() {
        return Ok(channel);
    }
    let ended = tokio::time::timeout(Duration::from_secs(1), child.wait()).await;
    if let Some(failure) = failure
        && let Ok(Ok(Some(why))) = tokio::time::timeout(Duration::from_secs(1), failure).await
    {
        return Err(unreachable(why));
    }
    Err(unreachable(
        match ended.ok().and_then(|it| it.ok()?.code()) {
            Some(255) => "ssh has failed",
            Some(127) => "the host's PATH lacks `weft`",
            _ => "no answer through ssh",
        }
        .to_owned(),
    ))
}

/// Returns the error that ssh or the remote program prints: the command may yet succeed on another
/// host. Other lines, such as the instructions of a login, are passed on.
async fn failure_in(output: ChildStderr) -> Option<String> {
    let mut lines = BufReader::new(output).split(b'\n');
    let mut failure = None;
    while let Ok(Some(line)) = lines.next_segment().await {
        let line = String::from_utf8_lossy(&line);
        if let Some(why) = line.strip_prefix("error: ").or(line.strip_prefix("ssh: ")) {
            failure = Some(why.trim().replace("cannot reach the daemon: ", ""));
        } else if !line.starts_with("hint: ") {
            let _ = writeln!(io::stderr(), "{line}");
        }
    }
    failure
}

fn remote(address: &str) -> Option<(Login, String)> {
    let (login, socket) = address.split_once('/').unwrap_or((address, ""));
    let login: Login = login.parse().ok()?;
    let host = format!("--host=unix:///{socket}");
    let words = ["weft"].into_iter().chain((!socket.is_empty()).then_some(host.as_str()));
    let command = shlex::try_join(words.chain(["system", "dial-stdio"])).ok()?;
    Some((login, command))
}

/// Starts ssh, which ends when the returned stream is closed.
fn start(mut ssh: Command) -> io::Result<(tokio::net::UnixStream, Child)> {
    let (ours, theirs) = UnixStream::pair()?;
    let theirs = OwnedFd::from(theirs);
    let child = ssh.stdin(theirs.try_clone()?).stdout(theirs).spawn()?;
    ours.set_nonblocking(true)?;
    Ok((tokio::net::UnixStream::from_std(ours)?, child))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn arguments(address: &str) -> Option<Vec<String>> {
        remote(address).map(|(login, command)| {
            [vec![OPTIONS[0].into()], login.arguments(), vec![command]].concat()
        })
    }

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
