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

/// A download of a blob. Dropping it cancels the download.
pub struct Blob<'a> {
    repository: &'a Repository,
    expected: Digest,
    size: u64,
    call: Call,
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
            call: self.blob_call(Method::GET, &blob.digest, "layer"),
            have: 0,
            hash: Hasher::default(),
            open: None,
            breaks: 0,
        }
    }
}

impl Blob<'_> {
    /// Returns the next piece, or `None` at the end if size and digest are right. Resumes after a
    /// broken connection.
    pub async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        loop {
            if self.have == self.size {
                return self.check().map(|()| None);
            }
            let Some(open) = &mut self.open else {
                self.open().await?;
                continue;
            };
            let endpoint = open.endpoint;
            let error = match endpoint.transport.next(&endpoint.host, &mut open.body).await {
                Ok(Some(mut data)) => {
                    let known = open.skip.min(data.len() as u64);
                    open.skip -= known;
                    let data = data.split_off(known as usize);
                    if data.is_empty() {
                        continue;
                    }
                    self.have += data.len() as u64;
                    if self.have > self.size {
                        let reason =
                            format!("{} is larger than {} bytes", self.call.what, self.size);
                        return Err(Error::protocol(&endpoint.host, reason));
                    }
                    self.hash.update(&data);
                    self.breaks = 0;
                    return Ok(Some(data));
                }
                Ok(None) => Error::protocol(&endpoint.host, "the connection was closed early"),
                Err(error) => error,
            };
            self.open = None;
            self.breaks += 1;
            if self.breaks == MAX_BREAKS {
                return Err(error);
            }
            tracing::debug!(what = self.call.what, have = self.have, %error, "resuming the download");
            if self.breaks > 1 {
                let delay = endpoint.shared.settings.retry_delay;
                tokio::time::sleep(delay * (1 << (self.breaks - 2))).await;
            }
        }
    }

    async fn open(&mut self) -> Result<(), Error> {
        let mut call = self.call.clone();
        if self.have > 0 {
            call = call.header(header::RANGE, &format!("bytes={}-", self.have));
        }
        let mut failed = None;
        for endpoint in self.repository.endpoints() {
            let answer = match endpoint.send(&call).await {
                Ok(answer) => answer,
                Err(error) => {
                    failed = Some(endpoint.give_up(error));
                    continue;
                }
            };
            let skip = match answer.status() {
                StatusCode::PARTIAL_CONTENT => {
                    let range = answer.headers().get(header::CONTENT_RANGE);
                    let range = range.and_then(|range| range.to_str().ok()).unwrap_or_default();
                    if !range.starts_with(&format!("bytes {}-", self.have)) {
                        let reason = format!("wrong range {range:?}, expected {}-", self.have);
                        return Err(Error::protocol(&endpoint.host, reason));
                    }
                    0
                }
                _ => self.have,
            };
            self.open = Some(Open { endpoint, body: answer.into_body(), skip });
            return Ok(());
        }
        Err(failed.unwrap_or_else(|| Error::protocol(&self.repository.registry.host, "no answer")))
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
