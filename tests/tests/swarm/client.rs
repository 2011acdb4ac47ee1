//! The `docker` client, and what it shows of the service.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    process,
    thread::sleep,
    time::{Duration, Instant},
};

use serde_json::Value;
use weft_tests::{Output, TIMEOUT, eventually};

use crate::cluster::{HOSTS, SERVICE};

/// Debian's client, as `make test` unpacks it.
const CLIENT: &str = "/usr/local/lib/weft-tests/clients/usr/bin/docker";
/// Time without a change after which a cluster has settled.
const QUIET: Duration = Duration::from_secs(3);
/// The same if a task or an update is under way, which may never end.
const STUCK: Duration = Duration::from_secs(25);
pub const STEP: Duration = Duration::from_millis(250);

/// Output of `docker service inspect`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Service {
    /// State of the last update, or an empty string.
    pub update: String,
    pub job: bool,
    pub global: bool,
    pub constrained: bool,
    pub start_first: bool,
    /// Whether the tasks of the spec must fail, and those of the previous spec.
    pub broken: bool,
    pub was_broken: bool,
    /// The other settings that the commands change.
    pub settings: String,
}

impl Service {
    fn read(service: &Value) -> Self {
        let (spec, mode) = (&service["Spec"], &service["Spec"]["Mode"]);
        let broken = |spec: &Value| {
            let container = &spec["TaskTemplate"]["ContainerSpec"];
            container["Image"].as_str().is_some_and(|image| image.contains("-typo"))
                || container["Command"][0] == "/missing"
                || container["Healthcheck"]["Test"][1] == "false"
        };
        let settings = [
            &mode["Replicated"]["Replicas"],
            &mode["ReplicatedJob"]["TotalCompletions"],
            &spec["Labels"]["value"],
            &spec["TaskTemplate"]["ContainerSpec"]["Env"][0],
        ];
        let settings = settings.iter().filter(|value| !value.is_null()).map(ToString::to_string);
        Self {
            update: service["UpdateStatus"]["State"].as_str().unwrap_or_default().to_owned(),
            job: mode["ReplicatedJob"].is_object() || mode["GlobalJob"].is_object(),
            global: mode["Global"].is_object() || mode["GlobalJob"].is_object(),
            constrained: spec["TaskTemplate"]["Placement"]["Constraints"][0].is_string(),
            start_first: spec["UpdateConfig"]["Order"] == "start-first",
            broken: broken(spec),
            was_broken: broken(&service["PreviousSpec"]),
            settings: settings.collect::<Vec<_>>().join(" "),
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct View {
    pub service: Option<Service>,
    /// IDs of the running tasks on each host.
    pub running: [BTreeSet<String>; HOSTS],
    /// IDs of the tasks that have completed.
    pub completed: BTreeSet<String>,
    /// Whether a task or an update is under way.
    busy: bool,
}

impl View {
    pub fn total(&self) -> usize {
        self.running.iter().map(BTreeSet::len).sum()
    }
}

pub struct Client {
    socket: String,
    config: PathBuf,
}

impl Client {
    pub fn new(socket: &str, config: &Path) -> Self {
        Self { socket: socket.to_owned(), config: config.to_owned() }
    }

    /// Runs `docker ARGS`.
    pub fn docker(&self, args: &[impl AsRef<str>]) -> Output {
        let args: Vec<&str> = args.iter().map(AsRef::as_ref).collect();
        let mut client = process::Command::new(CLIENT);
        client.env_clear().arg("--config").arg(&self.config).args(["-H", &self.socket]);
        Output::of(client.args(&args), &args)
    }

    fn view(&self) -> View {
        let inspected = self.docker(&["service", "inspect", SERVICE]);
        if inspected.stderr.to_lowercase().contains("no such service") {
            return View::default();
        }
        let service = Service::read(&inspected.json()[0]);
        let mut view = View::default();
        let format = "{{.ID}}|{{.Node}}|{{.DesiredState}}|{{.CurrentState}}";
        for line in self.docker(&["service", "ps", "--format", format, SERVICE]).ok().lines() {
            let [id, node, desired, state] = line.split('|').collect::<Vec<_>>()[..] else {
                panic!("not a task: {line}");
            };
            match state.split(' ').next().unwrap_or_default() {
                "Running" => {
                    let host: usize = node[1..].parse().expect("a running task has a node");
                    view.running[host - 1].insert(id.to_owned());
                    view.busy |= desired != "Running";
                }
                "Complete" if service.job => drop(view.completed.insert(id.to_owned())),
                // A slot with a broken spec is tried without end.
                "New" | "Assigned" | "Accepted" | "Preparing" | "Ready" | "Starting" => {
                    view.busy |= !service.broken && desired != "Shutdown";
                }
                _ => {}
            }
        }
        view.busy |= ["updating", "rollback_started"].contains(&service.update.as_str());
        View { service: Some(service), ..view }
    }

    /// Waits until nothing changes. Also returns the fewest tasks that were seen running meanwhile.
    pub fn settle(&self) -> (View, usize) {
        let (mut last, mut since) = (self.view(), Instant::now());
        let mut fewest = last.total();
        eventually("the cluster settles", 6 * TIMEOUT, || {
            sleep(STEP);
            let view = self.view();
            fewest = fewest.min(view.total());
            if view != last {
                (last, since) = (view, Instant::now());
            }
            let settled = since.elapsed() > if last.busy { STUCK } else { QUIET };
            if settled { Ok((last.clone(), fewest)) } else { Err(format!("{last:?}")) }
        })
    }
}
