//! Types the commands of a script, and tells the judges how each has ended.

use std::{fs, process::Child};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use tempfile::NamedTempFile;

use super::{
    Judged, Verdict,
    records::Excuse,
    stack::LEDGERS,
    unlocking::UnlockKey,
    world::{HOSTS, World, number, service_of},
};

/// Time after which the operator stops waiting for a command, as for a task that no node can take.
const COMMAND_SECONDS: u32 = 25;
const NOWHERE: &str = "node.hostname==nowhere";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Typist {
    /// Root, on the socket of a host.
    Root,
    /// The key of CI, on the cluster port of a host.
    Pipeline,
}

/// A command that has been started.
pub struct Typed {
    host: usize,
    typist: Typist,
    line: String,
    child: Child,
    output: NamedTempFile,
    /// The hosts that had each ledger's volume when the command began.
    keepers: [Vec<usize>; LEDGERS.len()],
    /// No other command has run meanwhile, and no file was edited.
    pub is_alone: bool,
}

/// A command that has ended.
pub struct Outcome {
    pub line: String,
    /// `None` if the operator has stopped waiting.
    pub code: Option<i32>,
    /// The command's standard output and standard error.
    pub said: String,
    pub is_alone: bool,
    /// No fault has happened since the cluster last settled.
    pub is_calm: bool,
}

impl Outcome {
    /// Returns the command and its arguments, without the options that choose a node or a project.
    pub fn words(&self) -> Vec<&str> {
        let mut words = Vec::from_iter(self.line.split(' '));
        match words[..] {
            ["--node", ..] => drop(words.drain(..2)),
            ["compose", "-f", "stack.yml", "-p", "shop", ..] => drop(words.drain(1..5)),
            _ => {}
        }
        words
    }

    pub fn has(&self, word: &str) -> bool {
        self.line.split(' ').any(|own| own == word)
    }

    pub fn has_succeeded(&self) -> bool {
        self.code == Some(0)
    }

    /// Returns whether the command has waited for its work, and nothing can have undone that.
    pub fn is_complete(&self) -> bool {
        self.has_succeeded() && self.is_alone && !self.has("--detach")
    }

    /// A refusal changes nothing, but an error during a fault leaves the outcome open.
    pub fn is_unknown(&self) -> bool {
        self.code.is_none() || !self.has_succeeded() && !self.is_calm
    }

    /// Returns whether the command deploys the file of the stack `shop`.
    pub fn is_deployment(&self) -> bool {
        matches!(self.words()[..], ["stack", "deploy", .., "shop"] | ["compose", "up", ..])
    }

    /// Returns the outcome of a command that has run alone in a calm cluster.
    pub fn example(line: &str, code: i32) -> Self {
        Self {
            line: line.to_owned(),
            code: Some(code),
            said: String::new(),
            is_alone: true,
            is_calm: true,
        }
    }
}

impl World {
    pub fn start_command(&mut self, host: usize, typist: Typist, args: &[&str]) {
        if !self.is_awake(host) {
            return self.log("  skipped: the daemon is away");
        }
        let output = NamedTempFile::new_in(self.lab.dir()).expect("a file can be created");
        let file = || output.as_file().try_clone().expect("the file can be shared");
        let line = args.join(" ");
        let keepers = LEDGERS.map(|volume| self.keepers(volume));
        let mut command = match typist {
            Typist::Root => self.command(host, &line, COMMAND_SECONDS),
            Typist::Pipeline => self.with_key(&self.credentials.key, host, &line, COMMAND_SECONDS),
        };
        let child = command.stdout(file()).stderr(file()).spawn().expect("the command starts");
        let is_alone = self.typed.is_empty();
        self.typed.iter_mut().for_each(|other| other.is_alone = false);
        self.typed.push(Typed { host, typist, line, child, output, keepers, is_alone });
    }

    /// Waits for the running commands, and judges what they have done.
    pub fn finish_commands(&mut self) -> Judged {
        let mut ended = Vec::new();
        for mut typed in std::mem::take(&mut self.typed) {
            let outcome = self.wait_for(&mut typed);
            ended.push((typed, outcome));
        }
        for (typed, outcome) in &ended {
            if outcome.said.contains("panicked at") {
                return Err(Verdict::Panic.because(&outcome.said));
            }
            if let Some(shown) = UnlockKey::find_in(&outcome.said) {
                self.write("input", &shown.key);
                self.keys.push(shown);
            }
            self.has_new_root |= outcome.line.starts_with("cluster ca --rotate");
            self.excuse_losses(typed, outcome);
            self.intent.hears(outcome, &self.stack);
            self.guards.hears(outcome, &self.stack);
            self.judge_credentials(typed.host, typed.typist, outcome)?;
            self.judge_refusal(typed.host, outcome)?;
        }
        for (typed, outcome) in ended.iter().filter(|(_, outcome)| outcome.has_succeeded()) {
            let line = &outcome.line;
            self.note_success(typed.host, line);
            if outcome.is_calm
                && outcome.is_alone
                && let Some(rest) = self.left_undone(line)
            {
                return Err(
                    Verdict::FalseSuccess.because(format!("`weft {line}` succeeded, but {rest}"))
                );
            }
        }
        self.judge_records()?;
        if ended.is_empty() { Ok(()) } else { self.judge_guards() }
    }

    fn wait_for(&self, typed: &mut Typed) -> Outcome {
        // The timer of the command may have been stalled with its host.
        let _ = kill(Pid::from_raw(typed.child.id().cast_signed()), Signal::SIGCONT);
        let code = typed.child.wait().expect("the command is a child").code();
        let said = fs::read_to_string(&typed.output).unwrap_or_default();
        let end = code.map_or("interrupted".to_owned(), |code| code.to_string());
        self.log(&format!("  `on n{} weft {:.100}` -> {end}\n{said}", typed.host, typed.line));
        Outcome {
            line: typed.line.clone(),
            code,
            said,
            is_alone: typed.is_alone,
            is_calm: self.is_calm,
        }
    }

    fn excuse_losses(&mut self, typed: &Typed, outcome: &Outcome) {
        for (volume, before) in LEDGERS.into_iter().zip(&typed.keepers) {
            let now = self.keepers(volume);
            let emptied = Vec::from_iter(before.iter().copied().filter(|n| !now.contains(n)));
            self.witness.excuse(volume, Excuse::of(outcome, volume, typed.host, &emptied));
        }
    }

    /// Fails if a service has taken a constraint that no node meets, whoever has asked for it.
    fn judge_refusal(&self, host: usize, outcome: &Outcome) -> Judged {
        let ["service", "update", "--constraint-add", NOWHERE, service] = outcome.words()[..]
        else {
            return Ok(());
        };
        let spec = self.ask(host, &format!("service inspect {service}")).stdout;
        if outcome.is_calm && spec.contains(NOWHERE) {
            return Err(Verdict::StuckUpdate.because(format!("`weft {}` is stored", outcome.line)));
        }
        Ok(())
    }

    /// Returns what a command that waits for its work has not done.
    fn left_undone(&self, line: &str) -> Option<&'static str> {
        let still_runs = |service: &str| {
            let ledgers = LEDGERS.iter().flat_map(|volume| self.ledgers(volume));
            let runs = ledgers.filter_map(service_of).any(|name| name == service);
            // No command waits for a node that is away.
            let ready = self.nodes().ok()?.1.iter().filter(|it| it.status == "Ready").count();
            (ready == HOSTS.count() && runs).then_some("its ledger still runs")
        };
        match Vec::from_iter(line.split(' '))[..] {
            ["service", "scale", change] => still_runs(change.strip_suffix("=0")?),
            ["compose", .., "stop", "db"] => still_runs("shop_db"),
            ["volume", "move", volume @ ("data" | "files"), node] => {
                let is_owed = self.witness.accounts[volume].owed.count() > 0;
                (is_owed && !self.keepers(volume).contains(&number(node)))
                    .then_some("that node lacks the records")
            }
            _ => None,
        }
    }

    fn note_success(&mut self, host: usize, line: &str) {
        self.run.note_success(line);
        match Vec::from_iter(line.split(' '))[..] {
            ["cluster", "backup", _] => self.backed_up_on = Some(host),
            ["volume", "backup", .., "-o", file, volume] => {
                // The journal was last read before the command began.
                let owed = self.witness.accounts[volume].owed.clone();
                self.archives.insert(file.to_owned(), (volume.to_owned(), owed));
            }
            _ => {}
        }
    }
}
