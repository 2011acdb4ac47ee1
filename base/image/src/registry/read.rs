//! Requests for manifests and configs.

use bytes::Bytes;
use http::{HeaderMap, Method, header};
use tracing::debug;

use super::{
    Error, Repository,
    cache::Cache,
    endpoint::{Call, Endpoint},
};
use crate::{
    digest::Digest,
    manifest::{ACCEPT, Descriptor},
};

/// Maximum size of a manifest in bytes. Registries may refuse larger ones.
pub const MAX_MANIFEST: usize = 4 << 20;
/// Maximum size of a config in bytes.
pub const MAX_CONFIG: usize = 8 << 20;
const MAX_READS: u32 = 3;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RawManifest {
    pub digest: Digest,
    pub bytes: Bytes,
}

impl Repository {
    /// Returns the manifest that the name refers to now. One that was read before costs only a
    /// request for its digest, which Docker Hub does not count as a pull.
    pub async fn resolve(&self) -> Result<RawManifest, Error> {
        let (reference, pinned) = (self.name.reference(), self.name.digest);
        let head = &self.manifest_call(Method::HEAD, &reference);
        let get = &self.manifest_call(Method::GET, &reference);
        self.first_answer(|endpoint| async move {
            let current = match endpoint.send_once(head).await {
                Ok(answer) => pinned.or(digest_header(answer.headers())),
                // Some servers lack HEAD, and only the response to GET has a message.
                Err(error) if error.is_answer() || endpoint.is_retryable(&error) => None,
                Err(error) => return Err(error),
            };
            if let Some(digest) = current
                && let Some(bytes) = self.cache().get(digest).await
            {
                return Ok(RawManifest { digest, bytes });
            }
            // The content decides the digest of a tag. Some proxies announce that of another format.
            Ok(self.keep(endpoint.read(get, MAX_MANIFEST, pinned).await?).await)
        })
        .await
    }

    /// Returns a manifest of the repository, checked against its digest.
    pub async fn manifest(&self, digest: Digest) -> Result<RawManifest, Error> {
        if let Some(bytes) = self.cache().get(digest).await {
            return Ok(RawManifest { digest, bytes });
        }
        let call = self.manifest_call(Method::GET, &digest.to_string());
        let bytes = self.first_answer(|from| from.read(&call, MAX_MANIFEST, Some(digest))).await?;
        Ok(self.keep(bytes).await)
    }

    /// Returns an image's config, or another small blob, checked against its digest.
    pub async fn config(&self, config: &Descriptor) -> Result<Bytes, Error> {
        let call = self.blob_call(Method::GET, &config.digest, "config");
        self.first_answer(|from| from.read(&call, MAX_CONFIG, Some(config.digest))).await
    }

    fn cache(&self) -> Cache<'_> {
        Cache { directory: self.registry.shared.settings.manifests.as_deref(), name: &self.name }
    }

    async fn keep(&self, bytes: Bytes) -> RawManifest {
        let digest = Digest::of(&bytes);
        self.cache().put(digest, bytes.clone()).await;
        RawManifest { digest, bytes }
    }

    /// Asks the usable mirrors until one succeeds, and else the registry.
    pub(super) async fn first_answer<'a, T, F>(
        &'a self,
        ask: impl Fn(&'a Endpoint) -> F,
    ) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        for mirror in &self.mirrors {
            if mirror.is_dead() {
                continue;
            }
            match ask(mirror).await {
                Ok(answer) => return Ok(answer),
                Err(error) => mirror.give_up(&error),
            }
        }
        ask(&self.registry).await
    }

    pub(super) fn scope(&self, actions: &str) -> String {
        let scope = |kind: &str| format!("{kind}:{}:{actions}", self.name.repository);
        if self.is_plugin {
            // Registries without classes of repositories grant only the second.
            format!("{} {}", scope("repository(plugin)"), scope("repository"))
        } else {
            scope("repository")
        }
    }

    fn manifest_call(&self, method: Method, reference: &str) -> Call {
        let target = format!("/v2/{}/manifests/{reference}", self.name.repository);
        let separator = if reference.contains(':') { '@' } else { ':' };
        let what = format!("{}{separator}{reference}", self.name.familiar_repository());
        // Old releases of Artifactory answer 406 unless `application/json` is accepted.
        let accepted = format!("{}, */*", ACCEPT.join(", "));
        Call::new(method, target, &self.scope("pull"), &what).header(header::ACCEPT, &accepted)
    }

    pub(super) fn blob_call(&self, method: Method, digest: &Digest, kind: &str) -> Call {
        let target = format!("/v2/{}/blobs/{digest}", self.name.repository);
        let what = format!("{kind} {digest} of {}", self.name.familiar_repository());
        Call::new(method, target, &self.scope("pull"), &what)
    }
}

impl Endpoint {
    /// Reads a small object and checks its digest if one is expected.
    async fn read(
        &self,
        call: &Call,
        limit: usize,
        expected: Option<Digest>,
    ) -> Result<Bytes, Error> {
        let mut reads = 1;
        let bytes = loop {
            let mut body = self.send(call).await?.into_body();
            match self.transport.read(&self.host, &mut body, &call.what, limit).await {
                Ok(bytes) => break bytes,
                Err(error @ Error::TooLarge { .. }) => return Err(error),
                Err(error) if reads == MAX_READS => return Err(error),
                Err(error) => debug!(what = call.what, %error, "retrying a read"),
            }
            reads += 1;
        };
        let found = Digest::of(&bytes);
        match expected {
            Some(expected) if expected != found => {
                Err(Error::Digest { host: self.host.clone(), expected, found })
            }
            _ => Ok(bytes),
        }
    }
}

fn digest_header(headers: &HeaderMap) -> Option<Digest> {
    headers.get("docker-content-digest")?.to_str().ok()?.parse().ok()
}
