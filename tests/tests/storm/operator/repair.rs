//! Repairs of a cluster that does not recover by itself: the operator types the harmless
//! commands that `doctor` prints, and takes back its own orders.

use std::sync::LazyLock;

use regex::Regex;

use super::world::{HOSTS, Node, World};

/// A command in the text of a fix.
static COMMAND: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"weft ([^;,:()`\n]+)").expect("a valid expression"));

impl World {
    pub fn repair(&self) {
        let cluster = self.nodes().ok();
        if let Some((manager, nodes)) = &cluster
            && self.readmit(*manager, nodes)
        {
            return;
        }
        for n in HOSTS.filter(|n| self.has_store(*n)) {
            let manager = cluster.as_ref().map_or(n, |it| it.0);
            // The managers that are in touch give the same advice.
            let is_in_touch = |it: &Node| it.host == n && it.status == "Ready";
            if n != manager && cluster.iter().any(|it| it.1.iter().any(is_in_touch)) {
                continue;
            }
            for fix in self.ask(n, "doctor --format {{.Fix}};{{.Text}}").stdout.lines() {
                // A fix lists alternatives.
                COMMAND.captures_iter(fix).any(|it| self.follow(n, manager, it[1].trim()));
            }
        }
        if let Some((manager, _)) = cluster {
            self.withdraw(manager);
        }
    }

    /// Types a command that `doctor` has printed on host `n`, unless it would give up records or
    /// managers. Returns whether it succeeded.
    fn follow(&self, n: usize, manager: usize, line: &str) -> bool {
        let with = |n: usize| line.replace("NODE", &format!("n{n}"));
        match Vec::from_iter(line.split(' ').filter(|word| *word != "--force"))[..] {
            ["cluster", "unlock"] => self.order_with_key(n, line),
            ["volume", "bind", volume, node] => {
                let mut keepers = self.keepers(volume).into_iter();
                keepers.any(|n| {
                    (node == "NODE" || node == format!("n{n}")) && self.order(manager, &with(n))
                })
            }
            ["volume", "forget", volume] => {
                self.witness.accounts.get(volume).is_none_or(|it| it.owed.count() == 0)
                    && self.order(manager, line)
            }
            ["volume", "move", _, "NODE"] => {
                HOSTS.into_iter().any(|n| self.order(manager, &with(n)))
            }
            ["node", "update", "--availability", "active", "NODE"] => {
                HOSTS.into_iter().all(|n| self.order(manager, &with(n)))
            }
            ["volume", "move", _, _] | ["node", "update", "--availability", "active", _] => {
                self.order(manager, line)
            }
            // `doctor` advises a demotion only to give the manager a new store.
            ["node", "demote", node] if node != "NODE" => {
                self.order(manager, line) && self.order(manager, &format!("node promote {node}"))
            }
            _ => false,
        }
    }

    /// Tries a command with each unlock key, the newest first.
    pub fn order_with_key(&self, n: usize, line: &str) -> bool {
        self.keys.iter().rev().any(|shown| {
            self.write("input", &shown.key);
            self.order(n, line)
        })
    }

    /// Joins the hosts that have left, were removed, or are younger than a restored backup, and
    /// removes their former entries. Returns whether there were any.
    fn readmit(&self, manager: usize, nodes: &[Node]) -> bool {
        let mut has_acted = false;
        for n in HOSTS {
            let info = self.ask(n, "info --format {{.Swarm.LocalNodeState}},{{.Swarm.NodeID}}");
            let Some((state, id)) = info.stdout.trim().split_once(',') else { continue };
            if info.code != 0 || state == "locked" {
                continue;
            }
            for former in nodes.iter().filter(|it| it.host == n && it.id != id) {
                has_acted |= self.order(manager, &format!("node rm --force {}", former.id));
            }
            if nodes.iter().all(|it| it.id != id)
                && let Some(invitation) = self.invitation(manager, "worker")
            {
                if state != "inactive" {
                    self.order(n, "cluster leave --force");
                }
                has_acted |= self.order(n, &format!("cluster join {invitation}"));
            }
        }
        has_acted
    }

    /// Takes back broken releases, and the constraints of published services that lack tasks.
    fn withdraw(&self, manager: usize) {
        let served = self.served(manager).unwrap_or_default();
        for service in served.iter().filter(|it| !it.is_complete) {
            let spec = self.ask(manager, &format!("service inspect {}", service.name)).stdout;
            let json: serde_json::Value = serde_json::from_str(&spec).unwrap_or_default();
            let task = &json[0]["Spec"]["TaskTemplate"];
            let rules = task["Placement"]["Constraints"].as_array().into_iter().flatten();
            let rules = rules.filter_map(|rule| Some(rule.as_str()?.replace(' ', "")));
            let mut flags = String::from_iter(rules.map(|rule| format!("--constraint-rm {rule} ")));
            if task.to_string().contains("BROKEN") {
                flags += "--env-rm BROKEN ";
            }
            if !flags.is_empty() {
                self.order(manager, &format!("service update --detach {flags}{}", service.name));
            }
        }
    }
}
