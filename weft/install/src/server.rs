//! A host that the user has logged in to: its program and its daemon.

use std::{process::Stdio, time::Duration};

use sha2::{Digest as _, Sha256};
use weft_client::{Client, DEFAULT_HOST, Error, Login, once};
use weft_proto::v1;

use crate::{
    Result,
    facts::Facts,
    session::Session,
    source::{DIST_HINT, File, Release, about},
};

const UNIT: &str = include_str!("../../../deploy/weft.service");
/// Time for a daemon that listens to answer.
const ANSWER: Duration = Duration::from_secs(60);
/// `ufw limit` locks out a client at its sixth connection in 30 seconds.
const LOGIN_PAUSE: Duration = Duration::from_secs(7);

pub struct Server {
    pub facts: Facts,
    /// The daemon's last answer; empty without a daemon.
    pub info: v1::InfoResponse,
    client: Option<Client>,
    pub(crate) session: Session,
}

impl Server {
    /// Logs in, and looks at the host without changing it.
    pub async fn open(login: Login) -> Result<Self> {
        let session = Session::open(login, false).await?;
        let (facts, info) = Default::default();
        let mut server = Self { facts, info, client: None, session };
        server.look().await?;
        Ok(server)
    }

    pub fn login(&self) -> &Login {
        &self.session.login
    }

    pub fn name(&self) -> &str {
        self.login().name()
    }

    /// Returns the value of `--host` for the daemon.
    pub fn uri(&self) -> String {
        let is_default = DEFAULT_HOST.strip_prefix("unix://") == Some(&self.facts.socket);
        format!("ssh://{}{}", self.login(), if is_default { "" } else { &self.facts.socket })
    }

    pub fn refused(&self, why: impl std::fmt::Display) -> Error {
        Error::refused(self.name(), why)
    }

    pub fn is_running(&self) -> bool {
        self.client.is_some()
    }

    pub fn client(&self) -> Result<&Client> {
        self.client.as_ref().ok_or_else(|| self.refused("its daemon is not running"))
    }

    /// Returns the ID of the host's cluster.
    pub fn cluster(&self) -> Option<&str> {
        let is_told = self.is_running() && !self.info.locked;
        let id = if is_told { &self.info.cluster_id } else { &self.facts.stored_cluster };
        Some(id.as_str()).filter(|id| !id.is_empty())
    }

    /// Reads the facts again, and connects to the daemon if one listens.
    pub async fn look(&mut self) -> Result {
        (self.client, self.info) = Default::default();
        self.facts = Facts::parse(&self.step("facts").await?);
        if self.facts.socket.is_empty() {
            return Ok(());
        }
        let host = format!("--host=unix://{}", self.facts.socket);
        let line = shlex::try_join([&self.facts.program, &host, "system", "dial-stdio"]);
        let mut command = self.session.command(&line.map_err(|error| self.refused(error))?);
        // It would report the end of each daemon that is restarted.
        command.stderr(Stdio::null());
        let client = tokio::time::timeout(ANSWER, Client::through(&self.uri(), command)).await;
        self.client = Some(client.ok().and_then(Result::ok).ok_or_else(|| {
            self.refused("its daemon does not answer").or_hint("run `weft doctor` there")
        })?);
        self.ask().await
    }

    /// Updates [`Self::info`].
    pub async fn ask(&mut self) -> Result {
        let client = self.client()?;
        self.info = once!(client, self.name(), cluster.info(v1::InfoRequest {}))?;
        Ok(())
    }

    /// Returns whether the daemon runs exactly this program.
    pub async fn runs(&self, release: &Release) -> Result<bool> {
        let File { size, checksum, .. } = &release.program;
        Ok(self.step(&format!("runs {size} {checksum}")).await? == "yes")
    }

    /// Uploads the files beside the program, and returns the version that they report there.
    pub async fn upload(&self, release: &Release) -> Result<String> {
        let package = release.package.iter().map(|file| ("weft.deb", file));
        for (name, File { path, checksum, .. }) in package.chain([("weft", &release.program)]) {
            let file = tokio::fs::File::open(path).await.map_err(about(path))?;
            self.session.step(&format!("receive {name} {checksum}"), file).await?;
        }
        let why = match self.step(&format!("try {}", release.program.checksum)).await {
            Ok(said) => match said.split_whitespace().collect::<Vec<_>>()[..] {
                ["weft", version, ..] => return Ok(version.to_owned()),
                _ => "it is not Weft".to_owned(),
            },
            Err(Error::Refused { why, .. }) => why,
            Err(other) => return Err(other),
        };
        let path = release.path().display();
        Err(self.refused(format!("cannot use {path}: {why}")).or_hint(DIST_HINT))
    }

    /// Fails if the uploaded program finds a problem of the host.
    pub async fn examine(&self) -> Result {
        for line in self.step("doctor").await?.lines() {
            match line.split('\t').collect::<Vec<_>>()[..] {
                ["problem", check, text, fix] if check != "daemon" => {
                    return Err(self.refused(text).or_hint(format!("on that host: {fix}")));
                }
                [error] if error.starts_with("error: ") => return Err(self.refused(&error[7..])),
                _ => {}
            }
        }
        Ok(())
    }

    /// Removes the uploads, if the host can still be reached.
    pub async fn discard(&self) {
        let _ = self.step("discard").await;
    }

    /// Starts the daemon, from the upload if the host has no program.
    pub async fn start(&mut self, patience: Duration) -> Result {
        self.upload_unit().await?;
        self.restart("start", patience).await
    }

    /// Restarts the daemon from the upload. If that does not start, the host itself goes back.
    /// Otherwise [`Self::keep`] or [`Self::revert`] must follow.
    pub async fn switch(&mut self, patience: Duration) -> Result {
        self.upload_unit().await?;
        self.restart("switch", patience).await
    }

    pub async fn revert(&mut self, patience: Duration) -> Result {
        self.restart("revert", patience).await
    }

    /// Installs the uploaded package, which restarts the daemon.
    pub async fn install_package(&mut self, patience: Duration) -> Result {
        self.restart("package", patience).await
    }

    pub async fn keep(&self) -> Result {
        self.step("keep").await.map(drop)
    }

    async fn restart(&mut self, step: &str, patience: Duration) -> Result {
        let done = self.step(&format!("{step} {}", patience.as_secs())).await;
        done.and(self.look().await)
    }

    async fn boot_id(&self) -> Result<String> {
        self.session
            .output("cat /proc/sys/kernel/random/boot_id", tokio::io::empty())
            .await
            .map_err(|why| self.refused(why))
    }

    /// Reboots the host, and waits until its daemon answers after another boot.
    pub async fn reboot(&mut self, patience: Duration) -> Result {
        let (before, name) = (self.boot_id().await?, self.name().to_owned());
        // The end of the connection may come before that of the command, and looks like its failure.
        let asked = tokio::time::timeout(
            ANSWER,
            self.session
                .output("sh -c 'PATH=$PATH:/sbin; reboot 2>&1 || echo failed'", tokio::io::empty()),
        )
        .await;
        if let Some(why) = asked
            .ok()
            .and_then(std::result::Result::ok)
            .as_ref()
            .and_then(|said| said.strip_suffix("failed"))
            .filter(|it| !it.contains("Terminated"))
        {
            return Err(self.refused(format!("cannot reboot: {}", why.trim())));
        }
        let mut is_back = false;
        let look = async || {
            if !is_back {
                tokio::time::sleep(LOGIN_PAUSE).await;
                self.session = Session::open(self.login().clone(), true).await?;
                is_back = self.boot_id().await? != before;
                if !is_back {
                    return Err(self.refused("it has not rebooted"));
                }
            }
            self.look().await?;
            self.client().map(drop)
        };
        crate::wait::wait(&name, patience, look).await
    }

    async fn upload_unit(&self) -> Result {
        if self.facts.has_systemd {
            let words = format!("receive weft.service {}", hex::encode(Sha256::digest(UNIT)));
            self.session.step(&words, UNIT.as_bytes()).await?;
        }
        Ok(())
    }

    async fn step(&self, words: &str) -> Result<String> {
        self.session.step(words, tokio::io::empty()).await
    }
}
