//! The steps of a move on its target: images, space, passes while the tasks run, and the last pass.

use std::{collections::BTreeMap, path::PathBuf, sync::Arc, time::Duration};

use tokio::time::{Instant, sleep, timeout};
use weft_model::{
    Task,
    object::{MoveStage, VolumeMark, VolumeStage},
};
use weft_proto::v1;
use weft_worker_runtime::{Image, chain, failpoint::hold};
use weft_worker_transfer::{self as transfer, Pass, Progress};

use super::{
    copy::{Peer, VolumeCopy},
    node::{Failure, Part, check_paths, free_space, on_disk, running_user},
};
use crate::images::{self, Prepared};

/// Number of attempts in a row that may fail for their connection, and the pause between them.
const ATTEMPTS: (u32, Duration) = (10, Duration::from_secs(2));
/// An attempt that has lasted this long has got somewhere.
const LASTING: Duration = Duration::from_secs(120);
/// Interval of passes while the tasks may not stop yet.
const CATCH_UP: Duration = Duration::from_secs(10);

struct Arrival {
    name: String,
    copy: VolumeCopy,
}

/// Returns when exact copies of all volumes are on the disk, so that the move may switch over.
pub(super) async fn copy(part: &Part) -> Result<v1::MoveProgress, Failure> {
    // A new connection reads all files again, for which stopped tasks must not wait.
    if part.item.stage != MoveStage::Copying {
        return Err(Failure::Other("the daemon of the target has restarted".to_owned()));
    }
    check_names(part).await?;
    let mut _images = prepare_starts(part).await?;
    let mut failures = 0;
    let (peer, mut arrivals, mut total) = loop {
        let began = Instant::now();
        match copy_live(part).await {
            Err(Failure::Connection(error)) if failures < ATTEMPTS.0 => {
                tracing::warn!(error, "failed to copy a volume, trying again");
                failures = if began.elapsed() < LASTING { failures + 1 } else { 0 };
                sleep(ATTEMPTS.1).await;
            }
            copied => break copied?,
        }
    };
    // A service may have been updated in the meantime.
    _images = prepare_starts(part).await?;
    hold("move.copied").await;
    part.reach(MoveStage::Copied, Some(total)).await;
    while timeout(CATCH_UP, part.wait_for(MoveStage::Stopping)).await.is_err() {
        for arrival in &mut arrivals {
            arrival.copy.pass(part, Pass::Live, &mut total).await?;
        }
    }
    part.wait_for(MoveStage::Finishing).await;
    for arrival in &mut arrivals {
        finish(part, &peer, arrival, &mut total).await?;
    }
    check_names(part).await?;
    hold("move.sealed").await;
    Ok(total)
}

async fn copy_live(part: &Part) -> Result<(Peer, Vec<Arrival>, v1::MoveProgress), Failure> {
    let item = part.current();
    let channel = item.address.and_then(|at| part.managers.peer(&at.into(), item.spec.source));
    let peer = Peer::new(channel.ok_or_else(|| Failure::Other("the source has left".to_owned()))?);
    let (mut total, mut staged) = (v1::MoveProgress::default(), Vec::new());
    for name in item.spec.volumes.keys() {
        let (found, id, own) = (examine(part, &peer, name, false).await?, part.id, name.clone());
        total.size = total.size.saturating_add(found.size);
        staged.push((name.clone(), on_disk(&part.context, move |it| it.stage(id, &own)).await?));
    }
    check_space(part, total.size, staged.iter().map(|(_, path)| path.clone()).collect()).await?;
    part.report(v1::ReportMoveRequest { progress: Some(total), ..Default::default() }).await;
    let mut arrivals = Vec::new();
    for (name, directory) in staged {
        let copy = VolumeCopy::open(part, peer.clone(), &name, directory).await?;
        arrivals.push(Arrival { name, copy });
    }
    hold("move.first-pass").await;
    // A volume that has settled goes on changing while the others are copied.
    let mut unsettled = Vec::from_iter(0..arrivals.len());
    while !unsettled.is_empty() {
        for arrival in &mut arrivals {
            arrival.copy.pass(part, Pass::Live, &mut total).await?;
        }
        unsettled.retain(|index| !arrivals[*index].copy.is_settled());
    }
    Ok((peer, arrivals, total))
}

async fn finish(
    part: &Part,
    peer: &Peer,
    arrival: &mut Arrival,
    total: &mut v1::MoveProgress,
) -> Result<(), Failure> {
    let name = arrival.name.clone();
    examine(part, peer, &name, true).await?;
    hold("move.last-pass").await;
    arrival.copy.pass(part, Pass::Last, total).await?;
    let after = examine(part, peer, &name, true).await?;
    let (id, generation) = (part.id, part.item.generation);
    on_disk(&part.context, move |volumes| volumes.seal(id, &name, &after.labels, generation)).await
}

async fn examine(
    part: &Part,
    peer: &Peer,
    volume: &str,
    unused: bool,
) -> Result<v1::ExamineVolumeResponse, Failure> {
    let (move_id, volume) = (part.id.to_string(), volume.to_owned());
    Ok(peer
        .clone()
        .examine(v1::ExamineVolumeRequest { move_id, volume, unused })
        .await?
        .into_inner())
}

/// The managers learn of this node's volumes only after a while, and never of its own containers.
async fn check_names(part: &Part) -> Result<(), Failure> {
    for name in part.item.spec.volumes.keys() {
        let own = name.clone();
        if on_disk(&part.context, move |it| Ok::<_, Failure>(it.is_in_the_way(&own))).await?
            || running_user(&*part.context.runtime, name, true).await?.is_some()
        {
            return Err(Failure::Other(format!("the target has another volume named {name}")));
        }
    }
    Ok(())
}

/// Checks that all volumes fit together, beside what an interrupted copy has left in `staged`.
async fn check_space(part: &Part, size: u64, staged: Vec<PathBuf>) -> Result<(), Failure> {
    on_disk(&part.context, move |volumes| {
        let mut free = free_space(volumes)
            .map_err(|error| Failure::Other(format!("cannot find the free space: {error}")))?;
        for directory in &staged {
            free += transfer::measure(directory, &Progress::default())?.bytes;
        }
        weft_model::object::check_room("the target", size, free).map_err(Failure::Other)
    })
    .await
}

/// Checks that the tasks can start here. Returns their images, which are not removed while the
/// result exists.
async fn prepare_starts(part: &Part) -> Result<Vec<Prepared>, Failure> {
    check_paths(&part.current().paths).await.map_err(Failure::Other)?;
    let mut all = Vec::new();
    for task in &part.current().images {
        let failed = |why| {
            Failure::Other(format!("the target cannot get the image of {}: {why}", task.name()))
        };
        let prepared = pull_image(part, task).await.map_err(|error| failed(chain(&error)))?;
        if let Image::Rootfs(directory) = &prepared.image
            && !directory.is_dir()
        {
            return Err(failed(format!("{} is not a directory", directory.display())));
        }
        all.push(prepared);
    }
    Ok(all)
}

async fn pull_image(part: &Part, task: &Task) -> Result<Prepared, images::Error> {
    let images = &part.context.images;
    match images.prepare(&task.container).await {
        Err(images::Error::NotFound(_)) => {
            images.pull_for_task(task, |_| {}).await?;
            images.prepare(&task.container).await
        }
        prepared => prepared,
    }
}

/// Puts the copies in place, and checks that they are those of the move.
pub(super) async fn take_in(part: &Part) -> Result<(), Failure> {
    hold("move.take-in").await;
    let item = Arc::clone(&part.item);
    on_disk(&part.context, move |volumes| {
        item.spec.volumes.iter().try_for_each(|(name, former)| {
            let mark =
                VolumeMark { generation: item.generation, stage: VolumeStage::Marked, ..*former };
            volumes.claim(name, &BTreeMap::new(), mark)
        })
    })
    .await
}
