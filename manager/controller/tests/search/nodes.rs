//! The work of the nodes: they start and stop tasks, stamp and move volumes, and describe their disks.

use weft_manager_controller::templates;
use weft_model::{
    Command, Task, TaskState,
    command::TaskReport,
    object::{CopyStatus, MoveStage, NodeVolumes, Slot, Stamp, VolumeStage},
    spec::Mount,
};

use crate::{
    actions::Kind,
    disks::Container,
    world::{Condition, World},
};

impl World {
    /// Lets a node take one step with each of its tasks and moves.
    pub fn run_node(&mut self, node: usize) {
        let id = self.machines[node].id;
        if self.machines[node].condition != Condition::Up || self.state.node(id).is_none() {
            return;
        }
        self.record(node);
        self.advance_moves(node);
        let mut tasks = Vec::from_iter(self.state.tasks_on(id).filter(|it| !it.released).cloned());
        // A container waits for the writers that are ending.
        tasks.sort_by_key(|task| task.is_live());
        self.disks
            .containers
            .retain(|task, it| it.node != node || tasks.iter().any(|own| own.id == *task));
        for task in tasks {
            let runs = self.disks.containers.contains_key(&task.id);
            let has_run = task.status.state >= TaskState::Running;
            let next = if !task.is_live() || (has_run && !runs) {
                self.disks.containers.remove(&task.id);
                TaskState::Shutdown
            } else if task.held && !task.prepared {
                TaskState::Preparing
            } else if task.held || (has_run && !task.unconfirmed) {
                continue;
            } else if runs || self.start(node, &task) {
                TaskState::Running
            } else {
                TaskState::Failed
            };
            let report = TaskReport {
                task: task.id,
                state: next,
                message: String::new(),
                error: String::new(),
                exit_code: None,
                pid: 0,
                released: next.is_final(),
                unhealthy: false,
                prepared: task.held,
                unready: false,
                primary: false,
            };
            self.apply(Command::Report { node: id, reports: vec![report] });
        }
        self.describe(node);
    }

    /// Returns false if the node refuses the volume that it has.
    fn start(&mut self, node: usize, task: &Task) -> bool {
        let expanded = templates::expanded(task, &self.state).unwrap();
        let (Mount::Volume { name: source, .. } | Mount::Bind { source, .. }) =
            &expanded.as_ref().unwrap_or(&task.container).mounts[0]
        else {
            unreachable!("the services have no tmpfs")
        };
        let found = self.disks.directories.get(&(node, source.clone())).map(|it| it.stamp);
        let bound =
            self.state.binding_on(source, self.machines[node].id).filter(|it| !it.is_path());
        let stamp = match bound.map(|volume| volume.mark.accept(found)) {
            Some(Ok(stamp)) => stamp,
            Some(Err(_)) => return false,
            None => found.unwrap_or_default(),
        };
        let of = task.container.one_off.and_then(|id| self.state.service(id));
        let Slot::Replica(slot) = task.slot else { unreachable!("no service is global") };
        let container = Container {
            node,
            service: of.map_or(&task.service_name, |it| &it.spec.name).clone(),
            slot,
            is_one_off: task.container.one_off.is_some(),
            source: source.clone(),
        };
        let machines = self.machines;
        self.disks.start(task.id, container, stamp, &|at| machines[at].condition == Condition::Cut);
        true
    }

    /// Writes to the disk which volumes the user has bound or given up.
    fn record(&mut self, node: usize) {
        let member = self.state.node(self.machines[node].id).unwrap();
        let copies = self.state.copies_on(member);
        for ((_, name), directory) in
            self.disks.directories.iter_mut().filter(|(at, _)| at.0 == node)
        {
            let bound = self.state.binding_on(name, member.id).filter(|it| !it.is_path());
            if let Some(volume) = bound.filter(|it| it.mark.stage == VolumeStage::Adopted) {
                directory.stamp =
                    volume.mark.accept(Some(directory.stamp)).unwrap_or(directory.stamp);
            }
            let generation = directory.stamp.generation;
            directory.stamp.given_up |=
                generation > 0 && copies.get(name) == Some(&CopyStatus::GivenUp(generation));
        }
    }

    fn advance_moves(&mut self, node: usize) {
        let own = self.machines[node].id;
        for found in Vec::from_iter(self.state.moves().cloned()) {
            let source = self.machines.iter().position(|it| it.id == found.spec.source);
            let is_source_up =
                source.is_some_and(|at| self.machines[at].condition == Condition::Up);
            let is_target = found.spec.target == own;
            match found.stage {
                MoveStage::Copying if is_target && is_source_up => {}
                MoveStage::Finishing if is_target && is_source_up => {
                    for name in found.spec.volumes.keys() {
                        let mut copy = self.disks.directories[&(source.unwrap(), name.clone())];
                        copy.stamp = Stamp { generation: found.generation, ..Stamp::default() };
                        self.arriving.insert((node, name.clone()), copy);
                    }
                }
                MoveStage::Switched if is_target => {
                    let arrived = self.arriving.extract_if(.., |place, _| place.0 == node);
                    self.disks.directories.extend(arrived);
                }
                MoveStage::Arrived if found.spec.source == own => {
                    for name in found.spec.volumes.keys() {
                        self.disks.directories.remove(&(node, name.clone()));
                    }
                }
                _ => continue,
            }
            self.apply(Command::AdvanceMove { id: found.id, stage: found.stage.next().unwrap() });
        }
    }

    fn describe(&mut self, node: usize) {
        let member = self.state.node(self.machines[node].id).unwrap();
        let mut volumes = NodeVolumes::default();
        let own = self.disks.directories.iter().filter(|(place, _)| place.0 == node);
        for ((_, name), directory) in own.filter(|_| self.kind != Kind::Directory) {
            volumes.filled.insert(name.clone(), directory.stamp.generation);
            volumes.note_stamp(name, directory.stamp);
        }
        if volumes != member.description.volumes {
            let mut description = member.description.clone();
            description.volumes = volumes;
            self.apply(Command::DescribeNode {
                id: member.id,
                description,
                raft_incarnation: None,
            });
        }
    }

    /// `weft volume prune --all`
    pub fn prune(&mut self, node: usize) {
        let machine = self.machines[node];
        let Some(member) =
            self.state.node(machine.id).filter(|_| machine.condition == Condition::Up)
        else {
            return;
        };
        let copies = self.state.copies_on(member);
        for ((_, name), directory) in
            self.disks.directories.clone().iter().filter(|(at, _)| at.0 == node)
        {
            let is_mounted =
                self.disks.containers.values().any(|it| it.node == node && it.source == *name);
            let is_kept = self.state.binding_on(name, machine.id).is_some()
                || directory.stamp.is_kept(copies.get(name).copied(), true);
            if !is_mounted && !is_kept && self.kind != Kind::Directory {
                self.disks.delete(node, name);
            }
        }
    }
}
