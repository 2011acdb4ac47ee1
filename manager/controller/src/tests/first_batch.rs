//! Tests of the slots that need a task while the first batch of an update is on trial.

use std::collections::BTreeSet;

use weft_model::{
    Time,
    command::UpdateKind,
    spec::{FailureAction, ServiceSpec},
};

use super::{replacing::release, *};
use crate::Incremental;

const MONITOR_SECONDS: u64 = 600;

impl World {
    /// Returns four nodes with a task each, one of which is on trial.
    fn on_trial(change: impl FnOnce(&mut ServiceSpec)) -> Self {
        let mut world = Self::running(4, 4, |spec| {
            spec.update.monitor = Some(Duration::from_secs(MONITOR_SECONDS));
            spec.restart.delay = Duration::ZERO;
            change(spec);
        });
        world.pass(60);
        world.update(release);
        world.settle();
        world.pass(10);
        world
    }

    /// Returns the number of slots that have got the release, and that of the slots that serve.
    fn released_and_serving(&self) -> (usize, usize) {
        let live = self.live();
        let released = live.iter().filter(|task| !task.container.env.is_empty());
        let serving = live.iter().filter(|task| task.is_ready());
        (
            BTreeSet::from_iter(released.map(|task| task.slot)).len(),
            BTreeSet::from_iter(serving.map(|task| task.slot)).len(),
        )
    }

    fn scale_to_seven(&mut self) {
        let service = self.state.service(WEB).unwrap().clone();
        let mode = Mode::Replicated { replicas: 7 };
        self.apply(Command::UpdateService {
            id: WEB,
            expect: None,
            spec: Arc::new(ServiceSpec { mode, ..ServiceSpec::clone(&service.spec) }),
            vips: service.vips.clone(),
            kind: UpdateKind::Adjust,
        });
    }

    fn crash_last(&mut self) {
        self.end(self.live().len() - 1, TaskState::Failed);
        self.settle();
    }
}

type Event = fn(&mut World);

const EVENTS: [(&str, Event, usize); 3] = [
    ("crash", World::crash_last, 4),
    ("lost node", |world| world.set_node(4, NodeState::Down), 4),
    ("scaling", World::scale_to_seven, 7),
];

#[test]
fn release_stays_in_its_first_batch_and_then_reaches_all_slots() {
    for order in [UpdateOrder::StopFirst, UpdateOrder::StartFirst] {
        for (name, event, slots) in EVENTS {
            let mut world = World::on_trial(|spec| spec.update.order = order);
            event(&mut world);
            world.settle();
            assert_eq!(world.released_and_serving(), (1, slots), "{name}: {}", world.outline());
            world.set_node(4, NodeState::Ready);
            world.finish();
            assert_eq!(world.released_and_serving(), (slots, slots), "{name}: {}", world.outline());
            assert_eq!(world.update_state(), UpdateState::Completed, "{name}");
        }
    }
}

#[test]
fn stand_ins_survive_the_rollback() {
    for (name, event, slots) in EVENTS {
        let mut world =
            World::on_trial(|spec| spec.update.failure_action = FailureAction::Rollback);
        event(&mut world);
        world.settle();
        let others = world.ids().split_off(1);
        world.end(world.newest(), TaskState::Failed);
        world.set_node(4, NodeState::Ready);
        world.finish();
        assert_eq!(world.released_and_serving(), (0, slots), "{name}");
        assert!(world.ids()[1..].iter().all(|id| others.contains(id)), "{name}");
    }
}

#[test]
fn global_task_that_crashes_is_spared() {
    let mut world = World::on_trial(|spec| spec.mode = Mode::Global);
    world.crash_last();
    assert_eq!(world.released_and_serving(), (1, 4), "{}", world.outline());
}

#[test]
fn slot_in_which_the_former_spec_no_longer_starts_gets_the_release() {
    let mut world = World::on_trial(|_| {});
    world.crash_last();
    world.crash_last();
    assert_eq!(world.released_and_serving(), (2, 4), "{}", world.outline());
}

#[test]
fn crash_after_the_trial_gets_the_release() {
    let mut world = World::on_trial(|spec| spec.update.delay = Duration::from_secs(3600));
    world.pass(3600);
    assert_eq!(world.released_and_serving(), (2, 4), "{}", world.outline());
    world.crash_last();
    assert_eq!(world.released_and_serving(), (3, 4), "{}", world.outline());
}

#[test]
fn time_without_a_leader_proves_nothing() {
    let monitor = Duration::from_secs(MONITOR_SECONDS);
    // The update would begin its second batch, or complete.
    for parallelism in [1, 0] {
        let world = World::on_trial(|spec| spec.update.parallelism = parallelism);
        let elected = world.now + monitor * 2;
        let goes_on = |heard: Option<Time>, now: Time| {
            let contacts = world.state.nodes().filter_map(|node| Some((node.id, heard?)));
            let mut leader =
                Incremental { contacts: Some(Arc::new(contacts.collect())), ..Default::default() };
            let step = leader.step(&world.state, now, &mut world.ids.clone());
            assert!(step.wake_at.is_some() || !step.commands.is_empty());
            !step.commands.is_empty()
        };
        assert!(!goes_on(None, elected + monitor), "{parallelism}");
        assert!(!goes_on(Some(elected), elected + monitor / 2), "{parallelism}");
        assert!(goes_on(Some(elected), elected + monitor), "{parallelism}");
    }
}

#[test]
fn slots_whose_node_reports_first_after_a_power_cut_are_spared() {
    let mut world = World::on_trial(|_| {});
    world.now = world.now + Duration::from_secs(2 * MONITOR_SECONDS);
    let task = world.live().remove(3);
    world.report(task.node.unwrap(), &task, TaskState::Failed);
    let mut leader = Incremental { contacts: Some(Arc::default()), ..Default::default() };
    for command in leader.step(&world.state, world.now, &mut world.ids).commands {
        world.apply(command);
    }
    assert_eq!(world.outline(), "1:new@n1 2:old@n2 3:old@n3 4:old@n4?");
}

#[test]
fn slots_that_the_update_adds_get_the_release() {
    let mut world = World::running(2, 2, |_| {});
    world.update(|spec| {
        release(spec);
        spec.mode = Mode::Replicated { replicas: 5 };
    });
    world.run_controllers();
    assert!(world.live().iter().skip(2).all(|task| !task.container.env.is_empty()));
}

#[test]
fn first_batch_stops_no_task_while_a_stand_in_starts() {
    let mut world = World::running(2, 2, |spec| spec.restart.delay = Duration::ZERO);
    world.pass(60);
    world.update(release);
    world.run_controllers();
    world.end(2, TaskState::Failed);
    let successor = world.live().remove(world.newest());
    world.report(successor.node.unwrap(), &successor, TaskState::Preparing);
    world.run_controllers();
    assert_eq!(world.released_and_serving(), (1, 1), "{}", world.outline());
    world.finish();
    assert_eq!(world.released_and_serving(), (2, 2), "{}", world.outline());
}
