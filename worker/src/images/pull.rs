//! Pulls. All who ask for the same image at the same time share one, and see its progress.

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::watch;
use weft_image::{
    auth::Credentials,
    digest::Digest,
    name::ImageName,
    platform::Platform,
    pull::{self, LayerEvent, LayerState, Pulled},
};

use super::{Error, Images};

#[derive(Clone, Default)]
pub(super) struct Pulls(Arc<Mutex<Vec<Running>>>);

struct Running {
    subject: Subject,
    progress: Arc<watch::Sender<Progress>>,
}

/// The image of a pull.
#[derive(PartialEq)]
pub(super) enum Subject {
    Name(ImageName, Platform, Option<Credentials>),
    /// The pinned image of a service.
    Id(Digest),
}

pub(super) struct Reporter(Arc<watch::Sender<Progress>>);

impl Reporter {
    pub(super) fn layer(&self, event: LayerEvent) {
        self.0.send_modify(|Progress { layers, .. }| {
            match layers.iter_mut().find(|it| it.layer == event.layer) {
                Some(layer) => *layer = event,
                None => layers.push(event),
            }
        });
    }

    pub(super) fn config(&self, config: Bytes) {
        self.0.send_modify(|progress| progress.config = Some(config));
    }
}

#[derive(Clone, Debug, Default)]
pub struct Progress {
    /// The newest state of each layer, in the image's order.
    pub layers: Vec<LayerEvent>,
    /// Config of a pinned image, which other nodes read before the pull has ended.
    pub config: Option<Bytes>,
    /// Result, once the pull has ended.
    pub result: Option<Result<Pulled, Error>>,
}

/// A caller's interest in a pull, which is cancelled with the last one. Finished layers are kept for
/// the next pull.
pub struct PullHandle {
    progress: watch::Receiver<Progress>,
    seen: Vec<LayerEvent>,
}

impl PullHandle {
    /// Returns the layers whose state has changed since the last call, and the result at the end.
    pub async fn next(&mut self) -> (Vec<LayerEvent>, Option<Result<Pulled, Error>>) {
        let progress = loop {
            let now = self.progress.borrow_and_update().clone();
            if now.result.is_some() || now.layers != self.seen {
                break now;
            }
            if self.progress.changed().await.is_err() {
                // The daemon shuts down.
                return (Vec::new(), Some(Err(Error::Panicked)));
            }
        };
        let new = |event: &&LayerEvent| !self.seen.contains(event);
        let changed = progress.layers.iter().filter(new).copied().collect();
        self.seen = progress.layers;
        (changed, progress.result)
    }

    /// Returns the progress at the last call of [`Self::next`]. All missing layers count the same,
    /// because the size of a layer on another node is not known in advance.
    pub(super) fn percent(&self) -> u64 {
        let each = self.seen.iter().filter_map(|layer| match layer.state {
            LayerState::AlreadyExists => None,
            LayerState::PullingFsLayer | LayerState::Waiting => Some(0),
            LayerState::Downloading { current, total } => {
                Some((current.saturating_mul(100) / total.max(1)).min(100))
            }
            LayerState::DownloadComplete | LayerState::PullComplete => Some(100),
        });
        each.clone().sum::<u64>() / each.count().max(1) as u64
    }
}

impl Images {
    /// Pulls an image, or joins the same pull of another caller.
    pub fn pull(
        &self,
        name: &ImageName,
        platform: Platform,
        credentials: Option<Credentials>,
    ) -> Result<PullHandle, Error> {
        let repository = self.client.repository(name, credentials.clone())?;
        let subject = Subject::Name(name.clone(), platform.clone(), credentials);
        let store = Arc::clone(&self.store);
        self.share(subject, |reporter| async move {
            Ok(pull::pull(&repository, &store, &platform, &|event| reporter.layer(event)).await?)
        })
    }

    /// Starts `work`, unless a pull of the subject is running.
    pub(super) fn share<F>(
        &self,
        subject: Subject,
        work: impl FnOnce(Reporter) -> F,
    ) -> Result<PullHandle, Error>
    where
        F: Future<Output = Result<Pulled, Error>> + Send + 'static,
    {
        let background = self.background.handle()?;
        let mut running = self.pulls.0.lock();
        if let Some(pull) = running.iter().find(|pull| pull.subject == subject) {
            return Ok(PullHandle { progress: pull.progress.subscribe(), seen: Vec::new() });
        }
        let (sender, progress) = watch::channel(Progress::default());
        let sender = Arc::new(sender);
        running.push(Running { subject, progress: Arc::clone(&sender) });
        let (pulls, written) = (self.pulls.clone(), Arc::clone(&self.written));
        let store = Arc::clone(&self.store);
        let mut pulling = Box::pin(work(Reporter(Arc::clone(&sender))));
        background.spawn(async move {
            let result = loop {
                tokio::select! {
                    result = &mut pulling => break result,
                    () = sender.closed() => if pulls.forget_unwatched(&sender) {
                        return;
                    }
                }
            };
            super::reserve::give_back(&store, result.as_ref().err().cloned()).await;
            pulls.forget(&sender);
            written.notify_one();
            sender.send_modify(|progress| progress.result = Some(result));
        });
        Ok(PullHandle { progress, seen: Vec::new() })
    }

    /// Returns the progress of a pinned image while it is pulled.
    pub(crate) fn progress(&self, id: Digest) -> Option<Progress> {
        let running = self.pulls.0.lock();
        let pull = running.iter().find(|pull| pull.subject == Subject::Id(id))?;
        Some(pull.progress.borrow().clone())
    }
}

impl Pulls {
    fn forget(&self, progress: &Arc<watch::Sender<Progress>>) {
        self.0.lock().retain(|pull| !Arc::ptr_eq(&pull.progress, progress));
    }

    /// Removes a pull that nobody waits for. Returns false if another caller has joined it.
    fn forget_unwatched(&self, progress: &Arc<watch::Sender<Progress>>) -> bool {
        let mut running = self.0.lock();
        let unwatched = progress.receiver_count() == 0;
        if unwatched {
            running.retain(|pull| !Arc::ptr_eq(&pull.progress, progress));
        }
        unwatched
    }
}
