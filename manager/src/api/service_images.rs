//! `ServiceImageService`: the lookups that complete a spec, for a caller who wants only their result.

use tonic::{Code, Request, Response};
use weft_model::spec::ContainerSpec;
use weft_proto::{
    convert::{details::reason_of, pin, reason::Reason, status::invalid},
    v1::{self, service_image_service_server::ServiceImageService},
};

use super::{
    Answer, Api,
    complete::{Images, Question},
};

#[tonic::async_trait]
impl ServiceImageService for Api {
    async fn resolve(
        &self,
        request: Request<v1::ResolveImageRequest>,
    ) -> Answer<v1::ResolveImageResponse> {
        let v1::ResolveImageRequest { image, credentials, service } = request.into_inner();
        let (manager, spec) = (self.manager()?, ContainerSpec::new(&image, &[]));
        let mut answer = v1::ResolveImageResponse::default();
        if !spec.needs_pin() {
            return Ok(Response::new(answer));
        }
        spec.check().map_err(|error| invalid(&error))?;
        let state = manager.view();
        let present = state.service_named(&service).map(|service| &service.spec.container);
        let present = present.filter(|present| present.image == image);
        let (kept, is_users) =
            (present.and_then(pin::pin), present.is_some_and(|it| it.is_confined()));
        let question = Question { image, credentials, kept, is_users, way_around: None };
        match Images::new(manager, None, None).find(&question).await {
            Ok(found) => {
                (answer.pin, answer.warning) = (Some(found.pin), found.notice.unwrap_or_default())
            }
            Err(status) if reason_of(&status) == Some(Reason::ImageUnavailable) => {
                answer.warning = status.message().to_owned();
                answer.missing = status.code() == Code::NotFound;
            }
            Err(status) => return Err(status),
        }
        Ok(Response::new(answer))
    }

    async fn list_volumes(
        &self,
        request: Request<v1::ImageVolumesRequest>,
    ) -> Answer<v1::ImageVolumesResponse> {
        let v1::ImageVolumesRequest { image, pin, credentials } = request.into_inner();
        let question =
            Question { image, credentials, kept: None, is_users: false, way_around: None };
        let paths = Images::new(self.manager()?, None, None).volumes(&question, pin).await?;
        Ok(Response::new(v1::ImageVolumesResponse { paths }))
    }
}
