//! A restore: unpacks an archive beside the volume, and swaps the two if it is intact.

use std::sync::Arc;

use tokio_util::task::AbortOnDropHandle;
use tonic::{Code, Status, Streaming};
use weft_image::compression::decompress;
use weft_model::assignments::{Item, Key};
use weft_model::spec::check_volume_name;
use weft_proto::convert::status::hinted;
use weft_proto::v1;
use weft_worker_runtime::volumes::{self, Scratch};
use weft_worker_transfer::{
    Error, Pipe, Progress,
    archive::{Manifest, Reader},
    pipe,
};

use super::{discard, on_volumes, scratch, status, users};
use crate::api::{Sources, blocking, volume_homes};

const WITHOUT_SPACE: &str = "free some space, or choose another node with --node";

pub(super) async fn run(
    sources: Sources,
    mut parts: Streaming<v1::RestoreVolumeRequest>,
    progress: Progress,
) -> Result<v1::RestoreVolumeResponse, Status> {
    let v1::RestoreVolumeRequest { name, mut data } = parts.message().await?.unwrap_or_default();
    check_volume_name(&name).map_err(|error| {
        hinted(Code::InvalidArgument, error.to_string(), Some("weft volume restore VOLUME FILE"))
    })?;
    check_unused(&sources, &name).await?;
    let checked = name.clone();
    on_volumes(&sources, move |all| all.check_replaceable(&checked)).await?;
    let known = name.clone();
    if !on_volumes(&sources, move |all| Ok(all.get(&known).is_ok())).await? {
        volume_homes::check_not_mounted(&sources, &name).await?;
    }
    let scratch = scratch(&sources, WITHOUT_SPACE).await?;
    let (archive, input, _) = pipe();
    // After an error of the stream, the archive is incomplete.
    let _feeder = AbortOnDropHandle::new(weft_proto::task::spawn(async move {
        while input.send(data.into()).await.is_ok()
            && let Ok(Some(part)) = parts.message().await
        {
            data = part.data;
        }
    }));
    let restored = replace(&sources, name, archive, scratch.clone(), progress).await;
    discard(scratch).await.and(restored)
}

async fn replace(
    sources: &Sources,
    name: String,
    archive: Pipe,
    scratch: Arc<Scratch>,
    progress: Progress,
) -> Result<v1::RestoreVolumeResponse, Status> {
    let bound_mark = || volumes::bound(&sources.assigned.borrow().1).remove(&name);
    let was_bound = bound_mark().is_some();
    let directory = scratch.data();
    let unpack = move || -> Result<_, Error> {
        let reader = Reader::new(decompress(archive).map_err(Error::Stream)?)?;
        Ok((reader.manifest().clone(), reader.unpack(&directory, &progress)?))
    };
    let (Manifest { name: origin, mut labels, .. }, counts) =
        blocking(unpack).await?.map_err(|error| status(&error, WITHOUT_SPACE))?;
    // It would let `volume prune` remove the volume.
    labels.remove(volumes::ANONYMOUS);
    // A copy for another stack does not belong to that of the original.
    if name != origin
        && weft_model::stack::name(&labels)
            .is_some_and(|stack| !name.starts_with(&format!("{stack}_")))
    {
        labels.remove(weft_model::stack::NAMESPACE);
    }
    let _held = sources.embedded()?.hold_starts(&name).await;
    let unused = check_unused(sources, &name).await;
    let mark = bound_mark();
    // This comes first, because a node may still have a move that has ended for its user.
    if was_bound && mark.is_none() {
        let text = format!("volume {name} has left this node during the restore");
        return Err(hinted(Code::FailedPrecondition, text, Some("run the command again")));
    }
    unused?;
    let generation = mark.map_or(0, |mark| mark.generation);
    let kept = on_volumes(sources, move |all| {
        all.replace_files(&name, &scratch, &origin, &labels, generation)
    });
    let kept = kept.await?.unwrap_or_default();
    Ok(v1::RestoreVolumeResponse { files: counts.files, bytes: counts.bytes, kept })
}

async fn check_unused(sources: &Sources, name: &str) -> Result<(), Status> {
    if sources.assigned.borrow().1.moves().any(|(_, it)| it.spec.volumes.contains_key(name)) {
        let hint = format!("wait for that, or end it: weft volume move --cancel {name}");
        let text = format!("volume {name} is being moved");
        return Err(hinted(Code::FailedPrecondition, text, Some(&hint)));
    }
    let Some(user) = users::of(sources, name).await?.pop() else { return Ok(()) };
    let task = user.id.as_str().parse().map(Key::Task);
    let is_wanted = task.is_ok_and(|key| {
        matches!(sources.assigned.borrow().1.items.get(&key), Some(Item::Task(it)) if it.is_live())
    });
    let hint = match user.service {
        Some(_) if !is_wanted => {
            "it is stopping; run the command again when it has ended".to_owned()
        }
        Some(service) => format!("stop it first: weft service scale {service}=0"),
        None => format!("stop it first: weft stop {}", user.name),
    };
    let text = format!("volume {name} is in use by {}", user.name);
    Err(hinted(Code::FailedPrecondition, text, Some(&hint)))
}
