//! The operator's services: the stack `shop` with its edits, and `store`, which is in no stack.
//!
//! `db` is a ledger on the volume `data`, and `store` one on `files`. `web` has a route, a health
//! check, a secret and a relative mount, and waits for `migrate`. `job` and `side` share volumes on
//! purpose, and write other files. Weft chooses the published ports, so no clash of ports prevents a
//! second writer.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

pub const REGISTRY: &str = "10.99.0.254:5000";
pub const IMAGE: &str = "10.99.0.254:5000/app:1";
/// The volumes of the ledgers.
pub const LEDGERS: [&str; 2] = ["data", "files"];
pub const SITE: &str = "shop.test";
/// The first three numbers of the addresses in the stack's network.
pub const SUBNET: &str = "10.20.0.";

/// The restrictions in the stack file.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Restrictions {
    /// Only an office may see `/admin`, no member may connect to `web`, and `db` reaches no node.
    All,
    /// The same, but the office's address is commented out.
    EmptyAllow,
    None,
}

pub struct Stack {
    pub restrictions: Restrictions,
    /// The image that has the ledger.
    rootfs: String,
    witness: String,
    parts: BTreeMap<String, Value>,
    renamed: BTreeSet<String>,
    release: u32,
    /// The `failure_action` of `web`, while the migration in the file cannot succeed.
    failure_action: Option<String>,
}

impl Stack {
    pub fn new(rootfs: String, witness: String) -> Self {
        let mut stack = Self {
            rootfs,
            witness,
            parts: BTreeMap::new(),
            renamed: BTreeSet::new(),
            release: 0,
            failure_action: None,
            restrictions: Restrictions::All,
        };
        stack.edit("add", "migrate", &[]);
        stack.edit("add", "db", &[]);
        stack.edit("add", "web", &[]);
        stack
    }

    /// Plays the step `edit VERB PART ARGS`.
    pub fn edit(&mut self, verb: &str, part: &str, args: &[&str]) {
        if verb == "restrict" {
            self.restrictions = match part {
                "all" => Restrictions::All,
                "empty" => Restrictions::EmptyAllow,
                "none" => Restrictions::None,
                _ => panic!("no such restrictions: {part}"),
            };
            return;
        }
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
            ("tune", []) => {
                let command = service["command"].as_array_mut().expect("a list of arguments");
                command.push(json!("--faster"));
            }
            ("release", [order]) => {
                self.release += 1;
                service["environment"]["RELEASE"] = json!(self.release.to_string());
                service["deploy"]["update_config"]["order"] = json!(order);
            }
            ("fail", [action]) => {
                self.release += 1;
                self.failure_action = Some((*action).to_owned());
            }
            ("cure", []) => self.failure_action = None,
            _ => panic!("no such edit: {verb} {part} {args:?}"),
        }
    }

    /// Returns the present key of a part in the file.
    fn key(&self, part: &str) -> String {
        if self.renamed.contains(part) { format!("new{part}") } else { part.to_owned() }
    }

    /// Returns the present name of a part's service.
    pub fn service(&self, part: &str) -> String {
        format!("shop_{}", self.key(part))
    }

    pub fn has(&self, part: &str) -> bool {
        self.parts.contains_key(part)
    }

    /// Returns the services of the file with their numbers of replicas, without the jobs.
    pub fn replicas(&self) -> BTreeMap<String, u64> {
        let replicas = |(part, service): (&String, &Value)| {
            Some((self.service(part), service["deploy"]["replicas"].as_u64()?))
        };
        self.parts.iter().filter_map(replicas).collect()
    }

    /// Returns the value of `SCHEMA` that `web` has, while the migration in the file cannot succeed.
    pub fn failing_schema(&self) -> Option<u32> {
        self.failure_action.as_ref().map(|_| self.release)
    }

    pub fn is_valid(&self) -> bool {
        self.restrictions != Restrictions::EmptyAllow
    }

    /// Returns a part with the settings that depend on the rest of the file.
    fn complete(&self, part: &str) -> Value {
        let mut service = self.parts[part].clone();
        service["hostname"] = json!("{{.Node.Hostname}}");
        let is_restricted = self.restrictions != Restrictions::None;
        match part {
            "web" => {
                let mut admin =
                    json!({ "name": format!("{SITE}/admin"), "port": 80, "tls": false });
                match self.restrictions {
                    Restrictions::All => admin["allow"] = json!(["192.0.2.0/24"]),
                    Restrictions::EmptyAllow => admin["allow"] = Value::Null,
                    Restrictions::None => {}
                }
                service["x-weft-routes"] =
                    json!([{ "name": SITE, "port": 80, "tls": false }, admin]);
                if is_restricted {
                    service["x-weft-accept"] = json!([]);
                }
            }
            "db" if is_restricted => {
                let clients = Vec::from_iter(self.has("web").then(|| self.key("web")));
                service["x-weft-accept"] = json!(clients);
                service["x-weft-egress"] = json!(["0.0.0.0/0"]);
            }
            "migrate" => service["environment"]["RELEASE"] = json!(self.release.to_string()),
            _ => {}
        }
        match (part, &self.failure_action) {
            ("migrate", Some(_)) => service["command"] = json!("false"),
            ("web", Some(action)) => {
                service["environment"]["SCHEMA"] = json!(self.release.to_string());
                service["deploy"]["update_config"]["failure_action"] = json!(action);
            }
            _ => {}
        }
        // The judges tell the services of processes by this.
        service["environment"]["SERVICE"] = json!(self.service(part));
        service
    }

    /// Returns the stack file. JSON is YAML, too.
    pub fn file(&self) -> String {
        let services = BTreeMap::from_iter(
            self.parts.keys().map(|part| (self.key(part), self.complete(part))),
        );
        let volumes = BTreeMap::from(LEDGERS.map(|name| (name, json!({ "name": name }))));
        let networks = json!({ "default": {
            "attachable": true,
            "driver_opts": { "encrypted": "" },
            "ipam": { "config": [{ "subnet": format!("{SUBNET}0/24") }] },
        } });
        let secrets = json!({ "password": { "file": "password" } });
        json!({ "services": services, "volumes": volumes, "networks": networks, "secrets": secrets })
            .to_string()
    }

    /// Returns the arguments of `service create` for `store`.
    pub fn store(&self) -> String {
        let Self { rootfs, witness, .. } = self;
        let volume = LEDGERS[1];
        format!(
            "--name store -p 80 --hostname {{{{.Node.Hostname}}}} \
             -e SERVICE=store --mount src={volume},dst=/d \
             --mount type=bind,src={witness},dst=/witness --stop-grace-period 3s --restart-delay 500ms \
             --update-monitor 500ms --rollback-monitor 500ms {rootfs} ledger {volume}"
        )
    }

    fn new_part(&self, part: &str) -> Value {
        let volume = LEDGERS[0];
        let mut service = match part {
            "db" => json!({
                "image": self.rootfs,
                "command": ["ledger", volume],
                "ports": ["80"],
                "deploy": { "replicas": 1 },
                "volumes": [format!("{volume}:/d"), format!("{}:/witness", self.witness)],
            }),
            "web" => json!({
                "image": IMAGE,
                "command": "sh -c 'cp -rL /site /www; exec httpd -f -h /www'",
                "init": true,
                "ports": ["80"],
                "volumes": ["./site:/site:ro"],
                "secrets": ["password"],
                "depends_on": { "migrate": { "condition": "service_completed_successfully" } },
                "healthcheck": {
                    "test": ["CMD", "wget", "-qO-", "http://127.0.0.1/"],
                    "interval": "5s",
                    "start_period": "30s",
                    "start_interval": "300ms",
                },
                "deploy": { "replicas": 2 },
            }),
            "job" | "migrate" => json!({
                "image": self.rootfs,
                "command": "sh -c 'touch /d/job; true'",
                "deploy": { "mode": "replicated-job" },
            }),
            "side" => json!({
                "image": self.rootfs,
                "command": "sh -c 'touch /d/side; exec sleep 1000000'",
                "deploy": { "replicas": 1 },
                "init": true,
            }),
            _ => panic!("no such part: {part}"),
        };
        service["stop_grace_period"] = json!("3s");
        service["deploy"]["restart_policy"]["delay"] = json!("500ms");
        if service["deploy"]["mode"] != "replicated-job" {
            service["deploy"]["update_config"] = json!({ "monitor": "500ms", "delay": "100ms" });
            service["deploy"]["rollback_config"] = json!({ "monitor": "500ms" });
        }
        service
    }
}
