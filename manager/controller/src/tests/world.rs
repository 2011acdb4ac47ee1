//! A small cluster with simulated workers, for the tests of the controllers.

use std::{sync::Arc, time::Duration};

use weft_model::{
    Command, Desired, NetworkId, NodeId, Proposal, ServiceId, State, Task, TaskState, Time,
    command::{NewNode, TaskReport, UpdateKind},
    object::{ClusterSpec, NodeDescription, NodeState, Subnet},
    spec::{ContainerSpec, NetworkSpec, NetworkUse, NodeSpec, Role, ServiceSpec},
};

use crate::{
    Incremental,
    fixtures::{cluster, new_node, node_id},
    ids::IdSource,
    step,
};

#[derive(Clone)]
pub(super) struct Counter(u64);

impl IdSource for Counter {
    fn bytes(&mut self) -> [u8; 32] {
        self.0 += 1;
        let mut bytes = [0; 32];
        bytes[..8].copy_from_slice(&(self.0 << 1).to_be_bytes());
        bytes
    }
}

pub(super) struct World {
    pub(super) state: State,
    pub(super) now: Time,
    index: u64,
    pub(super) ids: Counter,
    pub(super) wake_at: Option<Time>,
    incremental: Incremental,
}

pub(super) const NET: NetworkId = NetworkId::from_bytes([7; 32]);
pub(super) const WEB: ServiceId = ServiceId::from_bytes([9; 32]);

impl World {
    /// Creates a cluster with the ready nodes 1..=`nodes` and one network with this subnet.
    pub(super) fn new(nodes: u8, subnet: &str) -> Self {
        let mut world = Self {
            state: State::default(),
            now: Time(1_000_000),
            index: 0,
            ids: Counter(0),
            wake_at: None,
            incremental: Incremental::default(),
        };
        let cluster = cluster(ClusterSpec::default(), world.now);
        let node = current(new_node(1, Role::Manager));
        world.apply(Command::CreateCluster { cluster: Box::new(cluster), node });
        for number in 2..=nodes {
            let node = current(new_node(number, Role::Worker));
            world.apply(Command::AddNode { node, secret: [1; 16] });
        }
        for number in 1..=nodes {
            world.set_node(number, NodeState::Ready);
        }
        let cidr: ipnet::IpNet = subnet.parse().unwrap();
        let gateway = cidr.hosts().next().unwrap();
        let subnet = Subnet {
            cidr,
            gateway,
            range: cidr,
            auxiliary: Default::default(),
            cursor: None,
            resting: Default::default(),
        };
        let spec = NetworkSpec::overlay("net");
        world.apply(Command::CreateNetwork {
            id: NET,
            spec,
            vni: Some(65_536),
            subnets: vec![subnet],
        });
        world
    }

    pub(super) fn apply(&mut self, command: Command) {
        let proposal =
            Proposal { request: None, now: self.now, commands: vec![command], note: None };
        self.index += 1;
        let outcome = self.state.apply(self.index, &proposal);
        outcome.into_result().unwrap();
        assert_eq!(self.state.check(), vec![]);
    }

    pub(super) fn set_node(&mut self, number: u8, state: NodeState) {
        let message = String::new();
        self.apply(Command::SetNodeState { id: node_id(number), state, message });
    }

    pub(super) fn web(&mut self, replicas: u32, change: impl FnOnce(&mut ServiceSpec)) {
        let mut spec = web_spec(replicas);
        change(&mut spec);
        let vips = self.state.choose_vips(&spec, &Default::default()).unwrap();
        self.apply(Command::CreateService { id: WEB, spec: Arc::new(spec), vips });
    }

    /// Creates the service `s{number}`.
    pub(super) fn other(
        &mut self,
        number: u8,
        replicas: u32,
        change: impl FnOnce(&mut ServiceSpec),
    ) {
        let container = ContainerSpec::new("rootfs:/x", &["sh"]);
        let mut spec = ServiceSpec::replicated(&format!("s{number}"), replicas, container);
        change(&mut spec);
        let id = ServiceId::from_bytes([number; 32]);
        self.apply(Command::CreateService { id, spec: Arc::new(spec), vips: [].into() });
    }

    pub(super) fn update(&mut self, change: impl FnOnce(&mut ServiceSpec)) {
        let service = self.state.service(WEB).unwrap().clone();
        let mut spec = ServiceSpec::clone(&service.spec);
        change(&mut spec);
        let vips = self.state.choose_vips(&spec, &service.vips).unwrap();
        let (id, kind, expect) = (WEB, UpdateKind::Update, Some(service.meta.version));
        self.apply(Command::UpdateService { id, expect, spec: Arc::new(spec), vips, kind });
    }

    /// Runs the controllers until they make no more decisions, all of which must be valid, and the
    /// same as those of incremental runs.
    pub(super) fn run_controllers(&mut self) {
        for _ in 0..10 {
            if self.wake_at.is_some_and(|at| at <= self.now) {
                self.incremental = Incremental::default();
            }
            // The commands of the first run are lost.
            let runs = [(); 2]
                .map(|()| self.incremental.step(&self.state, self.now, &mut self.ids.clone()));
            let step = step(&self.state, self.now, &mut self.ids);
            runs.iter().for_each(|run| assert_eq!(run.commands, step.commands));
            self.wake_at = step.wake_at;
            if step.commands.is_empty() {
                return;
            }
            step.commands.into_iter().for_each(|command| self.apply(command));
        }
        panic!("the controllers never finish");
    }

    /// Lets the workers on ready nodes start and stop their tasks.
    pub(super) fn run_workers(&mut self) {
        let tasks: Vec<_> = self.state.tasks().cloned().collect();
        for task in tasks {
            let Some(node) = task.node.filter(|node| {
                self.state.node(*node).is_some_and(|node| node.state == NodeState::Ready)
            }) else {
                continue;
            };
            let next = match task.desired {
                Desired::Running if task.held && task.prepared => continue,
                Desired::Running if task.held => TaskState::Preparing,
                Desired::Running if task.is_starting() || task.unconfirmed => TaskState::Running,
                Desired::Running => continue,
                Desired::Shutdown | Desired::Remove if !task.released => TaskState::Shutdown,
                Desired::Shutdown | Desired::Remove => continue,
            };
            self.report(node, &task, next);
        }
    }

    pub(super) fn report(&mut self, node: NodeId, task: &Task, state: TaskState) {
        let report = TaskReport {
            task: task.id,
            state,
            message: format!("{state:?}"),
            error: String::new(),
            exit_code: state.is_final().then_some(i32::from(state == TaskState::Failed)),
            pid: 0,
            released: state.is_final(),
            unhealthy: false,
            prepared: task.held,
            unready: false,
            primary: false,
        };
        self.apply(Command::Report { node, reports: vec![report] });
    }

    /// Runs controllers and workers until nothing changes.
    pub(super) fn settle(&mut self) {
        for _ in 0..50 {
            let before = self.state.clone();
            self.run_controllers();
            self.run_workers();
            self.now = self.now + Duration::from_millis(10);
            if before.tasks().eq(self.state.tasks()) && before.services().eq(self.state.services())
            {
                return;
            }
        }
        panic!("the cluster does not settle");
    }

    /// Settles, and lets time pass until the controllers wait for nothing more.
    pub(super) fn finish(&mut self) {
        self.settle();
        while let Some(at) = self.wake_at {
            self.now = at;
            self.settle();
        }
    }

    pub(super) fn change_node(&mut self, number: u8, change: impl FnOnce(&mut NodeSpec)) {
        let mut spec = self.state.node(node_id(number)).unwrap().spec.clone();
        change(&mut spec);
        self.apply(Command::UpdateNode { id: node_id(number), expect: None, spec });
    }

    pub(super) fn describe(&mut self, number: u8, change: impl FnOnce(&mut NodeDescription)) {
        let id = node_id(number);
        let mut description = self.state.node(id).unwrap().description.clone();
        change(&mut description);
        self.apply(Command::DescribeNode { id, description, raft_incarnation: None });
    }

    pub(super) fn live(&self) -> Vec<Arc<Task>> {
        let mut live: Vec<_> = self.state.tasks().filter(|task| task.is_live()).cloned().collect();
        live.sort_by_key(|task| (task.slot, task.id));
        live
    }

    /// Lists the live tasks of `web` as `SLOT:SPEC@NODE`, with `?` after those that are not ready.
    pub(super) fn outline(&self) -> String {
        let current = self.state.service(WEB).unwrap().spec_version;
        let describe = |task: &Arc<Task>| {
            let name = task.name();
            let spec = if task.spec_version == current { "new" } else { "old" };
            let node = task.node.and_then(|id| self.state.node(id));
            let node = node.map_or("-", |node| &node.description.hostname);
            let ready = if task.is_ready() { "" } else { "?" };
            Some(format!("{}:{spec}@{node}{ready}", name.strip_prefix("web.")?))
        };
        self.live().iter().filter_map(describe).collect::<Vec<_>>().join(" ")
    }

    #[track_caller]
    pub(super) fn assert_pending(&self, expected: &str) {
        let reasons: Vec<_> = self.live().iter().filter_map(|task| task.stuck.clone()).collect();
        assert!(reasons.iter().any(|it| it.reason.contains(expected)), "{reasons:?}");
    }

    pub(super) fn running_on(&self, number: u8) -> usize {
        self.live().iter().filter(|task| task.node == Some(node_id(number))).count()
    }
}

/// Gives a node this release.
pub(super) fn current(mut node: NewNode) -> NewNode {
    node.description.engine_version = weft_model::schema::VERSION.to_owned();
    node
}

fn web_spec(replicas: u32) -> ServiceSpec {
    let mut spec =
        ServiceSpec::replicated("web", replicas, ContainerSpec::new("rootfs:/x", &["sh"]));
    spec.networks.push(NetworkUse { network: NET, aliases: Vec::new() });
    spec
}
