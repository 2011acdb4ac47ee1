//! The third invariant: the hint of a refusal or of a lasting wait names a command that ends it.

use weft_manager_controller::volumes::Obstacle;
use weft_model::Task;

use crate::{
    actions::{Action, Extras},
    world::World,
};

/// Returns whether a hint names an action.
fn names(hint: &str, action: Action) -> bool {
    let words: &[&str] = match action {
        Action::Remove { .. } => &["service rm"],
        Action::Scale { replicas: 0, .. } => &["service scale"],
        Action::Pin { .. } => &["constraint"],
        Action::SwapLabels => &["--label-add", "labels"],
        Action::Activate { .. } => &["--availability active"],
        Action::Return { .. } => &["start n", "start the daemon"],
        Action::Rejoin { .. } => &["join again"],
        Action::Move { .. } => &["volume move"],
        Action::Bind { .. } => &["volume bind"],
        Action::Forget { .. } => &["volume forget"],
        _ => &[],
    };
    words.iter().any(|word| hint.contains(word))
}

fn after_ways<'a>(world: &'a World, hint: &'a str) -> impl Iterator<Item = World> + 'a {
    let named = world.possible_actions().into_iter().filter(|action| names(hint, *action));
    named.filter_map(|action| world.after(action).ok())
}

/// Takes the names and numbers out of a text, so that one fault is reported once.
fn general(text: &str) -> String {
    text.replace(|letter: char| letter.is_ascii_digit(), "").replace("s_two", "s_one")
}

pub fn check_refusal(world: &World, action: Action, refusal: &Obstacle) -> Result<(), String> {
    let Obstacle { reason, hint } = refusal;
    // These only say that the command has no object, or cannot choose one.
    if matches!(action, Action::Move { .. } | Action::Bind { .. } | Action::Forget { .. }) {
        let is_fine = world.is_hurried || !hint.is_empty();
        return is_fine.then_some(()).ok_or_else(|| format!("no hint: {}", general(reason)));
    }
    let extras = Extras {
        share_volumes: hint.contains("--share-volumes"),
        shared_mount: hint.contains("shared=true") || hint.contains("x-weft-shared"),
    };
    let passes =
        |later: World| !later.possible_actions().contains(&action) || later.after(action).is_ok();
    if world.clone().perform(action, extras).is_ok() || after_ways(world, hint).any(passes) {
        return Ok(());
    }
    Err(general(&format!("no way on from the refusal: {reason}; {hint}")))
}

pub fn check_waits(world: &World) -> Result<(), String> {
    if world.is_hurried {
        return Ok(());
    }
    for task in world.state.tasks().filter(|task| task.is_live() && task.node.is_none()) {
        let Some(stuck) = &task.stuck else { continue };
        let is_same = |other: &Task| {
            other.is_live()
                && (other.service, other.slot) == (task.service, task.slot)
                && other.stuck.as_ref().is_some_and(|it| it.reason == stuck.reason)
        };
        if after_ways(world, &stuck.hint).all(|later| later.state.tasks().any(|it| is_same(it))) {
            return Err(general(&format!(
                "no way on from the wait: {}; {}",
                stuck.reason, stuck.hint
            )));
        }
    }
    Ok(())
}
