//! Images and volumes of the fake daemon.

use tokio_stream::StreamExt;
use tonic::{Request, Response, Status, Streaming};
use weft_proto::v1::{image_service_server::ImageService, volume_service_server::VolumeService, *};

use super::{Answer, BoxStream, Fake, State};

/// Returns an image by ID or complete or short name.
fn find<'a>(state: &'a State, name: &str) -> Result<&'a (Image, String), Status> {
    let named = |tag: &String| {
        let short = tag.trim_start_matches("docker.io/library/");
        tag == name || short == name || short.strip_suffix(":latest") == Some(name)
    };
    let found = state.images.iter().find(|(image, _)| {
        let hex = image.id.trim_start_matches("sha256:");
        image.id == name || hex.starts_with(name) || image.tags.iter().any(named)
    });
    found.ok_or_else(|| Status::not_found(format!("No such image: {name}")))
}

fn stream<T: Send + 'static>(messages: Vec<T>) -> Response<BoxStream<T>> {
    Response::new(Box::pin(tokio_stream::iter(messages.into_iter().map(Ok))))
}

#[tonic::async_trait]
impl ImageService for Fake {
    type PullStream = BoxStream<PullImageResponse>;
    type PushStream = BoxStream<PushImageResponse>;
    type SaveStream = BoxStream<SaveImagesResponse>;

    async fn pull(&self, request: Request<PullImageRequest>) -> Answer<Self::PullStream> {
        let request = request.into_inner();
        let mut state = self.state();
        let missing = format!("manifest for {} not found: manifest unknown", request.name);
        state.operations.push(format!("pull {}", request.name));
        state.pulled.push(request);
        state.pulls.pop_front().map(stream).ok_or_else(|| Status::not_found(missing))
    }
    async fn push(&self, request: Request<PushImageRequest>) -> Answer<Self::PushStream> {
        let request = request.into_inner();
        let layer = |state: &str| PushImageResponse {
            event: Some(push_image_response::Event::Layer(LayerProgress {
                layer: "aaaaaaaaaaaa".into(),
                state: state.into(),
                ..Default::default()
            })),
        };
        let name = request.name.clone();
        let pushed = PushedImage { name, digest: format!("sha256:{}", "d".repeat(64)), size: 528 };
        let pushed = PushImageResponse { event: Some(push_image_response::Event::Pushed(pushed)) };
        self.state().pushed.push(request);
        Ok(stream(vec![layer("Preparing"), layer("Pushed"), pushed]))
    }
    async fn list(&self, _: Request<ListImagesRequest>) -> Answer<ListImagesResponse> {
        let images = self.state().images.iter().map(|(image, _)| image.clone()).collect();
        Ok(Response::new(ListImagesResponse { images }))
    }
    async fn get(&self, request: Request<GetImageRequest>) -> Answer<GetImageResponse> {
        let state = self.state();
        let (image, config) = find(&state, &request.into_inner().image)?.clone();
        Ok(Response::new(GetImageResponse {
            layer_sizes: vec![image.size],
            image: Some(image),
            config,
        }))
    }
    async fn tag(&self, request: Request<TagImageRequest>) -> Answer<TagImageResponse> {
        let request = request.into_inner();
        let mut state = self.state();
        find(&state, &request.image)?;
        state.operations.push(format!("tag {} {}", request.image, request.name));
        Ok(Response::new(TagImageResponse {}))
    }
    async fn remove(&self, request: Request<RemoveImageRequest>) -> Answer<RemoveImageResponse> {
        let state = self.state();
        let (image, _) = find(&state, &request.into_inner().image)?.clone();
        Ok(Response::new(RemoveImageResponse { untagged: image.tags, deleted: vec![image.id] }))
    }
    async fn prune(&self, request: Request<PruneImagesRequest>) -> Answer<PruneImagesResponse> {
        let all = request.into_inner().all;
        let untagged = if all { vec!["docker.io/library/old:1".into()] } else { Vec::new() };
        let deleted = vec!["sha256:01".into()];
        Ok(Response::new(PruneImagesResponse { untagged, deleted, reclaimed: 1_500_000 }))
    }
    async fn load(
        &self,
        request: Request<Streaming<LoadImagesRequest>>,
    ) -> Answer<LoadImagesResponse> {
        let mut parts = request.into_inner();
        while let Some(part) = parts.next().await {
            self.state().loaded.extend(part?.data);
        }
        let state = self.state();
        let images = state.images.iter().map(|(image, _)| load_images_response::Loaded {
            id: image.id.clone(),
            names: image.tags.clone(),
        });
        Ok(Response::new(LoadImagesResponse { images: images.collect() }))
    }
    async fn save(&self, request: Request<SaveImagesRequest>) -> Answer<Self::SaveStream> {
        let state = self.state();
        for name in &request.into_inner().images {
            find(&state, name)?;
        }
        let parts = ["one ", "two"].map(|data| SaveImagesResponse { data: data.into() });
        Ok(stream(parts.into()))
    }
    async fn login(&self, request: Request<RegistryLoginRequest>) -> Answer<RegistryLoginResponse> {
        let request = request.into_inner();
        let mut state = self.state();
        if request.credentials.as_ref().is_some_and(|sent| sent.password == "wrong") {
            return Err(Status::unauthenticated("incorrect username or password"));
        }
        state.logins.push(request);
        Ok(Response::new(RegistryLoginResponse { identity_token: state.identity_token.clone() }))
    }
}

#[tonic::async_trait]
impl VolumeService for Fake {
    async fn create(&self, request: Request<CreateVolumeRequest>) -> Answer<CreateVolumeResponse> {
        let request = request.into_inner();
        let name = if request.name.is_empty() { "f".repeat(64) } else { request.name.clone() };
        self.state().created_volumes.push(request);
        let volume = Volume { name, ..Default::default() };
        Ok(Response::new(CreateVolumeResponse { volume: Some(volume) }))
    }
    async fn list(&self, _: Request<ListVolumesRequest>) -> Answer<ListVolumesResponse> {
        let volumes = self.state().volumes.clone();
        Ok(Response::new(ListVolumesResponse { volumes, warnings: Vec::new() }))
    }
    async fn get(&self, request: Request<GetVolumeRequest>) -> Answer<GetVolumeResponse> {
        let name = request.into_inner().name;
        let volume = self.state().volumes.iter().find(|volume| volume.name == name).cloned();
        let missing = || Status::not_found(format!("no such volume: {name}"));
        Ok(Response::new(GetVolumeResponse { volume: Some(volume.ok_or_else(missing)?) }))
    }
    async fn remove(&self, request: Request<RemoveVolumeRequest>) -> Answer<RemoveVolumeResponse> {
        let name = request.into_inner().name;
        let mut state = self.state();
        if name == "busy" {
            return Err(Status::failed_precondition("volume is in use - [cccccccccccc]"));
        }
        state.operations.push(format!("volume rm {name}"));
        Ok(Response::new(RemoveVolumeResponse {}))
    }
    async fn prune(&self, request: Request<PruneVolumesRequest>) -> Answer<PruneVolumesResponse> {
        let name = if request.into_inner().all { "data" } else { "0123" };
        Ok(Response::new(PruneVolumesResponse {
            removed: vec![name.into()],
            reclaimed: 2_000,
            bound: Vec::new(),
        }))
    }
}
