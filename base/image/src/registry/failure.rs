//! Errors for the responses that report no success.

use http::{Method, Response, StatusCode, Uri, header};
use hyper::body::Incoming;
use serde::Deserialize;
use weft_http::retry_after;

use super::{
    Error,
    challenge::{self, Challenge},
    endpoint::{Call, Endpoint},
    url::authority,
};
use crate::{json, text::without_secrets};

const MAX_BODY: usize = 64 << 10;

/// Body of an error. Registries send `errors`; token services use one of the other fields.
#[derive(Deserialize, Default)]
#[serde(default)]
struct Complaint {
    errors: Vec<Complaint>,
    message: String,
    details: String,
    error_description: String,
}

impl Complaint {
    fn text(self) -> Option<String> {
        let inner = self.errors.into_iter().filter_map(Complaint::text);
        inner.chain([self.message, self.details, self.error_description]).find(|t| !t.is_empty())
    }
}

impl Endpoint {
    pub(super) async fn failure(
        &self,
        answer: Response<Incoming>,
        call: &Call,
        uri: &Uri,
    ) -> Error {
        let challenge = challenge::best(answer.headers());
        // The storage behind a registry answers 403 and 404 for reasons of its own.
        let is_registry =
            self.is_home(uri) || challenge.is_some() || uri.path().contains("/manifests/");
        let has_sent_password = challenge == Some(Challenge::Basic)
            && self.is_home(uri)
            && self.has_sent_password(uri, call).await;
        let (what, is_read) =
            (call.what.clone(), [Method::GET, Method::HEAD].contains(&call.method));
        match self.status_error(answer, uri).await {
            Error::Status { host, status, said } if is_registry => match status.as_u16() {
                401 if has_sent_password => Error::Login { host, said },
                401 | 403 if call.scope.is_empty() => Error::Login { host, said },
                401 | 403 => Error::Denied { what, said },
                404 if is_read => Error::NotFound { what },
                _ => Error::Status { host, status, said },
            },
            other => other,
        }
    }

    /// Returns `RateLimited` or `Status`, with the server's message.
    pub(super) async fn status_error(&self, mut answer: Response<Incoming>, uri: &Uri) -> Error {
        let (status, host, wait) = (answer.status(), authority(uri), retry_after(answer.headers()));
        let body = self.transport.read(&host, answer.body_mut(), "error", MAX_BODY).await;
        let kind = answer.headers().get(header::CONTENT_TYPE);
        let is_text = kind.is_some_and(|kind| kind.as_bytes().starts_with(b"text/plain"));
        let said = body.ok().and_then(|body| match json::from_slice::<Complaint>(&body) {
            Ok(complaint) => complaint.text(),
            Err(_) => is_text.then(|| String::from_utf8_lossy(&body).trim().to_owned()),
        });
        let said = said.map(|text| without_secrets(&text, &self.secrets())).unwrap_or_default();
        match status {
            StatusCode::TOO_MANY_REQUESTS => Error::RateLimited { host, said, wait },
            StatusCode::SERVICE_UNAVAILABLE if wait.is_some() => {
                Error::RateLimited { host, said, wait }
            }
            _ => Error::Status { host, status, said },
        }
    }
}
