//! Plays a script: gives the words with `@` their values, and carries out each step.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    thread::sleep,
    time::Duration,
};

use weft_tests::{TIMEOUT, eventually};

use super::{
    Failure, Judged, Run, Verdict,
    faults::Harm,
    stack::{IMAGE, LEDGERS},
    typing::{Outcome, Typist},
    world::{HOSTS, Node, World, number},
};

/// Plays a script on new hosts. A failure comes with the number of lines that were begun.
pub fn script(name: &str, lines: &[String], run: &Run) -> Result<(), (usize, Failure)> {
    let (mut begun, mut judged) = (0, Ok(()));
    let ended = catch_unwind(AssertUnwindSafe(|| {
        let mut world = World::new(name, run.clone());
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
        let lacks_host = step.starts_with("weft ") || step.starts_with("ci weft ");
        let step = if lacks_host { &format!("on @manager {step}") } else { step };
        let Some(step) = self.resolve(step) else {
            self.log("  skipped: no host has that role");
            return Ok(());
        };
        match Vec::from_iter(step.split_whitespace())[..] {
            ["on", host, "weft", ref args @ ..] => {
                self.type_in(number(host), Typist::Root, args)?
            }
            ["on", host, "ci", "weft", ref args @ ..] => {
                self.type_in(number(host), Typist::Pipeline, args)?
            }
            ["laptop", "weft", ref args @ ..] => self.maintain(args)?,
            ["quorum", "weft", ref args @ ..] => self.judge_quorum(args)?,
            ["edit", verb, part, ref args @ ..] => {
                self.typed.iter_mut().for_each(|typed| typed.is_alone = false);
                self.stack.edit(verb, part, args);
                self.write("stack.yml", &self.stack.file());
            }
            ["found", managers] => self.found(managers.parse().expect("a number of managers"))?,
            ["slow-stops"] => self.write("witness/slow", ""),
            ["wait", millis] => sleep(Duration::from_millis(millis.parse().expect("milliseconds"))),
            ["watch-release"] => self.watch_release()?,
            ["reopen"] => self.reopen_full_managers()?,
            ["settle"] => self.settle()?,
            ref words => self.fault(words)?,
        }
        Ok(())
    }

    fn type_in(&mut self, host: usize, typist: Typist, args: &[&str]) -> Judged {
        let in_background = args.strip_suffix(&["&"]);
        self.start_command(host, typist, in_background.unwrap_or(args));
        if in_background.is_some() { Ok(()) } else { self.finish_commands() }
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
        insist(1, &format!("alert add receiver http://{}/", weft_tests::Webhook::ADDRESS));
        let orders = [
            format!("service create --detach {}", self.stack.store()),
            "stack deploy -c stack.yml shop".to_owned(),
        ];
        for line in &orders {
            insist(1, line);
        }
        for line in &orders {
            self.intent.hears(&Outcome::example(line, 0), &self.stack);
            self.guards.hears(&Outcome::example(line, 0), &self.stack);
        }
        self.settle()?;
        for volume in LEDGERS {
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
                part @ ("db" | "web" | "job") => self.stack.service(part),
                "store" => self.stack.store(),
                "trio" => self.trio(),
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
    pub fn manager(&self) -> Option<usize> {
        let managers = HOSTS.filter(|n| self.is_awake(*n) && self.has_store(*n));
        managers.min_by_key(|n| self.harms.contains(&(*n, Harm::Offline)))
    }
}
