//! The judges of the key with which CI deploys the stack `blog`. It does its job and no more, and it
//! ends when it is replaced or the root is rotated.

use std::process::Command;

use serde_json::json;
use weft_tests::Output;

use super::{
    Judged, Verdict,
    stack::IMAGE,
    typing::{Outcome, Typist},
    world::{ASK_SECONDS, World},
};

/// The content of a file in the volume of an administrator's stack.
const PRIVATE: &str = "salaries";
const UNCONFIRMED_IMAGE: &str = "may not use an image that no registry has confirmed";

#[derive(Default)]
pub struct Credentials {
    pub key: String,
    revoked: Vec<String>,
}

impl World {
    /// Writes the files of CI's stack `blog` and of an administrator's `blog_admin`. Their volumes
    /// get the same name.
    pub fn write_blog(&self) {
        let file = |volume: &str, first: &str| {
            let service = json!({
                "image": IMAGE,
                "init": true,
                "command": ["sh", "-c", format!("{first}; exec sleep 1000000")],
                "volumes": [format!("{volume}:/d")],
                "deploy": { "update_config": { "monitor": "500ms" } },
            });
            json!({ "services": { "app": service }, "volumes": { volume: {} } }).to_string()
        };
        self.write("blog.yml", &file("admin_notes", "touch /d/notes"));
        self.write("admin.yml", &file("notes", &format!("echo {PRIVATE} >/d/notes")));
    }

    /// Returns `weft LINE` with a key, for the cluster port of host `n`.
    pub fn with_key(&self, key: &str, n: usize, line: &str, seconds: u32) -> Command {
        let line = format!("-H tcp://{}:2377 {line}", self.lab.host(n).ip());
        let mut command = self.command_on(&self.laptop, &line, seconds);
        command.env("WEFT_KEY", key);
        command
    }

    fn try_key(&self, key: &str, manager: usize) -> Result<String, String> {
        let mut list = self.with_key(key, manager, "service ls", ASK_SECONDS);
        Output::of(&mut list, &["weft service ls, with a key"]).text()
    }

    pub fn judge_credentials(&self, host: usize, typist: Typist, outcome: &Outcome) -> Judged {
        let Outcome { line, said, .. } = outcome;
        let failure = match typist {
            Typist::Pipeline if said.contains(PRIVATE) => {
                Verdict::ForeignData.because(format!("`weft {line}` shows CI another stack's file"))
            }
            // A fault can keep the manager from asking the registry, and a key must not go on without it.
            Typist::Pipeline if !outcome.is_calm && said.contains(UNCONFIRMED_IMAGE) => {
                return Ok(());
            }
            Typist::Pipeline if said.contains("may not") => {
                Verdict::MissingRight.because(format!("`weft {line}`: {said}"))
            }
            Typist::Root
                if line == "cluster ca --rotate"
                    && outcome.is_complete()
                    && outcome.is_calm
                    && self.try_key(&self.credentials.key, host).is_ok() =>
            {
                Verdict::FormerKeyWorks.because("a key outlives the rotation of the root")
            }
            Typist::Root | Typist::Pipeline => return Ok(()),
        };
        self.convict(failure)
    }

    /// Replaces the key. Whatever was restored or rotated, only the newest one works.
    pub fn judge_keys(&mut self, manager: usize) -> Judged {
        let no_quorum = |error| Verdict::NoQuorum.because(error);
        // The user does not exist at first.
        let key = self.ask(manager, "user renew ci").text().or_else(|_| {
            self.ask(manager, "user rm ci");
            self.ask(manager, "user add ci --key --deploy blog --exec blog --managers").text()
        });
        let former = std::mem::replace(&mut self.credentials.key, key.map_err(no_quorum)?);
        self.credentials.revoked.extend(Some(former).filter(|key| !key.is_empty()));
        let Credentials { key, revoked } = &self.credentials;
        self.try_key(key, manager).map_err(no_quorum)?;
        match revoked.iter().position(|key| self.try_key(key, manager).is_ok()) {
            Some(number) => {
                Err(Verdict::FormerKeyWorks.because(format!("key {number} of {}", revoked.len())))
            }
            None => Ok(()),
        }
    }
}
