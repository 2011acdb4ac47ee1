//! The judges of a round's end: `top` tells the truth, the cluster takes writes and serves once the
//! faults have ended, and each archive restores its records.

use std::{
    collections::BTreeMap,
    thread::sleep,
    time::{Duration, Instant},
};

use weft_tests::setting;

use super::{
    Judged, Verdict,
    stack::LEDGERS,
    world::{HOSTS, Node, World},
};

/// Time for which the cluster is left to itself before each round of repairs.
const REPAIR_AFTER: Duration = Duration::from_secs(5);
/// Time for which `top` may lag behind failing requests on a busy machine.
const TOP_LAG: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_millis(700);

/// A service that publishes a port and wants tasks.
pub struct Served {
    pub name: String,
    pub port: u16,
    pub is_complete: bool,
}

impl World {
    pub fn settle(&mut self) -> Judged {
        self.finish_commands()?;
        self.judge_top()?;
        let patience = Duration::from_secs(setting("WEFT_SETTLE_SECONDS").unwrap_or(120));
        self.mend(HOSTS);
        let (start, mut repaired) = (Instant::now(), Instant::now());
        loop {
            let is_late = start.elapsed() > patience;
            let outcome = self.works().and_then(|manager| {
                let listed = self.replicas(manager)?;
                self.intent.judge(&listed)?;
                self.try_archives(manager)?;
                self.judge_receiver(manager)?;
                self.judge_keys(manager)?;
                self.intent.settle(&listed);
                Ok(())
            });
            self.judge_records()?;
            let Err(failure) = outcome else { break };
            if is_late
                || failure.verdict == Verdict::FormerKeyWorks
                || failure.verdict == Verdict::BadBackup && self.archives.is_empty()
            {
                return self.judge_top().and(Err(failure));
            }
            if repaired.elapsed() > REPAIR_AFTER {
                self.log(&format!("  waiting: {}", failure.evidence));
                // Repairs could hide a lie.
                self.judge_top()?;
                self.mend(HOSTS);
                self.repair();
                repaired = Instant::now();
            }
            sleep(POLL);
        }
        for volume in LEDGERS {
            if !self.ledgers(volume).is_empty() {
                self.witness.resume(volume);
            }
        }
        self.is_calm = true;
        self.judge_guards()
    }

    /// Looks once whether all is well, and returns a manager.
    fn works(&self) -> Judged<usize> {
        for (volume, account) in &self.witness.accounts {
            if account.owed.count() > 0 && self.keepers(volume).is_empty() {
                return Err(Verdict::LostRecords.because(format!("no disk has all of {volume}")));
            }
        }
        let no_quorum = |error| Verdict::NoQuorum.because(error);
        let (manager, nodes) = self.nodes().map_err(no_quorum)?;
        let is_back = |it: &Node| it.status == "Ready" && it.manager_status != "Unreachable";
        if nodes.len() != HOSTS.count() || !nodes.iter().all(is_back) {
            return Err(Verdict::NodeStaysAway.because(format!("{nodes:?}")));
        }
        let down = |error| Verdict::ServiceStaysDown.because(error);
        let services = self.served(manager).map_err(no_quorum)?;
        if let Some(service) = services.iter().find(|it| !it.is_complete) {
            return Err(down(format!("{} lacks tasks, or is being updated", service.name)));
        }
        for (volume, suffix) in LEDGERS.into_iter().zip(["db", "store"]) {
            let wanted = services.iter().filter(|service| service.name.ends_with(suffix)).count();
            let running = self.ledgers(volume).len();
            if running != wanted {
                return Err(down(format!("{running} ledgers have {volume}, instead of {wanted}")));
            }
        }
        let write = format!("node update --label-add at={} {}", rand::random::<u32>(), nodes[0].id);
        self.ask(manager, &write).text().map_err(no_quorum)?;
        self.request_all(&nodes, &services).map_err(down)?;
        self.visit(&nodes).map_err(down)?;
        Ok(manager)
    }

    /// Fails if requests keep failing while `top` keeps saying that all is healthy.
    fn judge_top(&self) -> Judged {
        let lie = || {
            let (manager, nodes) = self.nodes().ok()?;
            let services = self.served(manager).ok()?;
            let error = self.request_all(&nodes, &services).err()?;
            let top = self.ask(manager, "top").stdout;
            top.contains("are healthy").then(|| format!("{error}, but top says:\n{top}"))
        };
        let start = Instant::now();
        while let Some(evidence) = lie() {
            if start.elapsed() > TOP_LAG {
                return Err(Verdict::FalseHealth.because(evidence));
            }
        }
        Ok(())
    }

    /// Restores each new archive under another name. One whose restore fails is tried again.
    fn try_archives(&mut self, manager: usize) -> Judged {
        while let Some((file, (volume, owed))) = self.archives.first_key_value() {
            let trial = format!("trial{}", rand::random::<u32>());
            let restored = self.ask(manager, &format!("volume restore {trial} {file}")).text();
            restored.map_err(|error| Verdict::BadBackup.because(error))?;
            // A drain may take the new volume to another node at once.
            let missing = self.copies(&trial, volume).iter().map(|it| owed.missing_in(it)).min();
            self.ask(manager, &format!("volume rm {trial}"));
            if missing != Some(0) {
                let all = owed.count();
                let evidence = format!("{file} lacks {} of {all} records", missing.unwrap_or(all));
                self.archives.clear();
                return Err(Verdict::BadBackup.because(evidence));
            }
            self.archives.pop_first();
        }
        Ok(())
    }

    pub fn served(&self, manager: usize) -> Result<Vec<Served>, String> {
        let service = |line: &str| {
            let words = Vec::from_iter(line.split_whitespace());
            let port = line.split_once("*:")?.1.split_once("->")?.0.parse().expect("a port");
            let (running, wanted) = words[3].split_once('/').expect("the column REPLICAS");
            let is_changing =
                ["updating", "rebalancing", "rollback started"].iter().any(|it| line.contains(it));
            let is_complete = running == wanted && !is_changing;
            (wanted != "0").then(|| Served { name: words[1].to_owned(), port, is_complete })
        };
        Ok(self.ask(manager, "service ls").text()?.lines().filter_map(service).collect())
    }

    /// Returns the number of replicas that Weft wants of each service.
    fn replicas(&self, manager: usize) -> Judged<BTreeMap<String, u64>> {
        let list = self.ask(manager, "service ls --format {{.Name}}/{{.Replicas}}").text();
        let list = list.map_err(|error| Verdict::NoQuorum.because(error))?;
        let entry = |line: &str| {
            let mut fields = line.split(['/', ' ']);
            Some((fields.next()?.to_owned(), fields.nth(1)?.parse().ok()?))
        };
        Ok(list.lines().filter_map(entry).collect())
    }

    /// Prints the state of a cluster that has failed.
    pub fn describe(&self) {
        for n in HOSTS.filter(|n| self.is_awake(*n)) {
            let found = self.ask(n, "doctor").stdout;
            let found = Vec::from_iter(found.lines().filter(|line| !line.starts_with("ok")));
            self.log(&format!("doctor on n{n}:\n{}", found.join("\n")));
        }
        if let Ok((manager, _)) = self.nodes() {
            for line in ["node ls", "service ls", "node ps n1 n2 n3", "volume ls", "volume moves"] {
                self.order(manager, line);
            }
        }
    }
}
