//! Images of this node: pulled, merged with the specs of containers, and kept while containers use
//! them.
//!
//! The store is below the state directory. Everything that reads or writes layers runs on threads
//! with a low priority ([`background`]), because DNS and health checks share the processors.

mod background;
mod cluster;
mod commit;
mod credentials;
mod error;
mod housekeeping;
mod merge;
mod needs;
mod offer;
mod pin;
mod pull;
mod push;
mod reserve;
mod service;
mod sources;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{Notify, RwLock, RwLockWriteGuard};
use weft_image::archive::LayoutPath;
use weft_image::auth::Credentials;
use weft_image::digest::Digest;
use weft_image::name::{DOCKER_HUB, ImageName};
use weft_image::platform::Platform;
use weft_image::registry::Client;
use weft_image::store::Store;
use weft_model::spec::{ContainerSpec, OCI_LAYOUT, Protocol, ROOTFS};
use weft_worker_runtime::{Image, volumes};

pub(crate) use cluster::{Cluster, blob_key};
pub(crate) use credentials::credentials_of;
pub use error::Error;
pub use housekeeping::GC_THRESHOLD;
pub(crate) use housekeeping::Housekeeping;
pub use pull::{Progress, PullHandle};
pub use push::{PushHandle, PushUpdate};
pub use weft_image::registry::Settings;

use background::Background;

const DIRECTORY: &str = "images";

pub struct Images {
    store: Arc<Store>,
    state_dir: PathBuf,
    client: Client,
    background: Background,
    pulls: pull::Pulls,
    cluster: Arc<Mutex<Option<Arc<Cluster>>>>,
    /// Wakes the housekeeping after layers were written.
    written: Arc<Notify>,
    /// Written to while images are removed, read while a container reserves one.
    removal: RwLock<()>,
    /// Images of containers that are being created, and how many.
    reserved: Arc<Mutex<BTreeMap<Digest, usize>>>,
    /// Images that are being removed because another node has them.
    leaving: Arc<Mutex<BTreeMap<Digest, usize>>>,
}

/// A container's spec merged with its image.
pub struct Prepared {
    pub spec: ContainerSpec,
    pub image: Image,
    /// `None` for a directory.
    pub platform: Option<Platform>,
    /// Ports in the image's config.
    pub exposed: Vec<(u16, Protocol)>,
    /// Protects the image until the container's own configuration does.
    pub reserved: Option<Reserved>,
}

/// Counts an image as reserved or as leaving, until it is dropped.
pub struct Reserved {
    id: Digest,
    all: Arc<Mutex<BTreeMap<Digest, usize>>>,
}

impl Reserved {
    fn new(id: Digest, all: &Arc<Mutex<BTreeMap<Digest, usize>>>) -> Self {
        *all.lock().entry(id).or_default() += 1;
        Self { id, all: Arc::clone(all) }
    }
}

impl Drop for Reserved {
    fn drop(&mut self) {
        let mut all = self.all.lock();
        if let Some(count) = all.get_mut(&self.id) {
            *count -= 1;
            if *count == 0 {
                all.remove(&self.id);
            }
        }
    }
}

impl Images {
    /// Opens the store below a state directory.
    pub fn open(state_dir: &Path, settings: Settings) -> Result<Self, Error> {
        let (dir, cluster) = (state_dir.join(DIRECTORY), Arc::default());
        let store = Store::open(&dir)?;
        let reserve = reserve::of(state_dir, &dir, Arc::clone(&cluster));
        Ok(Self {
            store: Arc::new(store.with_reserve(reserve)),
            state_dir: state_dir.to_owned(),
            client: Client::new(Settings { manifests: Some(dir.join("manifests")), ..settings }),
            background: Background::default(),
            pulls: pull::Pulls::default(),
            cluster,
            written: Arc::default(),
            removal: RwLock::default(),
            reserved: Arc::default(),
            leaving: Arc::default(),
        })
    }

    /// Merges a spec with its image by Docker's rules: command, environment, user, working directory,
    /// labels, health check, stop signal and volumes. A spec with the digest of an image gets that
    /// image, whatever its name means by now.
    pub async fn prepare(&self, spec: &ContainerSpec) -> Result<Prepared, Error> {
        let mut prepared = if let Some(directory) = spec.image.strip_prefix(ROOTFS) {
            let image = Image::Rootfs(PathBuf::from(directory));
            let mut spec = spec.clone();
            // A name without a value unsets a variable of the image, and a directory has none.
            spec.env.retain(|entry| entry.contains('='));
            Prepared { spec, image, platform: None, exposed: Vec::new(), reserved: None }
        } else {
            self.prepare_by_name(spec).await?
        };
        volumes::name_anonymous(&mut prepared.spec.mounts);
        Ok(prepared)
    }

    async fn prepare_by_name(&self, spec: &ContainerSpec) -> Result<Prepared, Error> {
        let _no_removal = self.removal.read().await;
        let id = match (spec.image_id.parse(), &spec.image_pin) {
            (Ok(id), _) => id,
            (Err(_), Some(pinned)) => pin::own_id(pinned)?,
            (Err(_), None) => self.find(&spec.image).await?,
        };
        let reserved = Some(Reserved::new(id, &self.reserved));
        let (name, state_dir) = (spec.image.clone(), self.state_dir.clone());
        let read = move |store: &Store| {
            store.image(&id).map_err(|_| Error::NotFound(familiar(&name)))?;
            store.touch(&id);
            Ok((store.config(&id)?, layers(store, &name, &id, &state_dir)?))
        };
        let (config, image) = self.blocking(read).await?;
        let (mut spec, exposed) = merge::merge(spec, &config.config)?;
        spec.image_id = id.to_string();
        Ok(Prepared { spec, image, platform: Some(config.platform()), exposed, reserved })
    }

    /// Returns the image of a merged spec.
    pub fn image_of(&self, spec: &ContainerSpec) -> Result<Image, Error> {
        if let Some(directory) = spec.image.strip_prefix(ROOTFS) {
            return Ok(Image::Rootfs(PathBuf::from(directory)));
        }
        let missing = || Error::NotFound(familiar(&spec.image));
        let id = spec.image_id.parse().map_err(|_| missing())?;
        self.store.image(&id).map_err(|_| missing())?;
        layers(&self.store, &spec.image, &id, &self.state_dir)
    }

    /// Finds an image by name, digest, ID or unique ID prefix. An `oci:` layout is loaded.
    pub async fn find(&self, reference: &str) -> Result<Digest, Error> {
        match reference.strip_prefix(OCI_LAYOUT) {
            Some(path) => self.load_layout(path).await,
            None => self.resolve(reference),
        }
    }

    fn resolve(&self, reference: &str) -> Result<Digest, Error> {
        use weft_image::store::Error as StoreError;
        match self.store.resolve(reference) {
            Err(StoreError::NotFound(_)) => match ImageName::parse(reference) {
                Err(error) if !is_digits(reference) => Err(error.into()),
                _ => Err(Error::NotFound(familiar(reference))),
            },
            found => Ok(found?),
        }
    }

    async fn load_layout(&self, path: &str) -> Result<Digest, Error> {
        let path = LayoutPath::parse(path);
        if !path.dir.is_absolute() {
            return Err(Error::RelativeLayout(path.dir));
        }
        let load = move |store: &Store| Ok(store.load_layout(&path, &Platform::host())?.id);
        self.adding(load).await
    }

    /// Prevents new containers from using images until the removal ends.
    pub async fn remove(&self) -> Removal<'_> {
        let _exclusive = self.removal.write().await;
        // Before the caller lists the containers: one that is stored meanwhile drops its reservation.
        let reserved = self.reserved.lock().keys().copied().collect();
        Removal { images: self, reserved, _exclusive }
    }

    /// Runs work that blocks, with a low priority.
    pub async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Store) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let store = Arc::clone(&self.store);
        let done = self.background.handle()?.spawn_blocking(move || work(&store)).await;
        done.map_err(|_| Error::Panicked)?
    }

    /// Like [`Self::blocking`], for work that adds images. They are synced to the disk soon after.
    pub async fn adding<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Store) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let result = self.blocking(work).await;
        reserve::give_back(&self.store, result.as_ref().err().cloned()).await;
        self.written.notify_one();
        result
    }

    /// Sets the cluster whose nodes share images; `None` when the node has left.
    pub(crate) fn set_cluster(&self, cluster: Option<Cluster>) {
        *self.cluster.lock() = cluster.map(Arc::new);
    }

    fn cluster(&self) -> Option<Arc<Cluster>> {
        self.cluster.lock().clone()
    }

    pub(crate) fn node_id(&self) -> Option<String> {
        self.cluster().map(|cluster| cluster.node_id())
    }

    pub fn store(&self) -> &Arc<Store> {
        &self.store
    }

    /// Checks credentials with a registry; an empty name is Docker Hub. Returns the identity token if
    /// the registry issues one.
    pub async fn login(
        &self,
        server: &str,
        credentials: Credentials,
    ) -> Result<Option<Credentials>, Error> {
        let host = server.split_once("://").map_or(server, |(_, host)| host);
        let host = match host.split('/').next().unwrap_or_default() {
            "" | "index.docker.io" => DOCKER_HUB,
            host => host,
        };
        Ok(self.client.login(host, credentials).await?)
    }
}

/// Exclusive access for the removal of images.
pub struct Removal<'a> {
    images: &'a Images,
    reserved: BTreeSet<Digest>,
    _exclusive: RwLockWriteGuard<'a, ()>,
}

impl Removal<'_> {
    /// Runs `work` with the images in use: those in `used`, and those of containers that are being
    /// created.
    pub async fn run<T: Send + 'static>(
        self,
        mut used: BTreeSet<Digest>,
        work: impl FnOnce(&Store, &BTreeSet<Digest>) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        used.extend(&self.reserved);
        self.images.blocking(move |store| work(store, &used)).await
    }
}

fn layers(store: &Store, name: &str, id: &Digest, state_dir: &Path) -> Result<Image, Error> {
    // Relative, so that a copy of the state directory has layers of its own.
    let relative = |path: PathBuf| match path.strip_prefix(state_dir) {
        Ok(relative) => relative.to_owned(),
        Err(_) => path,
    };
    let layers = store.rootfs(id)?.into_iter().map(relative).collect();
    Ok(Image::Layers { name: name.to_owned(), id: id.to_string(), layers })
}

/// Returns a name as Docker shows it, with the tag.
fn familiar(reference: &str) -> String {
    let name = ImageName::parse(reference).ok();
    name.map_or_else(|| reference.to_owned(), |name| name.familiar())
}

/// Whether the text may be an ID or the beginning of one.
fn is_digits(text: &str) -> bool {
    let digits = text.strip_prefix("sha256:").unwrap_or(text);
    !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_hexdigit())
}

#[cfg(test)]
mod tests;
