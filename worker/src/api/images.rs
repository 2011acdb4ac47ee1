//! Service for the images of this node.

use std::{io, sync::Arc};

use futures::{StreamExt as _, stream};
use tokio::sync::mpsc;
use tonic::{Request, Response, Status, Streaming};
use weft_image::{
    auth::Credentials,
    digest::Digest,
    name::ImageName,
    platform::Platform,
    pull::{LayerEvent, LayerState},
    push::{PushEvent, PushState},
    store::{Image, Removed, Store},
};
use weft_model::spec::OCI_LAYOUT;
use weft_proto::{
    convert::environment::HideEnvironment,
    v1::{
        self, image_service_server::ImageService, pull_image_response::Event as PullEvent,
        push_image_response::Event as PushedEvent,
    },
};

use super::{
    Reply, RetryCache, Sources,
    parts::{self, Answers, QUEUE},
    refusal::image_status,
};
use crate::{
    images::{Error, Images, PushUpdate, credentials_of},
    usage::Usage,
    worker::Worker,
};

/// Digits of a layer's digest in progress messages (Docker's).
const SHORT: usize = 12;

pub struct ImageApi {
    sources: Sources,
    retries: RetryCache,
}

impl ImageApi {
    pub fn new(worker: &Worker) -> Self {
        Self { sources: worker.into(), retries: RetryCache::default() }
    }

    fn images(&self) -> &Arc<Images> {
        &self.sources.images
    }

    async fn describe(&self, images: Vec<Image>) -> Result<Vec<v1::Image>, Status> {
        let usage = self.sources.usage().await?;
        Ok(images.into_iter().map(|image| shown(image, &usage)).collect())
    }

    /// Removes images that are not in use.
    async fn remove_by(
        &self,
        work: impl FnOnce(&Store, &std::collections::BTreeSet<Digest>) -> Result<Removed, Error>
        + Send
        + 'static,
    ) -> Result<Removed, Status> {
        let removal = self.images().remove().await;
        let used = self.sources.usage().await?.images();
        removal.run(used, work).await.map_err(image_status)
    }
}

#[tonic::async_trait]
impl ImageService for ImageApi {
    type PullStream = Answers<v1::PullImageResponse>;
    type PushStream = Answers<v1::PushImageResponse>;
    type SaveStream = Answers<v1::SaveImagesResponse>;

    async fn pull(&self, request: Request<v1::PullImageRequest>) -> Reply<Self::PullStream> {
        let v1::PullImageRequest { name, platform, credentials } = request.into_inner();
        let platform = match platform.as_str() {
            "" => Platform::host(),
            text => text.parse().map_err(|error| image_status(Error::Platform(error)))?,
        };
        if name.starts_with(OCI_LAYOUT) {
            let id = self.images().find(&name).await.map_err(image_status)?.to_string();
            let pulled = v1::PulledImage { name, id, digest: String::new(), new: true };
            let event = Some(PullEvent::Pulled(pulled));
            let last = stream::iter([Ok(v1::PullImageResponse { event })]);
            return Ok(Response::new(last.boxed()));
        }
        let name = parse(&name)?;
        let pull = self.images().pull(&name, platform, credentials.and_then(credentials_of));
        let pull = pull.map_err(image_status)?;
        let events = stream::unfold(Some((pull, name.to_string())), async |state| {
            let (mut pull, name) = state?;
            let (layers, result) = pull.next().await;
            let mut events: Vec<_> = layers
                .into_iter()
                .map(|layer| Ok(PullEvent::Layer(pull_progress(layer))))
                .collect();
            let Some(result) = result else {
                return Some((stream::iter(events), Some((pull, name))));
            };
            events.push(result.map_err(image_status).map(|pulled| {
                announce("pull", &name);
                PullEvent::Pulled(v1::PulledImage {
                    name,
                    id: pulled.id.to_string(),
                    digest: pulled.digest.to_string(),
                    new: pulled.new,
                })
            }));
            Some((stream::iter(events), None))
        });
        let answer = |event: PullEvent| v1::PullImageResponse { event: Some(event) };
        Ok(Response::new(events.flatten().map(move |event| event.map(answer)).boxed()))
    }

    async fn push(&self, request: Request<v1::PushImageRequest>) -> Reply<Self::PushStream> {
        let v1::PushImageRequest { name, credentials } = request.into_inner();
        let name = parse(&name)?;
        let push = self.images().push(&name, credentials.and_then(credentials_of));
        let push = push.map_err(image_status)?;
        let events = stream::unfold((push, name.to_string()), async |(mut push, name)| {
            let event = match push.recv().await? {
                PushUpdate::Layer(layer) => Ok(PushedEvent::Layer(push_progress(layer))),
                PushUpdate::Done(result) => result.map_err(image_status).map(|pushed| {
                    announce("push", &name);
                    PushedEvent::Pushed(v1::PushedImage {
                        name: name.clone(),
                        digest: pushed.digest.to_string(),
                        size: pushed.size as u64,
                    })
                }),
            };
            let answer = event.map(|event| v1::PushImageResponse { event: Some(event) });
            Some((answer, (push, name)))
        });
        Ok(Response::new(events.boxed()))
    }

    async fn list(
        &self,
        _request: Request<v1::ListImagesRequest>,
    ) -> Reply<v1::ListImagesResponse> {
        let images = self.describe(self.images().store().images()).await?;
        Ok(Response::new(v1::ListImagesResponse { images }))
    }

    async fn get(&self, request: Request<v1::GetImageRequest>) -> Reply<v1::GetImageResponse> {
        let id = self.images().find(&request.get_ref().image).await.map_err(image_status)?;
        let read = move |store: &Store| Ok((store.image(&id)?, store.config_bytes(&id)?));
        let (image, config) = self.images().blocking(read).await.map_err(image_status)?;
        let size = |layer| self.images().store().layer(layer).map_or(0, |layer| layer.size);
        let layer_sizes = image.layers.iter().map(size).collect();
        let image = self.describe(vec![image]).await?.pop();
        let hide = request.extensions().get::<HideEnvironment>().is_some();
        let config = weft_image::config::respell(config);
        let config = if hide { weft_image::config::without_environment(&config) } else { config };
        let config = String::from_utf8_lossy(&config).into_owned();
        Ok(Response::new(v1::GetImageResponse { image, config, layer_sizes }))
    }

    async fn tag(&self, request: Request<v1::TagImageRequest>) -> Reply<v1::TagImageResponse> {
        let request = request.into_inner();
        let tag = async {
            let name = parse_tag(&request.name)?;
            let id = self.images().find(&request.image).await.map_err(image_status)?;
            let tagged = name.to_string();
            let tag = move |store: &Store| Ok(store.tag(&name, &id)?);
            self.images().blocking(tag).await.map_err(image_status)?;
            announce("tag", &tagged);
            Ok(v1::TagImageResponse {})
        };
        self.retries.once(&request.request_id, &request, tag).await.map(Response::new)
    }

    async fn remove(
        &self,
        request: Request<v1::RemoveImageRequest>,
    ) -> Reply<v1::RemoveImageResponse> {
        let request = request.into_inner();
        let (wanted, source) = (request.clone(), self.sources.assigned.borrow().0);
        let remove = async {
            // Reports a missing image with its whole name.
            let id = self.images().find(&wanted.image).await.map_err(image_status)?;
            let needs = match wanted.only_unused {
                true => self.images().needs(source).await,
                false => self.images().needs_of_last_copy(id, source).await,
            };
            let remove = self.remove_by(move |store, used| needs.remove(store, &wanted, used));
            let (untagged, deleted, _) = removed(remove.await?);
            Ok(v1::RemoveImageResponse { untagged, deleted })
        };
        self.retries.once(&request.request_id, &request, remove).await.map(Response::new)
    }

    async fn prune(
        &self,
        request: Request<v1::PruneImagesRequest>,
    ) -> Reply<v1::PruneImagesResponse> {
        let request = request.into_inner();
        let (all, source) = (request.all, self.sources.assigned.borrow().0);
        let prune = async {
            let needs = self.images().needs(source).await;
            let kept =
                "no manager says which images the services need; those from no registry stay";
            let warnings = Vec::from_iter(needs.is_unknown.then(|| kept.to_owned()));
            let prune = self.remove_by(move |store, used| Ok(store.prune(all, &needs.with(used))?));
            let (untagged, deleted, reclaimed) = removed(prune.await?);
            Ok(v1::PruneImagesResponse { untagged, deleted, reclaimed, warnings })
        };
        self.retries.once(&request.request_id, &request, prune).await.map(Response::new)
    }

    async fn load(
        &self,
        request: Request<Streaming<v1::LoadImagesRequest>>,
    ) -> Reply<v1::LoadImagesResponse> {
        let mut parts = request.into_inner();
        let (to, from) = mpsc::channel(QUEUE);
        let archive = Archive { from, now: io::Cursor::default(), ended: false };
        let load = move |store: &Store| Ok(store.load(archive, &Platform::host())?);
        let loading = self.images().adding(load);
        let receiving = async {
            while let Some(part) = parts.message().await? {
                if !part.data.is_empty() && to.send(part.data).await.is_err() {
                    break;
                }
            }
            // An empty part is the end. Without it, the client has disconnected.
            let _ = to.send(Vec::new()).await;
            std::future::pending::<Result<_, Status>>().await
        };
        let loaded = tokio::select! {
            loaded = loading => loaded.map_err(image_status)?,
            disconnected = receiving => return disconnected,
        };
        loaded.iter().for_each(|image| announce("load", &image.id.to_string()));
        let images = loaded.into_iter().map(|image| v1::load_images_response::Loaded {
            id: image.id.to_string(),
            names: image.names.iter().map(ToString::to_string).collect(),
        });
        Ok(Response::new(v1::LoadImagesResponse { images: images.collect() }))
    }

    async fn offer(
        &self,
        request: Request<v1::OfferImageRequest>,
    ) -> Reply<v1::OfferImageResponse> {
        let is_limited = request.extensions().get::<weft_proto::convert::team::Limited>().is_some();
        let v1::OfferImageRequest { config, mut names, built } = request.into_inner();
        // The services of others fall back to the tags of nodes.
        names.retain(|_| !is_limited);
        let names = names.iter().map(|name| parse_tag(name)).collect::<Result<_, _>>()?;
        let id = Digest::of(&config);
        let missing = self.images().offer(config, names, built).await.map_err(image_status)?;
        if missing.is_empty() {
            announce("load", &id.to_string());
        }
        let missing = missing.into_iter().map(String::from).collect();
        let node_id = self.images().node_id().unwrap_or_default();
        Ok(Response::new(v1::OfferImageResponse { missing, node_id }))
    }

    async fn put_layer(
        &self,
        request: Request<Streaming<v1::PutLayerRequest>>,
    ) -> Reply<v1::PutLayerResponse> {
        let mut parts = request.into_inner();
        let first = parts.message().await?.unwrap_or_default();
        let diff_id = first.diff_id.parse::<Digest>();
        let diff_id = diff_id.map_err(|error| Status::invalid_argument(error.to_string()))?;
        let pieces = stream::iter([Ok(first)]).chain(parts).map(|part| Ok(part?.data.into()));
        self.images().put_layer(diff_id, pieces).await.map_err(image_status)?;
        Ok(Response::new(v1::PutLayerResponse {}))
    }

    async fn save(&self, request: Request<v1::SaveImagesRequest>) -> Reply<Self::SaveStream> {
        let names = request.into_inner().images;
        if names.is_empty() {
            return Err(Status::invalid_argument("at least one image is required"));
        }
        let expand = move |store: &Store| {
            Ok(Vec::from_iter(names.iter().flat_map(|name| store.with_all_tags(name))))
        };
        let names = self.images().blocking(expand).await.map_err(image_status)?;
        for name in &names {
            self.images().find(name).await.map_err(image_status)?;
        }
        let save = move |store: &Store, output: &mut dyn io::Write| Ok(store.save(&names, output)?);
        Ok(Response::new(parts::archive(self.images(), save)))
    }

    async fn login(
        &self,
        request: Request<v1::RegistryLoginRequest>,
    ) -> Reply<v1::RegistryLoginResponse> {
        let v1::RegistryLoginRequest { server, credentials } = request.into_inner();
        let credentials = credentials.and_then(credentials_of);
        let credentials =
            credentials.ok_or_else(|| Status::invalid_argument("credentials are required"))?;
        let issued = self.images().login(&server, credentials).await.map_err(image_status)?;
        let identity_token = match issued {
            Some(Credentials::IdentityToken(token)) => token,
            _ => String::new(),
        };
        Ok(Response::new(v1::RegistryLoginResponse { identity_token }))
    }
}

fn parse(name: &str) -> Result<ImageName, Status> {
    ImageName::parse(name).map_err(|error| image_status(Error::Name(error)))
}

pub(super) fn parse_tag(name: &str) -> Result<ImageName, Status> {
    let refused = || Status::invalid_argument("refusing to create a tag with a digest reference");
    Some(parse(name)?).filter(|name| name.digest.is_none()).ok_or_else(refused)
}

fn shown(image: Image, usage: &Usage) -> v1::Image {
    let texts = |names: &[ImageName]| names.iter().map(ToString::to_string).collect();
    v1::Image {
        id: image.id.to_string(),
        tags: texts(&image.tags),
        digests: texts(&image.digests),
        created: image.created.and_then(|time| time.parse().ok()),
        size: image.size,
        layers: image.layers.iter().map(ToString::to_string).collect(),
        containers: u32::try_from(usage.of_image(&image.id)).unwrap_or(u32::MAX),
    }
}

fn removed(removed: Removed) -> (Vec<String>, Vec<String>, u64) {
    removed.untagged.iter().for_each(|name| announce("untag", &name.to_string()));
    removed.images.iter().for_each(|id| announce("delete", &id.to_string()));
    let untagged = removed.untagged.iter().map(ToString::to_string).collect();
    let deleted = removed.images.iter().chain(&removed.layers).map(ToString::to_string).collect();
    (untagged, deleted, removed.freed)
}

/// Publishes an event of the image with this name or ID.
fn announce(action: &str, image: &str) {
    let name = ImageName::parse(image).map_or_else(|_| image.to_owned(), |name| name.familiar());
    weft_worker_runtime::events::publish("image", action, &name, &[("name", &name)]);
}

fn short(digest: &Digest) -> String {
    digest.hex().chars().take(SHORT).collect()
}

pub(super) fn pull_progress(event: LayerEvent) -> v1::LayerProgress {
    let (current, total) = match event.state {
        LayerState::Downloading { current, total } => (current, total),
        _ => (0, 0),
    };
    v1::LayerProgress { layer: short(&event.layer), state: event.state.to_string(), current, total }
}

fn push_progress(event: PushEvent) -> v1::LayerProgress {
    let (current, total) = match event.state {
        PushState::Pushing { current, total } => (current, total),
        _ => (0, 0),
    };
    v1::LayerProgress { layer: short(&event.layer), state: event.state.to_string(), current, total }
}

/// An archive that a client sends, for a thread that may block.
struct Archive {
    from: mpsc::Receiver<Vec<u8>>,
    now: io::Cursor<Vec<u8>>,
    ended: bool,
}

impl io::Read for Archive {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while !self.ended && self.now.position() == self.now.get_ref().len() as u64 {
            let next = self.from.blocking_recv();
            let next = next.ok_or_else(|| io::Error::other("the client has disconnected"))?;
            self.ended = next.is_empty();
            self.now = io::Cursor::new(next);
        }
        self.now.read(buffer)
    }
}
