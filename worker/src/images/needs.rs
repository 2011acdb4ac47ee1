//! The images of this node that services need, now or after a rollback. Every removal asks here.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use weft_image::{
    digest::Digest,
    name::ImageName,
    store::{self, Removed, Store},
};
use weft_proto::v1;

use super::{Error, Images, Reserved};
use crate::cluster::Source;

const ANSWER_WITHIN: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(crate) struct Needs {
    by_image: BTreeMap<Digest, Need>,
    /// No manager has answered, so every image that no registry is known to have counts as needed.
    pub is_unknown: bool,
    _leaving: Option<Reserved>,
}

#[derive(Default)]
struct Need {
    service: Option<String>,
    /// How services without a pin name the image. They use no copy of another node.
    unpinned: Vec<String>,
}

impl Images {
    /// Asks the managers, because the assignments have only the services with a task on this node.
    pub(crate) async fn needs(&self, source: Source) -> Needs {
        self.ask_for_needs(source, false).await
    }

    async fn ask_for_needs(&self, source: Source, without_history: bool) -> Needs {
        let (images, cluster, mut needs) = (self.store.images(), self.cluster(), Needs::default());
        if images.is_empty() || (cluster.is_none() && source == Source::Alone) {
            return needs;
        }
        let names = images.iter().flat_map(|image| image.tags.iter().chain(&image.digests));
        let request = v1::PinnedImagesRequest {
            without_history,
            ids: images.iter().map(|image| image.id.to_string()).collect(),
            base_names: names
                .filter_map(|it| Some(it.repository.rsplit('/').next()?.into()))
                .collect(),
        };
        // A daemon that is starting or locked has no cluster to ask.
        let asked = async { cluster?.pinned(&request).await.ok() };
        let Ok(Some(mut answer)) = tokio::time::timeout(ANSWER_WITHIN, asked).await else {
            let own = images.iter().filter(|image| image.digests.is_empty());
            needs.by_image.extend(own.map(|image| (image.id, Need::default())));
            return Needs { is_unknown: true, ..needs };
        };
        for image in answer.ids.iter().chain(&answer.unpinned) {
            let Ok(id) = self.store.resolve(image) else { continue };
            let need = needs.by_image.entry(id).or_default();
            need.service = answer.services.remove(image);
            need.unpinned.extend(answer.unpinned.contains(image).then(|| image.clone()));
        }
        needs
    }

    /// Like [`Self::needs`], for an image that the user names: it may go if a registry or another
    /// node has it, or if only the history of a stack needs it.
    pub(crate) async fn needs_of_last_copy(&self, id: Digest, source: Source) -> Needs {
        if self.store.image(&id).is_ok_and(|image| !image.digests.is_empty()) {
            return Needs::default();
        }
        let needs = self.ask_for_needs(source, true).await;
        let is_shared = needs.by_image.get(&id).is_some_and(|need| need.unpinned.is_empty());
        let Some(cluster) = self.cluster().filter(|_| is_shared && !needs.is_unknown) else {
            return needs;
        };
        // Before the search, so that two nodes cannot each rely on the copy of the other.
        let leaving = Reserved::new(id, &self.leaving);
        match cluster.search(&[id]).await.is_ok_and(|holders| !holders.is_empty()) {
            true => Needs { _leaving: Some(leaving), ..Needs::default() },
            false => needs,
        }
    }

    /// Returns whether other nodes must not rely on this node's copy of an image.
    pub(crate) fn is_leaving(&self, id: &Digest) -> bool {
        self.leaving.lock().contains_key(id)
    }
}

impl Needs {
    /// Returns the images in use: the needed ones, and those `of_containers`.
    pub(crate) fn with(&self, of_containers: &BTreeSet<Digest>) -> BTreeSet<Digest> {
        self.by_image.keys().chain(of_containers).copied().collect()
    }

    /// Like [`Store::remove`]. A needed image stays, with the names that services rely on.
    pub(crate) fn remove(
        &self,
        store: &Store,
        request: &v1::RemoveImageRequest,
        of_containers: &BTreeSet<Digest>,
    ) -> Result<Removed, Error> {
        let (image, in_use) = (&request.image, self.with(of_containers));
        let id = store.resolve(image)?;
        let force = request.force && !(request.only_unused && in_use.contains(&id));
        let Some(need) = self.by_image.get(&id) else {
            return Ok(store.remove(image, force, &in_use)?);
        };
        let refusal = match self.is_unknown {
            true => Error::MaybeNeeded(image.clone()),
            false => Error::Needed { image: image.clone(), service: need.service.clone() },
        };
        if need.unpinned.iter().any(|it| ImageName::parse(it).ok() == ImageName::parse(image).ok())
        {
            return Err(refusal);
        }
        match store.remove(image, force && need.unpinned.is_empty() && !self.is_unknown, &in_use) {
            Err(store::Error::InUse(_) | store::Error::SeveralNames { .. }) => Err(refusal),
            removed => Ok(removed?),
        }
    }
}
