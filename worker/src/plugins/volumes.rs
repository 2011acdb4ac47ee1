//! Volumes of plugins. Each one that this node has created or used has a directory like a local
//! volume, whose record names the plugin; its files are wherever the plugin mounts them.

mod lookup;
mod mounts;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Weak},
};

use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;
use weft_model::Rejected;
use weft_model::spec::{Mount, check_volume_driver, check_volume_name};
use weft_proto::file::blocking;
use weft_worker_runtime::volumes::{self, ANONYMOUS, Locked, Record, Volume, Volumes, failed};

pub use lookup::{Details, Listed};
pub use mounts::Borrowed;

use crate::plugins::{self, Kind, Plugin, Plugins};

type Pairs = BTreeMap<String, String>;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Volume(#[from] volumes::Error),
    #[error(transparent)]
    Plugin(#[from] plugins::Error),
    #[error("volume {name} exists with the driver {driver}")]
    OtherDriver { name: String, driver: String },
}

impl From<Error> for Rejected {
    fn from(error: Error) -> Self {
        match error {
            Error::Volume(error) => error.into(),
            Error::Plugin(error) => error.into(),
            Error::OtherDriver { name, driver } => Self::Forbidden {
                what: format!("volume {name}"),
                why: format!("it exists with the driver {driver}"),
                hint: format!("choose another name, or remove it: weft volume rm {name}"),
            },
        }
    }
}

/// The calls to volume drivers. Cheap to clone.
#[derive(Clone)]
pub struct VolumeDrivers(Arc<Inner>);

struct Inner {
    volumes: Volumes,
    plugins: Plugins,
    /// Held during the calls for one volume, so that a plugin gets them in order.
    locks: Mutex<BTreeMap<String, Weak<tokio::sync::Mutex<()>>>>,
    /// Pairs of a container and a volume that it may be using.
    active: Mutex<BTreeSet<(String, String)>>,
    /// Volumes that may have a mount whose container has ended.
    due: Mutex<BTreeSet<String>>,
    /// Plugins that are late with the reply to a lookup.
    late: Mutex<BTreeSet<String>>,
}

impl VolumeDrivers {
    /// `running` are the containers that keep the mounts of an earlier daemon.
    pub fn new(volumes: Volumes, plugins: Plugins, running: &BTreeSet<&str>) -> Self {
        let known = volumes.clone();
        plugins.add_users(move || {
            let user = |volume: Volume| (volume.driver, format!("volume {}", volume.name));
            known.of_plugins().into_iter().map(user).collect()
        });
        let (locks, active, due, late) = Default::default();
        let drivers = Self(Arc::new(Inner { volumes, plugins, locks, active, due, late }));
        drivers.adopt_mounts(running);
        drivers
    }

    async fn lock(&self, name: &str) -> OwnedMutexGuard<()> {
        self.lock_of(name).lock_owned().await
    }

    fn lock_of(&self, name: &str) -> Arc<tokio::sync::Mutex<()>> {
        let mut locks = self.0.locks.lock();
        locks.retain(|_, one| one.strong_count() > 0);
        let one = locks.get(name).and_then(Weak::upgrade).unwrap_or_default();
        locks.insert(name.to_owned(), Arc::downgrade(&one));
        one
    }

    async fn plugin(&self, driver: &str) -> Result<Plugin, plugins::Error> {
        self.0.plugins.get(driver, Kind::Volume).await
    }

    fn known(&self, name: &str) -> Result<Option<Volume>, Error> {
        match self.0.volumes.get(name) {
            Err(volumes::Error::NotFound { .. }) => Ok(None),
            volume => Ok(Some(volume?)),
        }
    }

    /// Makes sure that the volumes of plugins among these mounts exist.
    pub async fn provide_all(&self, mounts: &[Mount]) -> Result<(), Error> {
        for mount in mounts {
            if let Mount::Volume { name, driver, labels, options, .. } = mount {
                self.provide(name, driver, labels, options).await?;
            }
        }
        Ok(())
    }

    /// Creates a volume at a plugin, unless the plugin has it. Without a driver, only looks for a
    /// plugin that has the name, so that no local volume takes its place.
    pub async fn provide(
        &self,
        name: &str,
        driver: &str,
        labels: &Pairs,
        options: &Pairs,
    ) -> Result<(), Error> {
        // A damaged record is reported when the volume is created or mounted.
        let recorded = self.known(name).ok().flatten().map(|volume| volume.driver);
        let driver =
            if driver.is_empty() { recorded.as_deref().unwrap_or_default() } else { driver };
        if driver.is_empty() {
            let may_exist =
                recorded.is_none() && !labels.contains_key(ANONYMOUS) && options.is_empty();
            return if may_exist { self.adopt(name).await } else { Ok(()) };
        }
        check_volume_name(name).and(check_volume_driver(driver)).map_err(volumes::Error::from)?;
        let plugin = self.plugin(driver).await?;
        let _calling = self.lock(name).await;
        let known = self.known(name)?;
        known.iter().try_for_each(|volume| check_driver(volume, &plugin))?;
        let exists = lookup::get(&plugin, name).await?.is_some();
        let (labels, options) = match &known {
            Some(_) if exists => return Ok(()),
            Some(known) if known.generation > 0 => {
                return Err(volumes::Error::Lost { name: name.to_owned() }.into());
            }
            // Some plugins forget their volumes when they restart.
            Some(known) if options.is_empty() => (&known.labels, &known.options),
            _ => (labels, options),
        };
        let request = lookup::Request::Create { name, opts: options };
        if !exists
            && let Err(error) = plugin.call("Create", &request).await
            // Another node may have been faster.
            && !(matches!(error, plugins::Error::Refused { .. })
                && lookup::get(&plugin, name).await.is_ok_and(|found| found.is_some()))
        {
            return Err(error.into());
        }
        let global = lookup::is_global(&plugin).await;
        let record = Record::of_plugin(plugin.name(), global, labels, options);
        if known.is_some() {
            return Ok(blocking(|| self.0.volumes.replace(name, &record))?);
        }
        blocking(|| self.0.volumes.create_new(name, &record))?;
        check_driver(&self.0.volumes.get(name)?, &plugin)
    }

    /// Records a volume that only a plugin knows of.
    pub async fn adopt(&self, name: &str) -> Result<(), Error> {
        if !self.has_plugins() || self.known(name)?.is_some() {
            return Ok(());
        }
        let Some((volume, _)) = self.search(name).await else { return Ok(()) };
        let record = Record::of_plugin(&volume.driver, volume.global, &Pairs::new(), &Pairs::new());
        Ok(blocking(|| self.0.volumes.create_new(name, &record))?)
    }

    /// Removes a volume of any driver, and returns the bytes of its local files. With `force`, this
    /// node forgets a volume that its plugin fails to remove.
    pub async fn remove(&self, volume: Locked, force: bool) -> Result<u64, Error> {
        let Volume { name, driver, .. } = volume.volume().clone();
        if !driver.is_empty() {
            let _calling = self.lock(&name).await;
            match self.remove_at_plugin(&name, &driver).await {
                Err(error) if force => {
                    tracing::warn!(volume = name, %error, "forgetting a volume that its plugin has not removed");
                }
                removed => removed?,
            }
        }
        let remove = move || {
            let size = volume.size();
            volume.remove().map(|()| size)
        };
        let removed = weft_proto::task::spawn_blocking(remove).await;
        Ok(removed
            .map_err(|error| failed("remove", &self.0.volumes.data(&name))(error.into()))??)
    }

    async fn remove_at_plugin(&self, name: &str, driver: &str) -> Result<(), Error> {
        let plugin = self.plugin(driver).await?;
        self.unmount_ended(name).await?;
        let Err(error) = plugin.call("Remove", &lookup::Request::Volume { name }).await else {
            return Ok(());
        };
        // An earlier attempt, or another node, may have removed it.
        let is_gone = matches!(error, plugins::Error::Refused { .. })
            && lookup::names(&plugin).await.is_ok_and(|all| !all.contains_key(name));
        if is_gone { Ok(()) } else { Err(error.into()) }
    }
}

fn check_driver(volume: &Volume, plugin: &Plugin) -> Result<(), Error> {
    if volume.driver == plugin.name() {
        return Ok(());
    }
    Err(Error::OtherDriver { name: volume.name.clone(), driver: volume.driver_name().to_owned() })
}
