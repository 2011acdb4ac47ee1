//! Uploads of blobs and manifests.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use bytes::Bytes;
use futures::{StreamExt, stream};
use http::{Method, Request, Response, StatusCode, Uri, header};
use http_body_util::StreamBody;
use hyper::body::{Frame, Incoming};
use tokio::sync::mpsc;

use super::{Error, Repository, endpoint::Call, transport::Body, url};
use crate::digest::Digest;

const OCTET_STREAM: &str = "application/octet-stream";
/// Registries read a finished upload again before they answer, some from slow storage.
const PATIENCE: u32 = 10;
/// Maximum number of uploads of one blob.
const MAX_ATTEMPTS: u32 = 3;

pub enum Mount<'a> {
    /// The registry took the blob from the other repository.
    Done,
    /// The blob has to be sent. The registry may have started an upload for it.
    Refused(Option<Upload<'a>>),
}

/// An upload of a blob. Dropping it leaves an unfinished upload, which the registry removes later.
pub struct Upload<'a> {
    repository: &'a Repository,
    scope: String,
    location: Uri,
}

impl Repository {
    /// Whether the registry confirms that it has a blob. Some refuse the question to a login that
    /// may only push, or for a repository that the push will create.
    pub async fn has_blob(&self, digest: &Digest) -> Result<bool, Error> {
        let mut call = self.blob_call(Method::HEAD, digest, "layer");
        call.scope = self.scope("pull,push");
        match self.registry.send(&call).await {
            Ok(_) => Ok(true),
            Err(error) if error.is_answer() => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Asks the registry to take a blob from another of its repositories.
    pub async fn mount(&self, digest: &Digest, from: &str) -> Mount<'_> {
        let scope = format!("{} repository:{from}:pull", self.scope("pull,push"));
        let digest = digest.to_string();
        let call = self.upload_call(&scope, &[("mount", &digest), ("from", from)]);
        match self.registry.send_once(&call).await {
            Ok(answer) if answer.status() == StatusCode::CREATED => Mount::Done,
            Ok(answer) => Mount::Refused(self.started(&answer, scope).ok()),
            Err(error) => {
                tracing::debug!(digest, from, %error, "failed to mount a layer");
                Mount::Refused(None)
            }
        }
    }

    pub async fn upload(&self) -> Result<Upload<'_>, Error> {
        let scope = self.scope("pull,push");
        let answer = self.registry.send(&self.upload_call(&scope, &[])).await?;
        self.started(&answer, scope)
    }

    fn upload_call(&self, scope: &str, fields: &[(&str, &str)]) -> Call {
        let target =
            url::with_fields(&format!("/v2/{}/blobs/uploads/", self.name.repository), fields);
        Call::new(Method::POST, target, scope, &self.name.familiar_repository())
    }

    fn started(&self, answer: &Response<Incoming>, scope: String) -> Result<Upload<'_>, Error> {
        let from = answer.extensions().get::<Uri>().cloned().unwrap_or_default();
        Ok(Upload { repository: self, scope, location: url::location(&from, answer.headers())? })
    }

    /// Returns whether to start an upload again that has failed, and waits before that. A stream
    /// cannot be repeated, so this is also the way on if its token or the upload itself has expired.
    pub(crate) async fn retries_upload(&self, error: &Error, attempt: u32) -> bool {
        let has_expired = matches!(
            error,
            Error::Denied { .. } | Error::Status { status: StatusCode::NOT_FOUND, .. }
        );
        let retries = attempt < MAX_ATTEMPTS && (has_expired || self.registry.is_retryable(error));
        if retries {
            tracing::debug!(%error, "retrying an upload");
            self.registry.back_off(error, attempt).await;
        }
        retries
    }

    /// Stores a manifest under a tag or its digest.
    pub async fn put_manifest(
        &self,
        reference: &str,
        media_type: &str,
        manifest: Bytes,
    ) -> Result<(), Error> {
        let target = format!("/v2/{}/manifests/{reference}", self.name.repository);
        let what = self.name.familiar_repository();
        let mut call = Call::new(Method::PUT, target, &self.scope("pull,push"), &what)
            .header(header::CONTENT_TYPE, media_type);
        (call.body, call.patience) = (manifest, PATIENCE);
        self.registry.send(&call).await.map(drop)
    }
}

impl Upload<'_> {
    /// Sends the pieces of the blob as they arrive. An error among them aborts the upload.
    pub async fn send(&mut self, from: mpsc::Receiver<io::Result<Bytes>>) -> Result<(), Error> {
        let registry = &self.repository.registry;
        let sent = Arc::new(AtomicU64::new(0));
        let counter = sent.clone();
        let pieces = stream::unfold(from, |mut from| async { Some((from.recv().await?, from)) });
        let frames = pieces.map(move |piece| {
            let piece = piece?;
            counter.fetch_add(piece.len() as u64, Ordering::Relaxed);
            Ok(Frame::data(piece))
        });
        let mut request = Request::new(Body::new(StreamBody::new(frames)));
        *request.method_mut() = Method::PATCH;
        *request.uri_mut() = self.location.clone();
        let headers = request.headers_mut();
        headers.insert(header::CONTENT_TYPE, header::HeaderValue::from_static(OCTET_STREAM));
        let what = self.repository.name.familiar_repository();
        let call = Call::new(Method::PATCH, String::new(), &self.scope, &what);
        if let Some(token) = Box::pin(registry.token_for(&self.location, &call)).await {
            headers.insert(header::AUTHORIZATION, token);
        }
        let timeout = registry.shared.settings.timeout * PATIENCE;
        let answer = registry.transport.exchange(request, timeout, Some(&sent)).await?;
        if !answer.status().is_success() {
            return Err(registry.failure(answer, &call, &self.location).await);
        }
        if answer.headers().contains_key(header::LOCATION) {
            self.location = url::location(&self.location, answer.headers())?;
        }
        Ok(())
    }

    /// Completes the upload. `rest` has the bytes that were not sent yet, for a small blob all of
    /// them.
    pub async fn finish(self, digest: &Digest, rest: Bytes) -> Result<(), Error> {
        let target =
            url::with_fields(&self.location.to_string(), &[("digest", &digest.to_string())]);
        let what = self.repository.name.familiar_repository();
        let mut call = Call::new(Method::PUT, target, &self.scope, &what)
            .header(header::CONTENT_TYPE, OCTET_STREAM);
        (call.body, call.patience) = (rest, PATIENCE);
        self.repository.registry.send(&call).await.map(drop)
    }
}
