//! The intended differences from Swarm: the rows of the table in docs/reference/swarm.md.

use crate::{
    command::{
        Command::{self, *},
        Fault, Mode,
    },
    pair::{Node, Outcome, Step, sum},
};

pub struct Difference {
    /// First cell of the row.
    pub case: &'static str,
    /// Commands of which the last one shows the difference.
    pub example: &'static [Command],
    /// Returns whether this is the case, and both clusters have done what the row says.
    pub explains: fn(&Step) -> bool,
}

const THREE: Command = Create(Mode::Replicated(3), "");
const STOP_FIRST: &str = "stop-first";
const CONSTRAINED: &str = "--constraint node.labels.fit==yes";

/// Returns whether Weft has left all tasks as they were.
fn untouched(step: &Step) -> bool {
    step.weft.kept == step.before && step.weft.running == step.before
}

fn keeps_what_swarm_stops(step: &Step) -> bool {
    step.has_same_spec()
        && (step.weft.code, step.weft.update()) == (step.swarm.code, step.swarm.update())
        && untouched(step)
        && sum(step.swarm.kept) < sum(step.before)
}

/// Returns whether Swarm rejects the completed tasks of a job on the command's node.
pub fn excludes_a_node_from_a_job(step: &Step) -> bool {
    let (Label(node, _) | Availability(node, _)) = step.command else { return false };
    step.nodes[node - 1] == Node { availability: "active", labelled: false }
        && step.service.as_ref().is_some_and(|service| service.job && service.constrained)
}

pub const DIFFERENCES: &[Difference] = &[
    Difference {
        case: "an update to an image that does not exist",
        example: &[THREE, BadUpdate { fault: Fault::NoImage, order: STOP_FIRST, action: "pause" }],
        explains: |step| {
            matches!(step.command, BadUpdate { fault: Fault::NoImage, .. })
                && step.weft.code != 0
                && step.weft.kept == step.before
        },
    },
    Difference {
        case: "a `stop-first` update whose new task finds no node",
        example: &[Label(1, false), Label(2, false), Label(3, false), THREE, Constrain(true)],
        explains: |step| step.swarm.update() == "updating" && keeps_what_swarm_stops(step),
    },
    Difference {
        case: "`start-first` on a node that is at `--replicas-max-per-node`",
        example: &[
            Create(Mode::Replicated(3), "--replicas-max-per-node 1"),
            Update { value: 1, order: "start-first", parallelism: 1 },
        ],
        explains: |step| {
            step.swarm.service.as_ref().is_some_and(|service| service.start_first)
                && (step.weft.update(), step.swarm.update()) == ("completed", "updating")
                && step.weft.running == step.before
        },
    },
    Difference {
        case: "a drain",
        example: &[
            Create(
                Mode::Replicated(3),
                "--update-order start-first --health-cmd true --health-interval 2s",
            ),
            Availability(3, "drain"),
        ],
        explains: |step| {
            step.agrees()
                && step.weft.fewest == sum(step.before)
                && step.swarm.fewest < sum(step.before)
        },
    },
    Difference {
        case: "a task with a named volume on a drained or lost node",
        example: &[
            Availability(1, "pause"),
            Availability(2, "pause"),
            Create(Mode::Replicated(1), "--mount source=data,target=/var/data"),
            // The test sees no data. Without a node for the volume, the tasks differ too.
            Availability(3, "drain"),
        ],
        explains: |step| {
            matches!(step.command, Availability(_, "drain"))
                && sum(step.before) == 1
                && untouched(step)
                && (sum(step.swarm.running), sum(step.swarm.kept)) == (0, 0)
        },
    },
    Difference {
        case: "a node returns whose tasks still run",
        example: &[
            Availability(1, "pause"),
            Availability(2, "pause"),
            Create(Mode::Replicated(1), ""),
            Outage(3),
        ],
        explains: |step| {
            matches!(step.command, Outage(_)) && untouched(step) && sum(step.swarm.kept) == 0
        },
    },
    Difference {
        case: "an update or rollback that replaces no task",
        example: &[THREE, Constrain(true)],
        explains: |step| {
            let states = (step.weft.update(), step.swarm.update());
            // Swarm does not end the rollback of a global service whose tasks are all on paused
            // nodes, even if it starts one on another node.
            let never_ends = states.1 == "rollback_started"
                && ["", "completed", "rollback_completed"].contains(&states.0);
            step.agrees_but_for_the_update()
                && (matches!(states, ("completed", "") | ("" | "completed", "rollback_completed"))
                    || (never_ends && step.weft.kept == step.before))
        },
    },
    Difference {
        case: "the previous spec after an automatic rollback",
        example: &[
            THREE,
            BadUpdate { fault: Fault::NoProgram, order: STOP_FIRST, action: "rollback" },
        ],
        explains: |step| {
            let was_broken = |it: &Outcome| it.service.as_ref().is_some_and(|it| it.was_broken);
            step.agrees_but_for_the_update()
                && step.weft.update() == step.swarm.update()
                && (was_broken(&step.weft), was_broken(&step.swarm)) == (true, false)
        },
    },
    Difference {
        case: "scaling or labelling a job",
        example: &[Create(Mode::ReplicatedJob(2), ""), Scale(3)],
        explains: |step| {
            matches!(step.command, Scale(_) | Annotate(_))
                && step.weft.service.as_ref().is_some_and(|service| service.job)
                && step.has_same_spec()
                && step.weft.completed < step.swarm.completed
        },
    },
    Difference {
        case: "a node with completed tasks of a job stops meeting its constraints",
        example: &[Create(Mode::ReplicatedJob(3), CONSTRAINED), Label(3, false)],
        explains: |step| {
            excludes_a_node_from_a_job(step)
                && step.has_same_spec()
                && step.weft.completed == 0
                && step.swarm.completed > 0
        },
    },
    Difference {
        case: "a node becomes eligible for a global job that has completed",
        example: &[
            Availability(3, "drain"),
            Create(Mode::GlobalJob, ""),
            Availability(3, "active"),
        ],
        explains: |step| {
            matches!(step.command, Availability(_, "active") | Label(_, true))
                && step.service.as_ref().is_some_and(|service| service.job && service.global)
                && step.has_same_spec()
                && (step.weft.completed, step.swarm.completed) == (1, 0)
        },
    },
    Difference {
        case: "a paused node stops meeting the constraints of its tasks",
        example: &[
            Create(Mode::Replicated(3), CONSTRAINED),
            Availability(3, "pause"),
            Label(3, false),
        ],
        explains: |step| {
            let Label(node, false) = step.command else { return false };
            let mut others = step.before;
            others[node - 1] = 0;
            step.nodes[node - 1].availability == "pause"
                && step.service.as_ref().is_some_and(|service| service.constrained)
                && step.has_same_spec()
                && (step.weft.kept, step.swarm.kept) == (others, step.before)
        },
    },
];
