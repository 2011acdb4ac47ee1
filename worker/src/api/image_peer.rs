//! Service with which managers pin images, and other nodes copy them.

use std::{collections::BTreeSet, io::Write, sync::Arc, time::Duration};

use futures::{StreamExt as _, stream};
use tokio::time::{Instant, sleep, timeout};
use tonic::{Request, Response, Status};
use weft_image::{
    digest::{Digest, DigestError},
    store::Store,
};
use weft_proto::v1::{self, image_peer_service_server::ImagePeerService};

use super::{
    Reply,
    parts::{self, Answers, PART},
    refusal::image_status,
};
use crate::{
    images::{Error, Images, blob_key, credentials_of},
    worker::Worker,
};

/// Maximum time for a question to a registry, for which a user waits.
const LOOKUP: Duration = Duration::from_secs(20);
/// Time for this node to begin its own pull: the caller may have received its task first.
const PULL_START: Duration = Duration::from_secs(5);
const POLL: Duration = Duration::from_millis(20);
/// The fastest level of zstd, which keeps up with links of about 2 Gbit/s.
const LEVEL: i32 = 1;

pub struct ImagePeerApi(Arc<Images>);

impl ImagePeerApi {
    pub fn new(worker: &Worker) -> Self {
        Self(worker.images())
    }

    fn layer(&self, diff_id: Digest) -> Option<Answers<v1::BlobPart>> {
        let (mut current, total) = (0, self.0.store().layer(&diff_id).ok()?.archive_size);
        let encode = move |data: &[u8]| {
            current += data.len() as u64;
            Ok(v1::BlobPart { data: zstd::bulk::compress(data, LEVEL)?, current, total })
        };
        let write = move |store: &Store, mut output: &mut dyn Write| {
            let _hold = store.hold(&[diff_id]);
            Ok(store.write_layer(&diff_id, &mut output)?)
        };
        Some(parts::stream(&self.0, encode, write))
    }

    fn config(&self, id: Digest) -> Option<Answers<v1::BlobPart>> {
        let pulled = self.0.progress(id).and_then(|progress| progress.config);
        let config = pulled.or_else(|| Some(self.0.store().config_bytes(&id).ok()?.into()))?;
        let part = |data: &[u8]| Ok(v1::BlobPart { data: data.to_vec(), ..Default::default() });
        Some(stream::iter(config.chunks(PART).map(part).collect::<Vec<_>>()).boxed())
    }
}

/// Waits for a question to a registry. Public registries deny a repository that they do not have.
async fn in_time<T>(question: impl Future<Output = Result<T, Error>>) -> Result<T, Status> {
    let late = |_| Status::deadline_exceeded("the registry does not answer");
    timeout(LOOKUP, question).await.map_err(late)?.map_err(|error| {
        match error.is_not_in_registry() {
            true => Status::not_found(image_status(error).message()),
            false => image_status(error),
        }
    })
}

#[tonic::async_trait]
impl ImagePeerService for ImagePeerApi {
    type ReadBlobStream = Answers<v1::BlobPart>;

    async fn resolve_remote(
        &self,
        request: Request<v1::ResolveImageRequest>,
    ) -> Reply<v1::ImagePin> {
        let v1::ResolveImageRequest { image, credentials, .. } = request.into_inner();
        let lookup = self.0.pin_remote(image, credentials.and_then(credentials_of));
        in_time(lookup).await.map(Response::new)
    }

    async fn resolve_local(
        &self,
        request: Request<v1::ResolveImageRequest>,
    ) -> Reply<v1::ImagePin> {
        self.0.pin_local(request.into_inner().image).map(Response::new).map_err(image_status)
    }

    async fn list_volumes(
        &self,
        request: Request<v1::ImageVolumesRequest>,
    ) -> Reply<v1::ImageVolumesResponse> {
        let config = in_time(self.0.config_of(request.into_inner())).await?;
        Ok(Response::new(v1::ImageVolumesResponse {
            paths: config.config.volumes.into_keys().collect(),
        }))
    }

    async fn list_blobs(
        &self,
        request: Request<v1::SearchBlobsRequest>,
    ) -> Reply<v1::ListBlobsResponse> {
        let keys: BTreeSet<String> = request.into_inner().keys.into_iter().collect();
        let store = self.0.store();
        let mut all = store.layers().map_err(|error| image_status(error.into()))?;
        all.extend(store.images().iter().map(|image| image.id));
        all.retain(|blob| keys.contains(&blob_key(blob)) && !self.0.is_leaving(blob));
        let blobs = all.into_iter().map(String::from).collect();
        Ok(Response::new(v1::ListBlobsResponse { blobs }))
    }

    async fn replicate(
        &self,
        request: Request<v1::ReplicateImageRequest>,
    ) -> Reply<v1::ReplicateImageResponse> {
        let invalid = |error: DigestError| Status::invalid_argument(error.to_string());
        let image = request.get_ref().image_id.parse().map_err(invalid)?;
        self.0.replicate(image).await.map_err(image_status)?;
        Ok(Response::new(v1::ReplicateImageResponse {}))
    }

    async fn read_blob(
        &self,
        request: Request<v1::ReadBlobRequest>,
    ) -> Reply<Self::ReadBlobStream> {
        let invalid = |error: DigestError| Status::invalid_argument(error.to_string());
        let image: Digest = request.get_ref().image_id.parse().map_err(invalid)?;
        let blob: Digest = request.get_ref().digest.parse().map_err(invalid)?;
        let mut start = Some(Instant::now() + PULL_START);
        loop {
            // Read first: a pull that ends after this has left the blob in the store.
            let pulling = self.0.progress(image).is_some();
            let found = if blob == image { self.config(image) } else { self.layer(blob) };
            if let Some(parts) = found {
                return Ok(Response::new(parts));
            }
            if pulling {
                start = None;
            } else if start.is_none_or(|start| start < Instant::now()) {
                return Err(Status::not_found("the node does not have the image"));
            }
            sleep(POLL).await;
        }
    }
}
