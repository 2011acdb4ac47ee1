//! Credential helpers: programs named `docker-credential-NAME`.

use std::{
    io::{self, Read, Write},
    process::{Command, Stdio},
    sync::mpsc,
    thread,
    time::Duration,
};

use serde::{Deserialize, Serialize};

use super::{AuthError, Credentials};
use crate::{json, text::without_secrets};

/// User name that marks an identity token.
const TOKEN_USER: &str = "<token>";

pub(super) struct Helper {
    program: String,
    timeout: Duration,
}

#[derive(Serialize, Deserialize, Default)]
#[serde(rename_all = "PascalCase", default)]
struct Entry {
    #[serde(rename = "ServerURL")]
    server_url: String,
    username: String,
    secret: String,
}

/// Helpers exit with 1 for every failure, and all print this text if they do not know a host.
fn has_no_credentials(output: &str) -> bool {
    output == "credentials not found in native keychain"
}

impl Helper {
    pub(super) fn new(name: &str, timeout: Duration) -> Helper {
        Helper { program: format!("docker-credential-{name}"), timeout }
    }

    pub(super) fn get(&self, server: &str) -> Result<Option<Credentials>, AuthError> {
        let output = match self.run("get", server)? {
            Ok(output) => output,
            Err(reason) if has_no_credentials(&reason) => return Ok(None),
            Err(reason) => return Err(self.failed(reason)),
        };
        // The parser's error could quote the secret.
        let entry: Entry = json::from_slice(&output)
            .map_err(|_| self.failed("expected JSON with Username and Secret".to_owned()))?;
        if entry.secret.is_empty() {
            return Ok(None);
        }
        Ok(Some(match entry.username.as_str() {
            TOKEN_USER => Credentials::IdentityToken(entry.secret),
            _ => Credentials::Password { user: entry.username, password: entry.secret },
        }))
    }

    pub(super) fn store(&self, server: &str, credentials: &Credentials) -> Result<(), AuthError> {
        let (username, secret) = match credentials {
            Credentials::Password { user, password } => (user.clone(), password.clone()),
            Credentials::IdentityToken(token) | Credentials::RegistryToken(token) => {
                (TOKEN_USER.to_owned(), token.clone())
            }
        };
        let entry = Entry { server_url: server.to_owned(), username, secret };
        let text = serde_json::to_string(&entry).map_err(|error| self.failed(error.to_string()))?;
        let failed = |reason: String| self.failed(without_secrets(&reason, &[entry.secret]));
        self.run("store", &text)?.map_err(failed).map(drop)
    }

    /// Returns whether there was something to erase.
    pub(super) fn erase(&self, server: &str) -> Result<bool, AuthError> {
        match self.run("erase", server)? {
            Ok(_) => Ok(true),
            Err(reason) if has_no_credentials(&reason) => Ok(false),
            Err(reason) => Err(self.failed(reason)),
        }
    }

    /// Runs one action. The inner error is the output of a program that failed.
    fn run(&self, action: &str, input: &str) -> Result<Result<Vec<u8>, String>, AuthError> {
        let missing = |source| AuthError::HelperMissing { program: self.program.clone(), source };
        let mut child = Command::new(&self.program)
            .arg(action)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .map_err(missing)?;
        let written = child.stdin.take().map_or(Ok(()), |mut to| to.write_all(input.as_bytes()));
        let (stdout, (to, from)) = (child.stdout.take(), mpsc::channel());
        thread::spawn(move || {
            let mut output = Vec::new();
            let read = stdout.map_or(Ok(0), |mut stdout| stdout.read_to_end(&mut output));
            // Nobody waits for the output after the timeout.
            let _ = to.send(read.map(|_| output));
        });
        let Ok(output) = from.recv_timeout(self.timeout) else {
            // The helper may have ended in the meantime.
            let _ = child.kill().and_then(|()| child.wait());
            return Err(self.failed(format!("no answer in {:?}; is it locked?", self.timeout)));
        };
        let (status, output) = (child.wait().map_err(missing)?, output.map_err(missing)?);
        match written {
            // A helper may exit before it has read all input.
            Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
                return Err(self.failed(error.to_string()));
            }
            _ => {}
        }
        if status.success() {
            return Ok(Ok(output));
        }
        let said = without_secrets(&String::from_utf8_lossy(&output), &[]);
        let has_entry = said.to_lowercase().contains("\"secret\"");
        Ok(Err(if said.is_empty() || has_entry { status.to_string() } else { said }))
    }

    fn failed(&self, reason: String) -> AuthError {
        AuthError::Helper { program: self.program.clone(), reason }
    }
}
