//! One login to a host, which all commands there share: the user is asked once, and firewalls that
//! limit new connections see one.

use std::{net::IpAddr, process::Stdio};

use tempfile::TempDir;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, BufReader},
    process::{Child, Command},
};
use weft_client::{Error, Login};

use crate::Result;

const SCRIPT: &str = include_str!("host.sh");
/// Holds the login until this process ends. Like all commands here, it means the same to sh, csh and
/// fish.
const HOLD: &str = r#"sh -c 'echo; echo "weft-login $(id -u) $SSH_CONNECTION"; exec cat'"#;
const GREETING: &str = "weft-login ";

pub(crate) struct Session {
    pub login: Login,
    /// The host's own address of this connection.
    pub address: Option<IpAddr>,
    is_root: bool,
    _master: Child,
    dir: TempDir,
}

impl Session {
    /// Logs in. ssh may ask the user, and prints its own errors.
    /// `is_quiet` hides the errors of ssh, for a host that is expected to be away.
    pub async fn open(login: Login, is_quiet: bool) -> Result<Self> {
        let refused = |why: String| Error::refused(login.name(), why);
        // TMPDIR may be too long for the address of a socket.
        let dir = TempDir::with_prefix_in("weft-ssh.", "/tmp")
            .map_err(|source| Error::Io { what: "/tmp".into(), source })?;
        let mut ssh = ssh(&login, &dir, "yes");
        if is_quiet {
            ssh.stderr(Stdio::null());
        }
        let master = ssh.arg(HOLD).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        let mut master = master.map_err(|error| {
            refused(format!("cannot run ssh: {error}")).or_hint("install OpenSSH's client")
        })?;
        let mut lines = BufReader::new(master.stdout.as_mut().expect("a pipe")).lines();
        let mut next = async || lines.next_line().await.ok().flatten();
        let Some(first) = next().await else {
            let hint = format!("this must work: ssh {} true", login.arguments().join(" "));
            return Err(refused("cannot log in".into()).or_hint(hint));
        };
        let line = if first.is_empty() { next().await.unwrap_or_default() } else { first };
        let Some(greeting) = line.strip_prefix(GREETING) else {
            return Err(refused(format!("the login prints text of its own: {line:?}")).or_hint(
                "let files such as ~/.bashrc print only in interactive shells, or use another user",
            ));
        };
        let words = Vec::from_iter(greeting.split(' '));
        let address = words.get(3).and_then(|word| word.parse().ok());
        let session = Self { is_root: words[0] == "0", address, login, _master: master, dir };
        if !session.is_root {
            session.output("true", tokio::io::empty()).await.map_err(|why| {
                Error::refused(session.login.name(), format!("cannot become root: {why}")).or_hint(
                    "log in as root, or put `USER ALL=(root) NOPASSWD: ALL` into a file in /etc/sudoers.d",
                )
            })?;
        }
        Ok(session)
    }

    /// Returns a command that runs a line as root.
    pub fn command(&self, line: &str) -> Command {
        let mut command = ssh(&self.login, &self.dir, "no");
        command.arg(if self.is_root { line.to_owned() } else { format!("sudo -n {line}") });
        command
    }

    /// Runs a step of the script, whose `words` need no quotes, and returns its output.
    pub async fn step(&self, words: &str, input: impl AsyncRead + Unpin) -> Result<String> {
        // Only dd is sure to leave the rest of the input to the step.
        let read = format!("dd bs=1 count={} 2>/dev/null", SCRIPT.len());
        let line = format!(r#"sh -c 'eval "$({read})"' weft-install {words}"#);
        let output = self.output(&line, SCRIPT.as_bytes().chain(input)).await;
        output.map_err(|why| Error::refused(self.login.name(), why))
    }

    pub async fn output(
        &self,
        line: &str,
        mut input: impl AsyncRead + Unpin,
    ) -> std::result::Result<String, String> {
        let mut command = self.command(line);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().map_err(|error| format!("cannot run ssh: {error}"))?;
        let mut pipe = child.stdin.take().expect("a pipe");
        let send = async move {
            tokio::io::copy_buf(&mut BufReader::with_capacity(1 << 20, &mut input), &mut pipe).await
        };
        // A command that did not get all of its input fails, and knows better why.
        let (_, output) = tokio::join!(send, child.wait_with_output());
        let output = output.map_err(|error| format!("cannot run ssh: {error}"))?;
        let [out, err] = [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
        if output.status.success() {
            return Ok(out.trim_end_matches('\n').to_owned());
        }
        Err(match [out.trim(), err.trim()].into_iter().find(|text| !text.is_empty()) {
            Some(text) => text.replace('\r', "").replace('\n', "; "),
            None => format!("ssh ended with {}", output.status),
        })
    }

    /// Returns the name or address that the user's configuration of ssh gives the host.
    pub async fn configured_host(&self) -> Option<String> {
        self.login.configured("hostname").await
    }
}

fn ssh(login: &Login, dir: &TempDir, is_master: &str) -> Command {
    let socket = format!("-S{}/socket", dir.path().display());
    login.command(&[
        "-oControlPersist=no".to_owned(),
        format!("-oControlMaster={is_master}"),
        socket,
    ])
}
