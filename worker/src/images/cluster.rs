//! Calls to the managers and to other nodes about images.

use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream::BoxStream};
use tokio::{sync::watch, time::timeout};
use tonic::{Status, transport::Channel};
use weft_identity::LiveIdentity;
use weft_image::{digest::Digest, registry::MAX_CONFIG};
use weft_model::{TaskId, spec::ImagePin};
use weft_proto::v1::{
    self, image_directory_service_client::ImageDirectoryServiceClient as Directory,
    image_peer_service_client::ImagePeerServiceClient,
};

use super::Error;
use crate::cluster::{Leader, SessionStatus};

/// Maximum time for a peer to get a layer itself. A peer that is down is noticed within seconds,
/// by the keep-alive of the connection.
const LAYER_WAIT: Duration = Duration::from_secs(15 * 60);
/// Maximum time for a peer to get a config itself, or to send the next part of a blob.
const PART_WAIT: Duration = Duration::from_secs(60);

pub(crate) fn blob_key(digest: &Digest) -> String {
    ImagePin::blob_key(&digest.to_string())
}

pub(crate) struct Cluster {
    identity: LiveIdentity,
    managers: Leader,
}

impl Cluster {
    pub(crate) fn new(identity: LiveIdentity, session: watch::Receiver<SessionStatus>) -> Self {
        let managers = Leader::new(session);
        managers.set_identity(Some(identity.clone()));
        Self { identity, managers }
    }

    pub(super) fn node_id(&self) -> String {
        self.identity.subject().node_id
    }

    pub(super) fn is_manager(&self) -> bool {
        self.identity.subject().role == weft_identity::Role::Manager
    }

    pub(super) async fn sources(&self, task: TaskId) -> Result<v1::ImageSourcesResponse, Error> {
        let request = &v1::ImageSourcesRequest { task_id: task.to_string() };
        let call = |channel| async move { Directory::new(channel).sources(request.clone()).await };
        Ok(self.managers.call_any(call).await?.into_inner())
    }

    /// Returns nodes that have some of the blobs.
    pub(super) async fn search(&self, blobs: &[Digest]) -> Result<Vec<Peer>, Error> {
        let request = &v1::SearchBlobsRequest { keys: blobs.iter().map(blob_key).collect() };
        let call = |channel| async move { Directory::new(channel).search(request.clone()).await };
        Ok(self.peers(self.managers.call_any(call).await?.into_inner().peers))
    }

    /// Returns those of the images that services need, now or after a rollback.
    pub(super) async fn pinned(
        &self,
        request: &v1::PinnedImagesRequest,
    ) -> Result<v1::PinnedImagesResponse, Error> {
        let call = |channel| async move { Directory::new(channel).pinned(request.clone()).await };
        Ok(self.managers.call_any(call).await?.into_inner())
    }

    pub(super) fn peers(&self, peers: Vec<v1::ImagePeer>) -> Vec<Peer> {
        let connect = |peer: v1::ImagePeer| {
            let channel =
                self.managers.peer(&peer.addr.parse().ok()?, peer.node_id.parse().ok()?)?;
            Some(Peer { address: peer.addr, blobs: peer.blobs, channel })
        };
        peers.into_iter().filter_map(connect).collect()
    }
}

/// Another node. Everything that it sends is checked against a digest.
pub(super) struct Peer {
    pub address: String,
    /// Blobs that a search has found there.
    pub blobs: Vec<String>,
    channel: Channel,
}

impl Peer {
    pub(super) async fn config(&self, id: Digest) -> Result<Bytes, Error> {
        let (mut parts, mut config) = (self.read(id, id).await?, Vec::new());
        while config.len() <= MAX_CONFIG
            && let Some(part) = parts.try_next().await?
        {
            config.extend(part.data);
        }
        if Digest::of(&config) != id {
            return Err(Status::data_loss("the image's config is damaged").into());
        }
        Ok(config.into())
    }

    pub(super) async fn read(
        &self,
        image: Digest,
        blob: Digest,
    ) -> Result<BoxStream<'static, Result<v1::BlobPart, Error>>, Error> {
        let silent = || Status::deadline_exceeded("the node does not send the image");
        let request = v1::ReadBlobRequest { image_id: image.into(), digest: blob.into() };
        let mut client = ImagePeerServiceClient::new(self.channel.clone());
        let wait = if blob == image { PART_WAIT } else { LAYER_WAIT };
        let parts = timeout(wait, client.read_blob(request)).await.map_err(|_| silent())??;
        let parts = tokio_stream::StreamExt::timeout(parts.into_inner(), PART_WAIT);
        Ok(parts.map(move |part| Ok(part.map_err(|_| silent())??)).boxed())
    }
}
