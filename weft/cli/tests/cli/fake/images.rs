//! Images and volumes of the fake daemon.

use tokio_stream::StreamExt;
use tonic::{Status, Streaming};
use weft_proto::v1::{
    image_service_server::ImageService, service_image_service_server::ServiceImageService,
    volume_service_server::VolumeService, *,
};

use super::{BoxStream, Fake, State, stream};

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

serve!(ServiceImageService, fake, {
    fn resolve(request: ResolveImageRequest) -> ResolveImageResponse {
        ResolveImageResponse::default()
    }
    fn list_volumes(request: ImageVolumesRequest) -> ImageVolumesResponse {
        ImageVolumesResponse::default()
    }
});

serve!(ImageService, fake, {
    type PullStream = BoxStream<PullImageResponse>;
    type PushStream = BoxStream<PushImageResponse>;
    type SaveStream = BoxStream<SaveImagesResponse>;

    fn pull(request: PullImageRequest) -> Self::PullStream {
        let mut state = fake.state();
        let missing = format!("manifest for {} not found: manifest unknown", request.name);
        state.operations.push(format!("pull {}", request.name));
        state.pulled.push(request);
        state.pulls.pop_front().map(stream).ok_or_else(|| Status::not_found(missing))?
    }
    fn push(request: PushImageRequest) -> Self::PushStream {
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
        fake.state().pushed.push(request);
        stream(vec![layer("Preparing"), layer("Pushed"), pushed])
    }
    fn list(request: ListImagesRequest) -> ListImagesResponse {
        let images = fake.state().images.iter().map(|(image, _)| image.clone()).collect();
        ListImagesResponse { images }
    }
    fn get(request: GetImageRequest) -> GetImageResponse {
        let state = fake.state();
        let (image, config) = find(&state, &request.image)?.clone();
        GetImageResponse { layer_sizes: vec![image.size], image: Some(image), config }
    }
    fn tag(request: TagImageRequest) -> TagImageResponse {
        let mut state = fake.state();
        find(&state, &request.image)?;
        state.operations.push(format!("tag {} {}", request.image, request.name));
        TagImageResponse {}
    }
    fn remove(request: RemoveImageRequest) -> RemoveImageResponse {
        let state = fake.state();
        let (image, _) = find(&state, &request.image)?.clone();
        RemoveImageResponse { untagged: image.tags, deleted: vec![image.id] }
    }
    fn prune(request: PruneImagesRequest) -> PruneImagesResponse {
        let all = request.all;
        let untagged = if all { vec!["docker.io/library/old:1".into()] } else { Vec::new() };
        let deleted = vec!["sha256:01".into()];
        PruneImagesResponse { untagged, deleted, reclaimed: 1_500_000, warnings: Vec::new() }
    }
    fn offer(request: OfferImageRequest) -> OfferImageResponse {
        OfferImageResponse::default()
    }
    fn put_layer(parts: Streaming<PutLayerRequest>) -> PutLayerResponse {
        PutLayerResponse {}
    }
    fn load(parts: Streaming<LoadImagesRequest>) -> LoadImagesResponse {
        while let Some(part) = parts.next().await {
            fake.state().loaded.extend(part?.data);
        }
        let state = fake.state();
        let images = state.images.iter().map(|(image, _)| load_images_response::Loaded {
            id: image.id.clone(),
            names: image.tags.clone(),
        });
        LoadImagesResponse { images: images.collect() }
    }
    fn save(request: SaveImagesRequest) -> Self::SaveStream {
        let state = fake.state();
        for name in &request.images {
            find(&state, name)?;
        }
        let parts = ["one ", "two"].map(|data| SaveImagesResponse { data: data.into() });
        stream(parts.into())
    }
    fn login(request: RegistryLoginRequest) -> RegistryLoginResponse {
        let mut state = fake.state();
        if request.credentials.as_ref().is_some_and(|sent| sent.password == "wrong") {
            return Err(Status::unauthenticated("incorrect username or password"));
        }
        state.logins.push(request);
        RegistryLoginResponse { identity_token: state.identity_token.clone() }
    }
});

serve!(VolumeService, fake, {
    fn create(request: CreateVolumeRequest) -> CreateVolumeResponse {
        let name = if request.name.is_empty() { "f".repeat(64) } else { request.name.clone() };
        fake.state().created_volumes.push(request);
        let volume = Volume { name, ..Default::default() };
        CreateVolumeResponse { volume: Some(volume), warnings: Vec::new() }
    }
    fn list(request: ListVolumesRequest) -> ListVolumesResponse {
        let volumes = fake.state().volumes.clone();
        ListVolumesResponse { volumes, warnings: Vec::new() }
    }
    fn get(request: GetVolumeRequest) -> GetVolumeResponse {
        let name = request.name;
        let volume = fake.state().volumes.iter().find(|volume| volume.name == name).cloned();
        let missing = || Status::not_found(format!("no such volume: {name}"));
        GetVolumeResponse { volume: Some(volume.ok_or_else(missing)?) }
    }
    fn remove(request: RemoveVolumeRequest) -> RemoveVolumeResponse {
        let name = request.name;
        let mut state = fake.state();
        if name == "busy" {
            return Err(Status::failed_precondition("volume is in use - [cccccccccccc]"));
        }
        state.operations.push(format!("volume rm {name}"));
        RemoveVolumeResponse {}
    }
    fn prune(request: PruneVolumesRequest) -> PruneVolumesResponse {
        let name = if request.all { "data" } else { "0123" };
        PruneVolumesResponse { removed: vec![name.into()], reclaimed: 2_000, bound: Vec::new() }
    }
});
