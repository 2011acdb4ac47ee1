//! The operator: creates the cluster and its services, and changes them at random.

use std::{sync::Arc, time::Duration};

use rand::{RngExt as _, seq::IndexedRandom as _};
use weft_model::{
    Command, Service, ServiceId,
    command::{NewNode, UpdateKind},
    fixtures,
    object::NodeState,
    spec::{
        Access, Availability, ContainerSpec, FailureAction, Mode, Mount, NodeSpec,
        RestartCondition, Role, ServiceSpec, UpdateOrder,
    },
};

use super::{NODES, World, node_id};

/// The services, by their IDs from 1.
const SERVICES: [&str; 4] = ["web", "api", "agent", "db"];
const LABEL: &str = "ok";

/// Behaviour of a release, which its first argument names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Release {
    Good,
    /// Good, except on the last node.
    Picky,
    NoImage,
    /// Never becomes healthy.
    Unhealthy,
    /// Exits with 1 soon after its start.
    Crashing,
    /// Exits with 0 soon after its start.
    Quitting,
}

impl Release {
    const BAD: [Self; 4] = [Self::NoImage, Self::Unhealthy, Self::Crashing, Self::Quitting];

    pub(super) fn of(container: &ContainerSpec) -> Self {
        let mut others = Self::BAD.into_iter().chain([Self::Picky]);
        others.find(|it| container.args[0] == format!("{it:?}")).unwrap_or(Self::Good)
    }

    pub(super) fn is_bad(self) -> bool {
        Self::BAD.contains(&self)
    }
}

impl World {
    pub(super) fn found_cluster(&mut self) {
        for number in 1..=NODES {
            let description = fixtures::description(number);
            let role = if number == 1 { Role::Manager } else { Role::Worker };
            let labels = [(LABEL.to_owned(), "yes".to_owned())].into();
            let spec = NodeSpec { role, labels, ..NodeSpec::default() };
            let (id, state, message) = (node_id(number), NodeState::Ready, String::new());
            let node = NewNode { id, spec, description };
            self.apply(match role {
                Role::Manager => {
                    Command::CreateCluster { cluster: Box::new(fixtures::cluster()), node }
                }
                Role::Worker => Command::AddNode { node, secret: [1; 16] },
            });
            self.apply(Command::SetNodeState { id, state, message });
        }
        for (number, name) in (1..).zip(SERVICES) {
            let spec = self.first_spec(name);
            self.event("create", format!("{name} {:?} {:?}", spec.update, spec.placement));
            let id = ServiceId::from_bytes([number; 32]);
            self.apply(Command::CreateService { id, spec: Arc::new(spec), vips: [].into() });
        }
    }

    fn first_spec(&mut self, name: &str) -> ServiceSpec {
        let random = &mut self.random;
        let container = ContainerSpec::new("rootfs:/srv", &["Good"]);
        let mut spec = ServiceSpec::replicated(name, random.random_range(1..=5), container);
        spec.restart.delay = Duration::from_millis(500);
        spec.update.parallelism = random.random_range(1..=2);
        if random.random() {
            spec.restart.condition = RestartCondition::OnFailure;
        }
        if random.random() {
            spec.update.order = UpdateOrder::StartFirst;
        }
        if random.random() {
            spec.update.failure_action = FailureAction::Rollback;
        }
        if random.random() {
            spec.placement.constraints.extend(format!("node.labels.{LABEL}==yes").parse());
        }
        match name {
            "agent" => spec.mode = Mode::Global,
            "db" => {
                spec.mode = Mode::Replicated { replicas: 1 };
                spec.container.mounts.push(Mount::Volume {
                    name: "data".to_owned(),
                    target: "/data".to_owned(),
                    access: Access::ReadWrite,
                    nocopy: false,
                    subpath: String::new(),
                    options: [].into(),
                    labels: [].into(),
                    driver: String::new(),
                    scope: Default::default(),
                });
            }
            _ => {}
        }
        spec
    }

    pub(super) fn operate(&mut self) {
        let id = ServiceId::from_bytes([self.random.random_range(1..=SERVICES.len() as u8); 32]);
        let Some(service) = self.state.service(id).cloned() else { return };
        let node = self.random.random_range(1..=NODES);
        match self.random.random_range(0..200) {
            0..=2 => self.release(&service, Release::Good),
            3..=5 => {
                let release = *Release::BAD.choose(&mut self.random).unwrap_or(&Release::NoImage);
                self.release(&service, release);
            }
            6 => {
                if let Some(previous) = service.previous.as_deref() {
                    self.event("rollback", service.spec.name.clone());
                    self.update(&service, previous.clone(), UpdateKind::Rollback);
                }
            }
            7..=11 if id <= ServiceId::from_bytes([2; 32]) => {
                let mode = Mode::Replicated { replicas: self.random.random_range(1..=6) };
                self.event("scale", format!("{} {mode:?}", service.spec.name));
                let spec = ServiceSpec { mode, ..(*service.spec).clone() };
                self.update(&service, spec, UpdateKind::Update);
            }
            12 => {
                let mut spec = (*service.spec).clone();
                if spec.placement.constraints.pop().is_none() {
                    spec.placement.constraints.extend(format!("node.labels.{LABEL}==yes").parse());
                }
                self.event("constraint", format!("{} {:?}", spec.name, spec.placement));
                self.update(&service, spec, UpdateKind::Update);
            }
            13 | 14 => self.change_node("drain", node, |it| it.availability = Availability::Drain),
            15 => self.change_node("pause", node, |it| it.availability = Availability::Pause),
            16 => self.change_node("label", node, |it| it.labels.clear()),
            17..=24 => self.activate(node),
            25..=28 => self.move_volume(node_id(node)),
            _ => {}
        }
    }

    /// Makes all nodes usable, and gives every service a last release. That of `web` fails on one
    /// node, which the scheduler has to learn.
    pub(super) fn restore(&mut self) {
        (1..=NODES).for_each(|node| self.activate(node));
        for service in self.state.services().cloned().collect::<Vec<_>>() {
            let mut next = Service::clone(&service);
            let spec = Arc::make_mut(&mut next.spec);
            spec.update.failure_action = FailureAction::Continue;
            let release = if spec.name == "web" { Release::Picky } else { Release::Good };
            self.release(&next, release);
        }
    }

    fn activate(&mut self, node: u8) {
        self.change_node("activate", node, |spec| {
            spec.availability = Availability::Active;
            spec.labels.insert(LABEL.to_owned(), "yes".to_owned());
        });
    }

    fn release(&mut self, service: &Service, release: Release) {
        let mut spec = (*service.spec).clone();
        spec.container.args = vec![format!("{release:?}"), self.now.0.to_string()];
        let kind = if release.is_bad() { "bad release" } else { "good release" };
        self.event(kind, format!("{} {:?}", spec.name, spec.container.args));
        self.update(service, spec, UpdateKind::Update);
    }

    fn update(&mut self, service: &Service, spec: ServiceSpec, kind: UpdateKind) {
        let (id, spec, vips) = (service.id, Arc::new(spec), [].into());
        self.apply(Command::UpdateService { id, expect: None, spec, vips, kind });
    }

    fn change_node(&mut self, kind: &'static str, number: u8, change: impl FnOnce(&mut NodeSpec)) {
        let id = node_id(number);
        let Some(node) = self.state.node(id) else { return };
        let mut spec = node.spec.clone();
        change(&mut spec);
        if spec != node.spec {
            self.event(kind, id.short());
            self.apply(Command::UpdateNode { id, expect: None, spec });
        }
    }
}
