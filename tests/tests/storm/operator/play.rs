//! Plays a script: gives the words with `@` their values, types the commands, and notes what each
//! has promised.

use std::{
    fs,
    panic::{AssertUnwindSafe, catch_unwind},
    process::Child,
    thread::sleep,
    time::Duration,
};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use tempfile::NamedTempFile;
use weft_tests::{TIMEOUT, eventually};

use super::{
    Failure, Judged, Verdict,
    faults::Harm,
    stack::{IMAGE, LEDGERS},
    world::{HOSTS, Node, World, number},
};

/// Time after which the operator stops waiting for a command, as for a task that no node can take.
const COMMAND_SECONDS: u32 = 12;
const UNLOCK_KEY: &str = "WFTKEY-";

/// A command that has been started.
pub struct Typed {
    host: usize,
    line: String,
    child: Child,
    output: NamedTempFile,
}

/// Plays a script on new hosts. A failure comes with the number of lines that were begun.
pub fn script(name: &str, lines: &[String]) -> Result<(), (usize, Failure)> {
    let (mut begun, mut judged) = (0, Ok(()));
    let ended = catch_unwind(AssertUnwindSafe(|| {
        let mut world = World::new(name);
        let last = lines.last().is_some_and(|it| it != "settle").then_some("settle");
        judged = lines.iter().map(String::as_str).chain(last).try_for_each(|line| {
            begun += 1;
            line.split("; ").try_for_each(|step| world.step(step))?;
            world.finish_commands()
        });
        if judged.is_err() {
            world.describe();
            world.lab.keep_logs();
        }
    }));
    let ended = ended.map_err(|_| Verdict::Panic.because("see above"));
    judged.and(ended).map_err(|failure| (begun, failure))
}

impl World {
    fn step(&mut self, step: &str) -> Judged {
        self.log(step);
        let step = if step.starts_with("weft ") { &format!("on @manager {step}") } else { step };
        let Some(step) = self.resolve(step) else {
            self.log("  skipped: no host has that role");
            return Ok(());
        };
        match Vec::from_iter(step.split_whitespace())[..] {
            ["on", host, "weft", ref args @ .., "&"] => self.start_command(number(host), args),
            ["on", host, "weft", ref args @ ..] => {
                self.start_command(number(host), args);
                self.finish_commands()?;
            }
            ["edit", verb, part, ref args @ ..] => {
                self.stack.edit(verb, part, args);
                self.write("stack.yml", &self.stack.file());
            }
            ["found", managers] => self.found(managers.parse().expect("a number of managers"))?,
            ["slow-stops"] => self.write("witness/slow", ""),
            ["wait", millis] => sleep(Duration::from_millis(millis.parse().expect("milliseconds"))),
            ["settle"] => self.settle()?,
            ref words => self.fault(words)?,
        }
        Ok(())
    }

    /// Creates the cluster, its services, and a first backup of everything.
    fn found(&mut self, managers: usize) -> Judged {
        self.mend(HOSTS);
        self.ask(1, "cluster init --advertise-addr vpn0 --allow-faults").ok();
        // On a busy machine, a command may meet an election.
        let insist = |n, line: &str| eventually(line, TIMEOUT, || self.ask(n, line).text());
        insist(1, "load -i image.tar");
        insist(1, &format!("push {IMAGE}"));
        let role = |n| if n <= managers { "manager" } else { "worker" };
        for (n, invitation) in [2, 3].map(|n| (n, self.invitation(1, role(n)))) {
            insist(n, &format!("cluster join {}", invitation.expect("a join token")));
        }
        insist(1, "stack deploy --detach -c stack.yml shop");
        insist(1, &format!("service create --detach {}", self.stack.store()));
        self.settle()?;
        for (volume, _) in LEDGERS {
            self.step(&format!("weft volume backup -o {volume}.tar {volume} &"))?;
        }
        self.step("weft cluster backup cluster.backup")
    }

    fn resolve(&self, step: &str) -> Option<String> {
        let mut pieces = step.split('@');
        let mut done = pieces.next()?.to_owned();
        let node = |is_it: fn(&Node) -> bool| {
            Some(format!("n{}", self.nodes().ok()?.1.into_iter().find(is_it)?.host))
        };
        for piece in pieces {
            let end = piece.find(|it: char| !it.is_ascii_lowercase()).unwrap_or(piece.len());
            let value = match &piece[..end] {
                "manager" => format!("n{}", self.manager()?),
                "leader" => node(|it| it.manager_status == "Leader")?,
                "worker" => node(|it| it.manager_status.is_empty())?,
                // The host on which the volume was last written.
                volume @ ("data" | "files") => self.witness.accounts[volume].node.clone(),
                part @ ("db" | "web" | "job") => format!("shop_{}", self.stack.key(part)),
                "store" => self.stack.store(),
                "image" => IMAGE.to_owned(),
                "plugin" => self.plugin(),
                "invitation" => self.invitation(self.manager()?, "worker")?,
                // The state directory of the host after `on`.
                "state" => {
                    self.lab.host(number(done.split(' ').nth(1)?)).state_dir().display().to_string()
                }
                name => panic!("no such word: @{name}"),
            };
            done = done + &value + &piece[end..];
        }
        Some(done)
    }

    /// Chooses a manager without a call, which would keep two commands from starting together.
    fn manager(&self) -> Option<usize> {
        let managers = HOSTS.filter(|n| self.is_awake(*n) && self.has_store(*n));
        managers.min_by_key(|n| self.harms.contains(&(*n, Harm::Offline)))
    }

    fn start_command(&mut self, host: usize, args: &[&str]) {
        if !self.is_awake(host) {
            return self.log("  skipped: the daemon is away");
        }
        let output = NamedTempFile::new_in(self.lab.dir()).expect("a file can be created");
        let file = || output.as_file().try_clone().expect("the file can be shared");
        let line = args.join(" ");
        let child =
            self.command(host, &line, COMMAND_SECONDS).stdout(file()).stderr(file()).spawn();
        self.typed.push(Typed { host, line, child: child.expect("the command starts"), output });
    }

    /// Waits for the running commands, and judges what the ledgers have reported meanwhile.
    pub fn finish_commands(&mut self) -> Judged {
        let is_undisturbed = self.is_calm && self.typed.len() == 1;
        let mut succeeded = Vec::new();
        for Typed { host, line, mut child, output } in std::mem::take(&mut self.typed) {
            // The timer of the command may have been stalled with its host.
            let _ = kill(Pid::from_raw(child.id().cast_signed()), Signal::SIGCONT);
            let code = child.wait().expect("the command is a child").code();
            let said = fs::read_to_string(output).unwrap_or_default();
            let end = code.map_or("interrupted".to_owned(), |code| code.to_string());
            self.log(&format!("  `on n{host} weft {line:.100}` -> {end}\n{said}"));
            if said.contains("panicked at") {
                return Err(Verdict::Panic.because(said));
            }
            if let Some(key) = said.split_whitespace().find(|it| it.starts_with(UNLOCK_KEY)) {
                self.write("input", key);
                self.keys.push(key.to_owned());
            }
            self.has_new_root |= line.starts_with("cluster ca --rotate");
            // A refusal changes nothing, but an error during a fault leaves the outcome open.
            if code.is_none_or(|code| code == 0) || !self.is_calm {
                let skipped = if line.starts_with("--node") { 2 } else { 0 };
                // After a restore on another node, the former copy keeps its name.
                let suffix = if said.contains("is not used any more") { "" } else { ".replaced-" };
                let aside = self.witness.accounts.iter().filter(|(volume, account)| {
                    let mut copies = self.copies(&format!("{volume}{suffix}"), volume).into_iter();
                    copies.any(|copy| account.owed.missing_in(&copy) == 0)
                });
                let aside = Vec::from_iter(aside.map(|(volume, _)| *volume));
                self.witness.hears(&Vec::from_iter(line.split(' ').skip(skipped)), &aside);
            }
            if code == Some(0) {
                succeeded.push((host, line));
            }
        }
        for (host, line) in succeeded {
            self.note_success(host, &line);
            if is_undisturbed && let Some(rest) = self.left_undone(host, &line) {
                return Err(
                    Verdict::FalseSuccess.because(format!("`weft {line}` succeeded, but {rest}"))
                );
            }
        }
        self.witness.judge()
    }

    /// Returns what a command that waits for its work has not done.
    fn left_undone(&self, host: usize, line: &str) -> Option<&'static str> {
        match Vec::from_iter(line.split(' '))[..] {
            ["service", "scale", change] => {
                let service = change.strip_suffix("=0")?;
                let ledgers = LEDGERS.iter().flat_map(|(volume, _)| self.ledgers(volume));
                let variables = String::from_iter(
                    ledgers.flat_map(|pid| fs::read_to_string(format!("/proc/{pid}/environ"))),
                );
                let id = self
                    .ask(host, &format!("service inspect -f {{{{.ID}}}} {service}"))
                    .text()
                    .ok()?;
                // No command waits for a node that is away.
                let ready = self.nodes().ok()?.1.iter().filter(|it| it.status == "Ready").count();
                (ready == HOSTS.count() && variables.contains(&id))
                    .then_some("its ledger still runs")
            }
            ["volume", "move", volume @ ("data" | "files"), node] => {
                let is_owed = self.witness.accounts[volume].owed.count() > 0;
                (is_owed && !self.keepers(volume).contains(&number(node)))
                    .then_some("that node lacks the records")
            }
            _ => None,
        }
    }

    fn note_success(&mut self, host: usize, line: &str) {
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
