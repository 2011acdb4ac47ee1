//! The actions of the search: commands of users, and faults of nodes.

use std::{collections::BTreeMap, sync::Arc};

use weft_manager_controller::{
    fixtures::{new_node, node_id},
    guards::{Consent, Origin, Permission},
    ids::IdSource as _,
    moves::{self, Group},
    templates,
    volumes::{Obstacle, choices, writers},
};
use weft_model::{
    Command, ServiceId,
    command::{Force, UpdateKind},
    id::MoveId,
    object::NodeState,
    spec::{
        Access, Availability, ContainerSpec, Mode, Mount, NodeSpec, RestartCondition, Role,
        SHARED_LABEL, ServiceSpec, UpdateOrder, VolumeScope,
    },
    stack,
};

use crate::world::{Condition, MANAGER, NODES, World};

pub const SERVICES: [&str; 2] = ["s_one", "s_two"];

/// The mount that both services have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Volume,
    VolumeBySlot,
    SharedVolume,
    Cache,
    Directory,
    NetworkShare,
}

/// The values of the label `db`, which the first two nodes have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Label {
    A,
    B,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Deploys a file with only this service.
    Create {
        service: usize,
        replicas: u32,
        pin: Option<Label>,
    },
    DeployBoth {
        apart: bool,
    },
    Remove {
        service: usize,
    },
    Scale {
        service: usize,
        replicas: u32,
    },
    /// A release with `start-first`.
    Update {
        service: usize,
    },
    Pin {
        service: usize,
        pin: Option<Label>,
    },
    Run {
        service: usize,
    },
    SwapLabels,
    Drain {
        node: usize,
    },
    Activate {
        node: usize,
    },
    /// Its containers run on.
    Cut {
        node: usize,
    },
    PowerOff {
        node: usize,
    },
    Return {
        node: usize,
    },
    RemoveNode {
        node: usize,
    },
    /// A removed machine joins again, with its disk.
    Rejoin {
        node: usize,
    },
    Move {
        node: usize,
    },
    Bind {
        node: usize,
        service: Option<usize>,
    },
    Forget {
        service: Option<usize>,
    },
    Prune,
    /// From now on, each action comes before the effects of the last have settled.
    Hurry,
}

/// What a user adds to a command after its refusal.
#[derive(Clone, Copy, Debug, Default)]
pub struct Extras {
    pub share_volumes: bool,
    pub shared_mount: bool,
}

impl Kind {
    fn mount(self, is_shared: bool) -> Mount {
        if self == Self::Directory {
            return Mount::bind("/data", "/d", Access::ReadWrite);
        }
        let is_shared = is_shared || self == Self::SharedVolume;
        let share = (self == Self::NetworkShare).then(|| ("type".to_owned(), "nfs".to_owned()));
        Mount::Volume {
            name: if self == Self::VolumeBySlot { "data{{.Task.Slot}}" } else { "data" }.to_owned(),
            target: "/d".to_owned(),
            access: Access::ReadWrite,
            nocopy: false,
            subpath: String::new(),
            options: share.into_iter().collect(),
            labels: is_shared.then(|| (SHARED_LABEL.into(), "true".into())).into_iter().collect(),
            driver: String::new(),
            scope: if self == Self::Cache { VolumeScope::Node } else { VolumeScope::Cluster },
        }
    }

    /// Returns the name or path of the first slot's data.
    pub fn source(self) -> &'static str {
        match self {
            Self::Directory => "/data",
            Self::VolumeBySlot => "data1",
            _ => "data",
        }
    }
}

impl World {
    pub fn possible_actions(&self) -> Vec<Action> {
        let mut all = vec![Action::SwapLabels, Action::Prune, Action::Forget { service: None }];
        all.extend((!self.is_hurried).then_some(Action::Hurry));
        if self.state.services().next().is_none() {
            all.extend([false, true].map(|apart| Action::DeployBoth { apart }));
        }
        for (service, name) in SERVICES.into_iter().enumerate() {
            let pins = [None, Some(Label::A), Some(Label::B)];
            if self.state.service_named(name).is_none() {
                all.extend(pins.map(|pin| Action::Create { service, replicas: 1, pin }));
                all.push(Action::Create { service, replicas: 2, pin: None });
                continue;
            }
            all.extend([Action::Remove { service }, Action::Update { service }]);
            all.extend([Action::Run { service }, Action::Forget { service: Some(service) }]);
            all.extend([0, 1, 2].map(|replicas| Action::Scale { service, replicas }));
            all.extend(pins.map(|pin| Action::Pin { service, pin }));
        }
        for (node, machine) in self.machines.iter().enumerate() {
            let Some(member) = self.state.node(machine.id) else {
                all.push(Action::Rejoin { node });
                continue;
            };
            all.push(match member.spec.availability {
                Availability::Active => Action::Drain { node },
                _ => Action::Activate { node },
            });
            all.push(Action::Move { node });
            // The client checks that the node has the volume.
            if self.disks.has(node, self.kind.source()) {
                let services = [None, Some(0), Some(1)];
                all.extend(services.map(|service| Action::Bind { node, service }));
            }
            match machine.condition {
                _ if node == MANAGER => {}
                Condition::Up => all.extend([Action::Cut { node }, Action::PowerOff { node }]),
                _ => all.extend([Action::Return { node }, Action::RemoveNode { node }]),
            }
        }
        all
    }

    pub fn perform(&mut self, action: Action, extras: Extras) -> Result<(), Obstacle> {
        let source = self.kind.source();
        let claimant = |service: Option<usize>| service.map_or("", |at| SERVICES[at]);
        match action {
            Action::Create { service, replicas, pin } => {
                let spec = self.new_spec(service, replicas, pin, extras);
                self.disks.consent_to_replicas(SERVICES[service], replicas > 1);
                self.store(vec![spec], true, extras)?;
            }
            Action::DeployBoth { apart } => {
                let pins = [Label::A, Label::B].map(|label| apart.then_some(label));
                let specs = [0, 1].map(|service| self.new_spec(service, 1, pins[service], extras));
                self.store(specs.into(), true, extras)?;
                self.disks.are_together |= !apart || self.kind == Kind::NetworkShare;
            }
            Action::Remove { service } => {
                let id = self.state.service_named(SERVICES[service]).unwrap().id;
                self.admit(vec![Command::RemoveService { id }], &Consent::default())?;
            }
            Action::Scale { service, replicas } => {
                self.change(service, extras, |spec| spec.mode = Mode::Replicated { replicas })?;
            }
            Action::Update { service } => self.change(service, extras, |spec| {
                spec.update.order = UpdateOrder::StartFirst;
                spec.force_update += 1;
            })?,
            Action::Pin { service, pin } => {
                self.disks.was_pinned |= pin.is_some();
                self.change(service, extras, |spec| set_pin(spec, pin))?;
            }
            Action::Run { service } => {
                let of = Arc::clone(self.state.service_named(SERVICES[service]).unwrap());
                let mut spec = ServiceSpec::clone(&of.spec);
                spec.name = format!("{}-run{}", spec.name, self.trace.len());
                spec.mode = Mode::ReplicatedJob { completions: 1, max_concurrent: 0 };
                spec.restart.condition = RestartCondition::None;
                spec.update = Default::default();
                spec.rivals.clear();
                spec.container.one_off = Some(of.id);
                if let Mount::Volume { name, .. } = &mut spec.container.mounts[0] {
                    *name = templates::in_slot(name, &of, 1).unwrap();
                }
                let id = ServiceId::from_bytes(self.ids.bytes());
                let run =
                    Command::CreateService { id, spec: Arc::new(spec), vips: BTreeMap::new() };
                self.admit(vec![run], &consent(Origin::default(), extras))?;
            }
            Action::SwapLabels => {
                self.labels.swap(0, 1);
                (0..NODES).for_each(|node| self.change_node(node, |_| {}));
            }
            Action::Drain { node } => {
                self.change_node(node, |spec| spec.availability = Availability::Drain);
            }
            Action::Activate { node } => {
                self.change_node(node, |spec| spec.availability = Availability::Active);
            }
            Action::Cut { node } => self.set_condition(node, Condition::Cut),
            Action::PowerOff { node } => self.set_condition(node, Condition::Off),
            Action::Return { node } => self.set_condition(node, Condition::Up),
            Action::RemoveNode { node } => {
                // Whoever removes a node by force has declared it dead.
                self.set_condition(node, Condition::Off);
                self.apply(Command::RemoveNode { id: self.machines[node].id, force: Force::Yes });
            }
            Action::Rejoin { node } => self.join(node, 10 + self.trace.len() as u8),
            Action::Move { node } => {
                let target = self.machines[node].id;
                let volume = choices::to_move(&self.state, source, "")?;
                if volume.node != target && self.state.move_of(source).is_none() {
                    let group = Group::around(&self.state, volume.node, [&volume.name]);
                    moves::check(&self.state, &group, target, &mut self.ids)?;
                    let id = MoveId::from_bytes(self.ids.bytes());
                    self.apply(Command::StartMove { id, spec: group.spec(target, false) });
                }
            }
            Action::Bind { node, service } => {
                let target = self.state.node(self.machines[node].id).unwrap();
                let choice = choices::bind(&self.state, source, claimant(service), target, true)?;
                self.give_up(choice, Some(node));
            }
            Action::Forget { service } => {
                let choice = choices::forget(&self.state, source, claimant(service), true)?;
                self.give_up(choice, None);
            }
            Action::Prune => (0..NODES).for_each(|node| self.prune(node)),
            Action::Hurry => self.is_hurried = true,
        }
        Ok(())
    }

    pub fn join(&mut self, node: usize, number: u8) {
        let role = if node == MANAGER { Role::Manager } else { Role::Worker };
        let mut new = new_node(node as u8 + 1, role);
        new.id = node_id(number);
        new.description.machine = format!("machine{node}");
        self.machines[node].id = new.id;
        self.add_node(new);
        self.change_node(node, |_| {});
        self.set_condition(node, Condition::Up);
    }

    fn new_spec(
        &mut self,
        service: usize,
        replicas: u32,
        pin: Option<Label>,
        extras: Extras,
    ) -> ServiceSpec {
        // The two have nothing in common but their mount.
        let mut container = ContainerSpec::new(&format!("rootfs:/{service}"), &[SERVICES[service]]);
        container.mounts.push(self.kind.mount(extras.shared_mount));
        let mut spec = ServiceSpec::replicated(SERVICES[service], replicas, container);
        spec.labels.insert(stack::NAMESPACE.to_owned(), "s".to_owned());
        set_pin(&mut spec, pin);
        self.disks.was_pinned |= pin.is_some();
        spec
    }

    fn change(
        &mut self,
        service: usize,
        extras: Extras,
        change: impl FnOnce(&mut ServiceSpec),
    ) -> Result<(), Obstacle> {
        let present = &self.state.service_named(SERVICES[service]).unwrap().spec;
        let mut spec = ServiceSpec::clone(present);
        change(&mut spec);
        if spec == **present { Ok(()) } else { self.store(vec![spec], false, extras) }
    }

    /// Stores specs as the API does, in one entry.
    fn store(
        &mut self,
        specs: Vec<ServiceSpec>,
        is_file: bool,
        extras: Extras,
    ) -> Result<(), Obstacle> {
        let names = specs.iter().filter(|_| is_file).map(|spec| spec.name.clone());
        let origin = Origin::Written(names.collect());
        let mut draft = self.clone();
        let mut commands = Vec::new();
        for mut spec in specs {
            writers::note_rivals(&draft.state, &mut spec, &origin);
            let (spec, vips) = (Arc::new(spec), BTreeMap::new());
            let command = match draft.state.service_named(&spec.name).map(|it| it.id) {
                Some(id) => Command::UpdateService {
                    id,
                    expect: None,
                    spec,
                    vips,
                    kind: UpdateKind::Update,
                },
                None => Command::CreateService {
                    id: ServiceId::from_bytes(self.ids.bytes()),
                    spec,
                    vips,
                },
            };
            draft.apply(command.clone());
            commands.push(command);
        }
        self.admit(commands, &consent(origin, extras))
    }

    fn change_node(&mut self, node: usize, change: impl FnOnce(&mut NodeSpec)) {
        let Some(member) = self.state.node(self.machines[node].id) else { return };
        let mut spec = member.spec.clone();
        spec.labels = self.labels[node].iter().map(|it| ("db".into(), format!("{it:?}"))).collect();
        change(&mut spec);
        self.apply(Command::UpdateNode { id: member.id, expect: None, spec });
    }

    fn set_condition(&mut self, node: usize, condition: Condition) {
        self.machines[node].condition = condition;
        if condition == Condition::Off {
            self.disks.stop_all(node);
        }
        let state = if condition == Condition::Up { NodeState::Ready } else { NodeState::Down };
        let id = self.machines[node].id;
        self.apply(Command::SetNodeState { id, state, message: String::new() });
    }

    fn give_up(&mut self, choice: choices::Choice, target: Option<usize>) {
        let named = |node: &usize| choice.given_up.contains(&self.machines[*node].id);
        let nodes = Vec::from_iter((0..NODES).filter(named));
        self.disks.give_up(self.kind.source(), &nodes, target);
        choice.commands.into_iter().for_each(|command| self.apply(command));
    }
}

fn consent(origin: Origin, extras: Extras) -> Consent {
    let permissions = extras.share_volumes.then_some(Permission::ShareVolumes);
    Consent { permissions: permissions.into_iter().collect(), origin }
}

fn set_pin(spec: &mut ServiceSpec, pin: Option<Label>) {
    let constraint = |label| format!("node.labels.db=={label:?}").parse().unwrap();
    spec.placement.constraints = pin.map(constraint).into_iter().collect();
}
