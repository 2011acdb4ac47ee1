//! Service with which the target of a move reads volumes from this node, and nobody else does.

use std::{collections::BTreeMap, time::Duration};

use futures::StreamExt as _;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};
use weft_model::{NodeId, object::VolumeMark};
use weft_proto::v1::{self, volume_peer_service_server::VolumePeerService};
use weft_worker_runtime::{
    chain,
    volumes::{self, Volume, Volumes},
};
use weft_worker_transfer::{self as transfer, Progress};

use super::{Reply, Sources, blocking, internal, parts::Answers, refusal};
use crate::{
    agent::moves::{check_paths, free_space, running_user},
    cluster::{Assigned, Source},
};

/// Time for this node to hear of a move: the target may have been told first.
const ASSIGNMENT_WAIT: Duration = Duration::from_secs(5);

/// A caller's claim to a volume.
#[derive(Clone)]
struct Claim {
    caller: Option<NodeId>,
    move_id: String,
    volume: String,
}

impl Claim {
    /// Returns the mark of the volume if it is bound to this node, and moving to the caller.
    fn granted(&self, (source, assignments): &Assigned) -> Option<VolumeMark> {
        let (_, item) = assignments.moves().find(|(id, _)| self.move_id.parse() == Ok(*id))?;
        let is_granted = *source == Source::Managers
            && item.stage.is_undecided()
            && self.caller == Some(item.spec.target)
            && item.spec.volumes.contains_key(&self.volume);
        volumes::bound(assignments).remove(&self.volume).filter(|_| is_granted)
    }

    /// Returns the volume, if it has the data that its binding stands for.
    async fn open(&self, sources: &Sources) -> Result<Volume, Status> {
        let (mut assigned, name) = (sources.assigned.clone(), self.volume.clone());
        let granted = async {
            self.granted(&*assigned.wait_for(|it| self.granted(it).is_some()).await.ok()?)
        };
        let Ok(Some(mark)) = tokio::time::timeout(ASSIGNMENT_WAIT, granted).await else {
            return Err(Status::permission_denied("the volume is not moving to the calling node"));
        };
        let volumes = Volumes::new(&sources.state_dir);
        let get =
            move || volumes.claim(&name, &BTreeMap::new(), mark).and_then(|()| volumes.get(&name));
        movable(blocking(get).await?)
    }

    async fn revoked(self, sources: Sources) {
        let mut assigned = sources.assigned;
        // An error means that the daemon stops.
        let _ = assigned.wait_for(|it| self.granted(it).is_none()).await;
    }
}

fn movable(volume: Result<Volume, volumes::Error>) -> Result<Volume, Status> {
    let volume = volume.map_err(|error| Status::failed_precondition(chain(&error)))?;
    if volume.driver.is_empty() && volume.options.is_empty() {
        return Ok(volume);
    }
    let text = format!("volume {} belongs to a plugin or mounts another file system", volume.name);
    Err(Status::failed_precondition(text))
}

async fn size_of(volume: &Volume) -> Result<u64, Status> {
    let (progress, directory) = (Progress::default(), volume.mountpoint.clone());
    let _cancel = progress.cancel_on_drop();
    let size = blocking(move || transfer::measure(&directory, &progress)).await?;
    Ok(size.map_err(|error| Status::failed_precondition(error.to_string()))?.bytes)
}

#[tonic::async_trait]
impl VolumePeerService for Sources {
    type PullStream = Answers<v1::PullVolumeResponse>;

    async fn measure(
        &self,
        request: Request<v1::MeasureVolumesRequest>,
    ) -> Reply<v1::MeasureVolumesResponse> {
        let (volumes, mut size) = (Volumes::new(&self.state_dir), 0);
        let v1::MeasureVolumesRequest { volumes: names, paths } = request.into_inner();
        check_paths(&paths).await.map_err(Status::failed_precondition)?;
        for name in names {
            let volumes = volumes.clone();
            size += size_of(&movable(blocking(move || volumes.get(&name)).await?)?).await?;
        }
        let free = blocking(move || free_space(&volumes)).await?.map_err(internal)?;
        Ok(Response::new(v1::MeasureVolumesResponse { size, free }))
    }

    async fn examine(
        &self,
        request: Request<v1::ExamineVolumeRequest>,
    ) -> Reply<v1::ExamineVolumeResponse> {
        let caller = request.extensions().get().copied();
        let v1::ExamineVolumeRequest { move_id, volume, unused } = request.into_inner();
        let volume = Claim { caller, move_id, volume }.open(self).await?;
        let user = running_user(&*self.runtime, &volume.name, unused).await;
        if let Some(user) = user.map_err(refusal::status)? {
            let text = format!("container {user} uses volume {}; stop it first", volume.name);
            return Err(Status::failed_precondition(text));
        }
        let size = if unused { 0 } else { size_of(&volume).await? };
        Ok(Response::new(v1::ExamineVolumeResponse { size, labels: volume.labels }))
    }

    async fn pull(
        &self,
        request: Request<Streaming<v1::PullVolumeRequest>>,
    ) -> Reply<Self::PullStream> {
        let (caller, mut requests) = (request.extensions().get().copied(), request.into_inner());
        let v1::PullVolumeRequest { move_id, volume, .. } =
            requests.message().await?.unwrap_or_default();
        let claim = Claim { caller, move_id, volume };
        let volume = claim.open(self).await?;
        let ((pipe, arriving, leaving), progress) = (transfer::pipe(), Progress::default());
        let (cancel, revoked) = (progress.cancel_on_drop(), claim.clone().revoked(self.clone()));
        weft_proto::task::spawn(async move {
            let (_cancel, mut requests) = (cancel, std::pin::pin!(requests.take_until(revoked)));
            while let Some(Ok(request)) = requests.next().await
                && arriving.send(request.data.into()).await.is_ok()
            {}
        });
        let scratch = self.state_dir.clone();
        weft_proto::task::spawn_blocking(move || {
            if let Err(error) = transfer::serve(&volume.mountpoint, &scratch, pipe, &progress) {
                tracing::debug!(volume = volume.name, %error, "the copy of a volume has ended");
            }
        });
        let answers = ReceiverStream::new(leaving)
            .map(|data| Ok(v1::PullVolumeResponse { data: data.into() }));
        Ok(Response::new(answers.take_until(claim.revoked(self.clone())).boxed()))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use weft_model::{
        Assignments,
        assignments::{Item, Key, MoveItem, NodeItem},
        id::MoveId,
        object::{MoveSpec, MoveStage, VolumeStage},
    };

    use super::*;

    #[test]
    fn only_the_target_gets_a_volume_and_only_until_the_switch() {
        let [source, target, other] = [1, 2, 3].map(|byte| NodeId::from_bytes([byte; 32]));
        let (id, mark) = (
            MoveId::from_bytes([4; 32]),
            VolumeMark { generation: 1, stage: VolumeStage::Marked, id: Default::default() },
        );
        let own = NodeItem {
            id: source,
            role: weft_model::spec::Role::Worker,
            data_path: [10, 0, 0, 1].into(),
            number: 1,
            tunnel: None,
            volumes: ["data", "logs"].map(|name| (name.to_owned(), mark)).into(),
            copies: [].into(),
            databases: [].into(),
            relaying: None,
            sites: [].into(),
        };
        let is_granted = |caller, volume: &str, stage, origin| {
            let volumes = [("data".to_owned(), mark)].into();
            let spec = MoveSpec { volumes, source, target, services: [].into(), drains: false };
            let item = MoveItem {
                spec,
                generation: 2,
                stage,
                address: None,
                images: Vec::new(),
                paths: [].into(),
            };
            let items =
                [(Key::Node, Item::Node(own.clone())), (Key::Move(id), Item::Move(item.into()))];
            let assignments = Assignments { revision: 2, items: items.into_iter().collect() };
            let claim = Claim { caller, move_id: id.to_string(), volume: volume.to_owned() };
            claim.granted(&(origin, Arc::new(assignments))).is_some()
        };
        assert!(is_granted(Some(target), "data", MoveStage::Copying, Source::Managers));
        assert!(!is_granted(Some(other), "data", MoveStage::Copying, Source::Managers));
        assert!(!is_granted(None, "data", MoveStage::Copying, Source::Managers));
        assert!(!is_granted(Some(target), "logs", MoveStage::Copying, Source::Managers));
        assert!(!is_granted(Some(target), "data", MoveStage::Switched, Source::Managers));
        assert!(!is_granted(Some(target), "data", MoveStage::Copying, Source::Cached));
    }
}
