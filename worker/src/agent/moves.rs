//! This node's part in the moves of volumes. The target copies them and puts them in place; then the
//! source sets its own copies aside. The source's side of the copy is in the API.

mod copy;
mod node;
mod target;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, SystemTime},
};

use tokio::{
    sync::watch,
    task::JoinSet,
    time::{sleep, timeout},
};
use weft_model::{
    Assignments, State,
    assignments::{Item, Key},
    id::MoveId,
    object::{CopyStatus, MoveStage, VolumeStage},
};
use weft_proto::vital;
use weft_worker_runtime::{failpoint, volumes};

use crate::{
    cluster::{Leader, Source},
    containers::context::Context,
    usage::Usage,
};
use node::{Failure, Part, on_disk};
pub(crate) use node::{check_paths, free_space, running_user};

const RETRY: Duration = Duration::from_secs(2);
/// Interval at which old copies are checked for their age.
const EXPIRY: Duration = Duration::from_secs(600);

/// Takes part in each assigned move, and deletes what moves have left.
pub async fn run(
    context: Arc<Context>,
    managers: Leader,
    local: Option<watch::Receiver<Arc<State>>>,
) {
    let (mut assigned, managers) = (context.assigned.clone(), Arc::new(managers));
    let (mut parts, mut running) = (BTreeMap::new(), JoinSet::new());
    let mut tidy_at = tokio::time::Instant::now();
    let mut recorded = Default::default();
    loop {
        let (source, assignments) = assigned.borrow_and_update().clone();
        let now = tokio::time::Instant::now();
        // Saved assignments may be from before a switch.
        if let (Source::Managers, Some(Item::Node(own))) =
            (source, assignments.items.get(&Key::Node))
        {
            let ids: BTreeSet<MoveId> = assignments.moves().map(|(id, _)| id).collect();
            for (id, item) in assignments.moves() {
                parts.entry(id).or_insert_with(|| {
                    let (context, managers) = (Arc::clone(&context), Arc::clone(&managers));
                    let part = Part { context, managers, id, item: Arc::clone(item) };
                    match item.spec.target == own.id {
                        true => running.spawn(vital::finite("moves", receive(part))),
                        false => running.spawn(vital::finite("moves", give_away(part))),
                    }
                });
            }
            parts.retain(|id, part| {
                if !ids.contains(id) {
                    part.abort();
                    tidy_at = now;
                }
                ids.contains(id)
            });
            while running.try_join_next().is_some() {}
            let adopted = own.volumes.iter().filter(|(_, it)| it.stage == VolumeStage::Adopted);
            let news = (
                Vec::from_iter(adopted.map(|(name, mark)| (name.clone(), *mark))),
                own.copies.clone(),
            );
            if tidy_at <= now || news != recorded {
                recorded = news;
                let state = local.as_ref().map(|local| Arc::clone(&local.borrow()));
                let tidied = tidy(&context, state.as_deref(), &assignments).await;
                let tidied = tidied.inspect_err(
                    |error| tracing::warn!(%error, "failed to clean up after moves of volumes"),
                );
                tidy_at = now + if tidied.is_ok() { EXPIRY } else { RETRY * 5 };
            }
        }
        drop(assignments);
        if let Ok(Err(_)) = timeout((tidy_at - now).max(RETRY), assigned.changed()).await {
            return;
        }
    }
}

async fn receive(part: Part) {
    if part.item.stage.is_undecided() {
        match target::copy(&part).await {
            Ok(progress) => part.reach(MoveStage::Switched, Some(progress)).await,
            Err(failure) => part.fail(&failure).await,
        }
    }
    if part.wait_for(MoveStage::Switched).await == MoveStage::Switched {
        persist(|| target::take_in(&part)).await;
        part.reach(MoveStage::Arrived, None).await;
    }
}

async fn give_away(part: Part) {
    part.wait_for(MoveStage::Arrived).await;
    failpoint::hold("move.retire").await;
    persist(|| retire(&part)).await;
    part.reach(MoveStage::Done, None).await;
}

async fn retire(part: &Part) -> Result<(), Failure> {
    for (name, mark) in part.item.spec.volumes.clone() {
        if let Some(container) = running_user(&*part.context.runtime, &name, true).await? {
            tracing::warn!(
                volume = name,
                container,
                "a container uses the old copy of a volume that has moved"
            );
            continue;
        }
        let (id, generations) = (part.id, mark.generation..part.item.generation);
        on_disk(&part.context, move |volumes| volumes.retire(id, &name, generations)).await?;
    }
    Ok(())
}

/// Repeats a step after the switch, from which there is no way back.
async fn persist<F: Future<Output = Result<(), Failure>>>(step: impl Fn() -> F) {
    while let Err(error) = step().await {
        tracing::error!(%error, "failed to complete the move of a volume");
        sleep(RETRY).await;
    }
}

async fn tidy(
    context: &Context,
    local: Option<&State>,
    assignments: &Arc<Assignments>,
) -> Result<(), Failure> {
    let (bound, moves) =
        (volumes::bound(assignments), assignments.moves().map(|(id, _)| id).collect());
    let usage = Usage::collect(&*context.runtime, local).await?;
    let (copies, assignments) = (volumes::copies(assignments), Arc::clone(assignments));
    on_disk(context, move |volumes| {
        // A move may have ended between its switch and this node's hearing of it.
        for (name, mark) in bound.iter().filter(|(_, mark)| mark.stage == VolumeStage::Marked) {
            volumes.take_in(name, mark.generation)?;
        }
        volumes.discard_staged(&moves)?;
        let is_used =
            |name: &str| bound.contains_key(name) || usage.of_volume(name).next().is_some();
        let is_needed = |name: &str| copies.get(name) == Some(&CopyStatus::Needed);
        volumes.expire(SystemTime::now(), is_used, is_needed)?;
        // Last, because it fails on a full disk.
        volumes.record(&assignments)
    })
    .await
}
