//! The operator's services: the stack `shop` with its edits, and `store`, which is in no stack.
//!
//! `db` is a ledger on the volume `data`, and `store` one on `files`. Each ledger publishes a fixed
//! port, so no command can ask for two of them on one volume. `job` and `side` share volumes on
//! purpose, and write other files.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

pub const REGISTRY: &str = "10.99.0.254:5000";
pub const IMAGE: &str = "10.99.0.254:5000/app:1";
/// The volumes of the ledgers, with their published ports.
pub const LEDGERS: [(&str, u16); 2] = [("data", 8001), ("files", 8002)];

pub struct Stack {
    /// The image that has the ledger.
    rootfs: String,
    witness: String,
    parts: BTreeMap<String, Value>,
    renamed: BTreeSet<String>,
    release: u32,
}

impl Stack {
    pub fn new(rootfs: String, witness: String) -> Self {
        let (parts, renamed) = Default::default();
        let mut stack = Self { rootfs, witness, parts, renamed, release: 0 };
        stack.edit("add", "db", &[]);
        stack.edit("add", "web", &[]);
        stack
    }

    /// Plays the step `edit VERB PART ARGS`.
    pub fn edit(&mut self, verb: &str, part: &str, args: &[&str]) {
        if verb == "add" {
            self.parts.insert(part.to_owned(), self.new_part(part));
            return;
        }
        let Some(service) = self.parts.get_mut(part) else { return };
        match (verb, args) {
            ("remove", []) => drop(self.parts.remove(part)),
            ("rename", []) => self.renamed = &self.renamed ^ &BTreeSet::from([part.to_owned()]),
            ("constrain", rules) => service["deploy"]["placement"]["constraints"] = json!(rules),
            ("share", [volume, mode]) => {
                service["volumes"] = json!([format!("{volume}:/d:{mode}")])
            }
            ("release", [order]) => {
                self.release += 1;
                service["environment"]["RELEASE"] = json!(self.release.to_string());
                service["deploy"]["update_config"]["order"] = json!(order);
            }
            _ => panic!("no such edit: {verb} {part} {args:?}"),
        }
    }

    /// Returns the present key of a part in the file.
    pub fn key(&self, part: &str) -> String {
        if self.renamed.contains(part) { format!("new{part}") } else { part.to_owned() }
    }

    /// Returns the stack file. JSON is YAML, too.
    pub fn file(&self) -> String {
        let services =
            BTreeMap::from_iter(self.parts.iter().map(|(part, it)| (self.key(part), it)));
        let volumes = BTreeMap::from(LEDGERS.map(|(name, _)| (name, json!({ "name": name }))));
        let networks = json!({ "default": { "attachable": true } });
        json!({ "services": services, "volumes": volumes, "networks": networks }).to_string()
    }

    /// Returns the arguments of `service create` for `store`.
    pub fn store(&self) -> String {
        let (Self { rootfs, witness, .. }, (volume, port)) = (self, LEDGERS[1]);
        format!(
            "--name store -p {port}:80 --hostname {{{{.Node.Hostname}}}} \
             -e SERVICE={{{{.Service.ID}}}} --mount src={volume},dst=/d \
             --mount type=bind,src={witness},dst=/witness --stop-grace-period 3s --restart-delay 500ms \
             --update-monitor 500ms --rollback-monitor 500ms {rootfs} ledger {volume}"
        )
    }

    fn new_part(&self, part: &str) -> Value {
        let (volume, port) = LEDGERS[0];
        let mut service = match part {
            "db" => json!({
                "image": self.rootfs,
                "command": ["ledger", volume],
                "hostname": "{{.Node.Hostname}}",
            "environment": { "SERVICE": "{{.Service.ID}}" },
                "ports": [format!("{port}:80")],
                "volumes": [format!("{volume}:/d"), format!("{}:/witness", self.witness)],
            }),
            "web" => json!({
                "image": IMAGE,
                "command": "sh -c 'echo web >/index.html; exec httpd -f -h /'",
                "init": true,
                "ports": ["8000:80"],
                "deploy": { "replicas": 2 },
            }),
            "job" => json!({
                "image": self.rootfs,
                "command": "sh -c 'touch /d/job; true'",
                "deploy": { "mode": "replicated-job" },
            }),
            "side" => json!({
                "image": self.rootfs,
                "command": "sh -c 'touch /d/side; exec sleep 1000000'",
                "init": true,
            }),
            _ => panic!("no such part: {part}"),
        };
        service["stop_grace_period"] = json!("3s");
        service["deploy"]["restart_policy"]["delay"] = json!("500ms");
        if part != "job" {
            service["deploy"]["update_config"] = json!({ "monitor": "500ms", "delay": "100ms" });
            service["deploy"]["rollback_config"] = json!({ "monitor": "500ms" });
        }
        service
    }
}
