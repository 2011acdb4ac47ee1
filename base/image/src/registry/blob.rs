//! Blob downloads that resume after a broken connection.

use bytes::Bytes;
use http::{Method, StatusCode, header};
use hyper::body::Incoming;

use super::{
    Error, Repository,
    endpoint::{Call, Endpoint},
};
use crate::{
    digest::{Digest, Hasher},
    manifest::Descriptor,
};

/// Maximum number of consecutive connections that break without any data.
const MAX_BREAKS: u32 = 5;

/// Caches such as Nexus fetch a whole blob from their source before they answer.
const PATIENCE: u32 = 4;

/// A download of a blob. Dropping it cancels the download.
pub struct Blob<'a> {
    repository: &'a Repository,
    expected: Digest,
    size: u64,
    call: Call,
    /// Other locations, for a blob that the registry does not have.
    urls: Vec<String>,
    have: u64,
    hash: Hasher,
    open: Option<Open<'a>>,
    breaks: u32,
}

struct Open<'a> {
    endpoint: &'a Endpoint,
    body: Incoming,
    /// Bytes to discard, because the server cannot resume and starts over.
    skip: u64,
}

impl Repository {
    /// Returns the download of a layer or another blob. Nothing is sent before the first
    /// [`Blob::next`].
    pub fn blob(&self, blob: &Descriptor) -> Blob<'_> {
        Blob {
            repository: self,
            expected: blob.digest,
            size: blob.size,
            call: Call { patience: PATIENCE, ..self.blob_call(Method::GET, &blob.digest, "layer") },
            urls: blob.urls.clone(),
            have: 0,
            hash: Hasher::default(),
            open: None,
            breaks: 0,
        }
    }
}

impl<'a> Blob<'a> {
    /// Returns the next piece, or `None` at the end if the digest is right. Like Docker, it does not
    /// rely on the size in the manifest. Resumes after a broken connection.
    pub async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        loop {
            if self.have == self.size && self.check().is_ok() {
                return Ok(None);
            }
            let Some(open) = &mut self.open else {
                self.open = Some(self.open().await?);
                continue;
            };
            let endpoint = open.endpoint;
            let piece = endpoint.transport.next(&endpoint.host, &mut open.body).await;
            let error = match piece {
                Ok(Some(mut data)) => {
                    let known = open.skip.min(data.len() as u64);
                    open.skip -= known;
                    let data = data.split_off(known as usize);
                    if data.is_empty() {
                        continue;
                    }
                    self.have += data.len() as u64;
                    self.hash.update(&data);
                    self.breaks = 0;
                    return Ok(Some(data));
                }
                Ok(None) if self.have >= self.size || self.check().is_ok() => {
                    return self.check().map(|()| None);
                }
                Ok(None) => Error::protocol(&endpoint.host, "the connection was closed early"),
                Err(error) => error,
            };
            self.open = None;
            self.breaks += 1;
            if self.breaks == MAX_BREAKS {
                if std::ptr::eq(endpoint, &self.repository.registry) {
                    return Err(error);
                }
                endpoint.give_up(&error);
                self.breaks = 0;
            }
            tracing::debug!(what = self.call.what, have = self.have, %error, "resuming the download");
            if self.breaks > 1 {
                let delay = endpoint.shared.settings.retry_delay;
                tokio::time::sleep(delay * (1 << (self.breaks - 2))).await;
            }
        }
    }

    async fn open(&mut self) -> Result<Open<'a>, Error> {
        let (repository, call, have) = (self.repository, &self.call, self.have);
        let mut opened = repository.first_answer(|from| Open::at(from, call, have)).await;
        if matches!(opened, Err(Error::NotFound { .. })) {
            for url in &self.urls {
                if url.starts_with("https://") || url.starts_with("http://") {
                    let call = Call { target: url.clone(), ..call.clone() };
                    opened = Open::at(&repository.registry, &call, have).await;
                }
                if opened.is_ok() {
                    break;
                }
            }
        }
        opened
    }

    fn check(&self) -> Result<(), Error> {
        let found = self.hash.clone().finish();
        if found == self.expected {
            return Ok(());
        }
        let endpoint = self.open.as_ref().map_or(&self.repository.registry, |open| open.endpoint);
        Err(Error::Digest { host: endpoint.host.clone(), expected: self.expected, found })
    }
}

impl<'a> Open<'a> {
    /// Requests a blob from an offset, or from its start if the server cannot resume.
    async fn at(endpoint: &'a Endpoint, call: &Call, offset: u64) -> Result<Open<'a>, Error> {
        if offset > 0 {
            let rest = call.clone().header(header::RANGE, &format!("bytes={offset}-"));
            match endpoint.send(&rest).await {
                Ok(answer) => {
                    let start = match answer.headers().get(header::CONTENT_RANGE) {
                        Some(range) => range.to_str().ok().and_then(start_of),
                        None if answer.status() == StatusCode::PARTIAL_CONTENT => Some(offset),
                        None => Some(0),
                    };
                    if let Some(skip) = start.and_then(|start| offset.checked_sub(start)) {
                        return Ok(Open { endpoint, body: answer.into_body(), skip });
                    }
                }
                Err(Error::Status { status: StatusCode::RANGE_NOT_SATISFIABLE, .. }) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(Open { endpoint, body: endpoint.send(call).await?.into_body(), skip: offset })
    }
}

/// Returns the first offset of a `Content-Range`: `bytes 10-99/100`.
fn start_of(range: &str) -> Option<u64> {
    range.strip_prefix("bytes")?.trim_start_matches([' ', '=']).split('-').next()?.parse().ok()
}
