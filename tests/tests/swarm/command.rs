//! The commands of a sequence. All concern one service, and three nodes with one label.

use rand::{RngExt as _, rngs::StdRng};

use crate::{
    client::Service,
    cluster::{HOSTS, IMAGE, SERVICE},
};

const CONSTRAINT: &str = "node.labels.fit==yes";
const SERVER: &str = "trap 'exit 0' TERM; sleep 1000000 & wait";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    Replicated(u32),
    Global,
    ReplicatedJob(u32),
    GlobalJob,
}

/// Why the tasks of an update fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    NoImage,
    NoProgram,
    Unhealthy,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Command {
    /// With more flags.
    Create(Mode, &'static str),
    Remove,
    Scale(u32),
    /// Sets a variable of the containers.
    Update {
        value: u32,
        order: &'static str,
        parallelism: u32,
    },
    BadUpdate {
        fault: Fault,
        order: &'static str,
        action: &'static str,
    },
    Force,
    /// Sets a label of the service, which concerns no task.
    Annotate(u32),
    Rollback,
    /// Adds or removes the constraint to nodes with the label.
    Constrain(bool),
    /// Adds or removes the label of a node.
    Label(usize, bool),
    Availability(usize, &'static str),
    /// Cuts the cable of a node until it counts as down. This is no command of the client.
    Outage(usize),
}

impl Command {
    /// Draws a command for the present service, if there is one. A few are invalid on purpose.
    pub fn draw(random: &mut StdRng, service: Option<&Service>) -> Self {
        let (node, replicas) = (random.random_range(1..=HOSTS), random.random_range(0..=6));
        let order = pick(random, &["stop-first", "stop-first", "start-first"]);
        let label = Self::Label(node, random.random_ratio(1, 3));
        let availability = Self::Availability(node, pick(random, &["active", "drain", "pause"]));
        let mode = pick(
            random,
            &[
                Mode::Replicated(replicas),
                Mode::Replicated(3),
                Mode::Replicated(4),
                Mode::Global,
                Mode::Global,
                Mode::ReplicatedJob(replicas.max(1)),
                Mode::GlobalJob,
            ],
        );
        let constrained = "--constraint node.labels.fit==yes";
        let create = Self::Create(mode, pick(random, &["", "", constrained]));
        let Some(service) = service else {
            return pick(random, &[create, create, create, label, availability]);
        };
        if service.broken {
            // Which slot has failed is a free choice, so nothing else could be compared.
            return Self::Rollback;
        }
        let value = random.random_range(0..3);
        let update = Self::Update { value, order, parallelism: random.random_range(0..=2) };
        let fault =
            pick(random, &[Fault::NoImage, Fault::NoProgram, Fault::Unhealthy, Fault::Unhealthy]);
        let bad = Self::BadUpdate { fault, order, action: pick(random, &["pause", "rollback"]) };
        let (scale, constrain) = (Self::Scale(replicas), Self::Constrain(!service.constrained));
        let rare = pick(random, &[create, Self::Remove, Self::Annotate(value), Self::Force]);
        let useless = service.global && random.random_ratio(4, 5);
        let scale = if useless { availability } else { scale };
        // A rollback has no delay, so Swarm could break any number of slots.
        let rollback = if service.was_broken { update } else { Self::Rollback };
        if service.job {
            pick(random, &[scale, Self::Force, label, availability, availability, rare])
        } else {
            let of_service = [scale, scale, update, update, bad, rollback, constrain, rare];
            pick(random, &[&of_service[..], &[label, availability, availability]].concat())
        }
    }

    /// Returns the arguments of `docker`. `host` maps the number of a node to its host.
    pub fn args(self, host: impl Fn(usize) -> usize) -> Vec<String> {
        let update = |flags: &str| format!("service update -d {flags} {SERVICE}");
        let node = |flags: &str, node: usize| format!("node update {flags} n{}", host(node));
        let line = match self {
            Self::Create(mode, flags) => {
                let (mode, script) = match mode {
                    Mode::Replicated(n) => (format!("--replicas {n} --update-monitor 2s"), SERVER),
                    Mode::Global => ("--mode global --update-monitor 2s".to_owned(), SERVER),
                    Mode::ReplicatedJob(n) => {
                        (format!("--mode replicated-job --replicas {n}"), ":")
                    }
                    Mode::GlobalJob => ("--mode global-job".to_owned(), ":"),
                };
                // Virtual addresses of Swarm need IPVS, which not every kernel has.
                let usual = "--endpoint-mode dnsrr --restart-delay 1s";
                let line = format!("service create -d --name {SERVICE} {usual} {mode} {flags}");
                let words = line.split_whitespace().chain([IMAGE, "sh", "-c", script]);
                return words.map(str::to_owned).collect();
            }
            Self::Remove => format!("service rm {SERVICE}"),
            Self::Scale(replicas) => format!("service scale -d {SERVICE}={replicas}"),
            Self::Update { value, order, parallelism } => update(&format!(
                "--env-add VALUE={value} --update-order {order} --update-parallelism {parallelism}"
            )),
            Self::BadUpdate { fault, order, action } => {
                let fault = match fault {
                    Fault::NoImage => &format!("--image {IMAGE}-typo"),
                    Fault::NoProgram => "--entrypoint /missing",
                    Fault::Unhealthy => {
                        "--health-cmd false --health-interval 1s --health-retries 1"
                    }
                };
                // Without a delay, Swarm may begin the second batch before it notices the failure.
                let pace = "--update-parallelism 1 --update-delay 3s";
                update(&format!(
                    "{fault} {pace} --update-order {order} --update-failure-action {action}"
                ))
            }
            Self::Force => update("--force"),
            Self::Annotate(value) => update(&format!("--label-add value={value}")),
            Self::Rollback => format!("service rollback -d {SERVICE}"),
            Self::Constrain(true) => update(&format!("--constraint-add {CONSTRAINT}")),
            Self::Constrain(false) => update(&format!("--constraint-rm {CONSTRAINT}")),
            Self::Label(number, true) => node("--label-add fit=yes", number),
            Self::Label(number, false) => node("--label-add fit=no", number),
            Self::Availability(number, to) => node(&format!("--availability {to}"), number),
            Self::Outage(_) => String::new(),
        };
        line.split_whitespace().map(str::to_owned).collect()
    }
}

fn pick<T: Copy>(random: &mut StdRng, choices: &[T]) -> T {
    choices[random.random_range(0..choices.len())]
}
