//! Installation and upgrade of a managed plugin from a registry.

use std::{
    collections::{BTreeSet, btree_map::Entry},
    sync::Arc,
};

use weft_image::{
    auth::Credentials, digest::Digest, name::ImageName, plugin::Remote, pull::LayerEvent,
    store::Store,
};
use weft_model::{
    Rejected,
    spec::{Field, Invalid},
};
use weft_proto::v1;
use weft_worker_runtime::{ContainerId, volumes::random_name};

use super::config::{self, Config};
use super::installed::{Installed, Record};
use super::{KIND, announce, ensure_disabled, not_saved, refused};
use crate::images;
use crate::plugins::Plugins;

#[derive(Debug, thiserror::Error)]
pub enum InstallError {
    #[error(transparent)]
    Rejected(#[from] Rejected),
    #[error(transparent)]
    Download(#[from] images::Error),
}

/// A plugin in a registry, as a user names it.
pub struct Source {
    pub remote: String,
    pub credentials: Option<Credentials>,
}

type Progress<'a> = &'a (dyn Fn(LayerEvent) + Send + Sync);

struct Found {
    name: ImageName,
    remote: Remote,
    config: Config,
}

fn parse(name: &str) -> Result<ImageName, images::Error> {
    Ok(ImageName::parse(name)?)
}

fn exists(plugin: &Installed) -> Rejected {
    let (name, id) = (plugin.name.clone(), plugin.id.to_string());
    Rejected::Exists { kind: KIND.to_owned(), name, id }
}

/// Removes a root file system. After a failure, the next start of the daemon does.
pub(super) async fn discard(store: &Arc<Store>, image: Digest) {
    let store = Arc::clone(store);
    let remove = move || store.remove(&image.to_string(), true, &BTreeSet::new()).map(drop);
    if let Ok(Err(error)) = weft_proto::task::spawn_blocking(remove).await {
        tracing::warn!(%error, "failed to remove the files of a plugin");
    }
}

impl Plugins {
    async fn look_up(&self, source: Source) -> Result<Found, InstallError> {
        let name = parse(&source.remote)?;
        let repository = self.0.managed.home.client().repository(&name, source.credentials);
        let remote = Remote::find(repository.map_err(images::Error::from)?).await;
        let shown = name.familiar();
        let Some(remote) = remote.map_err(images::Error::from)? else {
            let hint = format!("weft pull {shown}");
            return Err(refused(&shown, "it is an image, not a plugin", hint).into());
        };
        let config = Config::parse(&remote.config).map_err(|why| refused(&shown, why, ""))?;
        Ok(Found { name, remote, config })
    }

    async fn download(
        &self,
        found: &Found,
        granted: &[v1::PluginPrivilege],
        progress: Progress<'_>,
    ) -> Result<(&Arc<Store>, Digest), InstallError> {
        let (home, name) = (&self.0.managed.home, found.name.familiar());
        if !found.config.is_granted(granted) {
            let why = "the granted privileges are not those that it asks for";
            return Err(refused(&name, why, "ask for its privileges again").into());
        }
        let store = &home.open().await.map_err(|why| refused(&name, why, ""))?.store;
        let image = found.remote.download(store, &home.state, random_name(), progress).await;
        Ok((store, image.map_err(images::Error::from)?))
    }

    pub async fn privileges(
        &self,
        source: Source,
    ) -> Result<Vec<v1::PluginPrivilege>, InstallError> {
        Ok(self.look_up(source).await?.config.privileges())
    }

    /// Installs a plugin, and leaves it disabled. An empty alias stands for the remote name. Dropping
    /// the future cancels the download.
    pub async fn install(
        &self,
        source: Source,
        alias: &str,
        granted: &[v1::PluginPrivilege],
        settings: &[String],
        progress: Progress<'_>,
    ) -> Result<v1::InstalledPlugin, InstallError> {
        let managed = &self.0.managed;
        let name = parse(if alias.is_empty() { &source.remote } else { alias })?;
        if !alias.is_empty() && name.digest.is_some() {
            return Err(
                Rejected::from(Invalid::new(Field::Alias, alias, "must be NAME[:TAG]")).into()
            );
        }
        let name = name.familiar();
        if let Some(plugin) = managed.named(&name) {
            return Err(exists(&plugin).into());
        }
        let found = self.look_up(source).await?;
        found.config.with(settings).map_err(Rejected::from)?;
        let (store, image) = self.download(&found, granted, progress).await?;
        let mut record = Record {
            id: ContainerId::new(random_name()).expect("64 hex digits are an ID"),
            name: name.clone(),
            reference: found.name.to_string(),
            enabled: false,
            image,
            config: found.config,
            settings: Vec::new(),
        };
        config::merge(&mut record.settings, settings);
        let plugin = Installed::new(record.clone(), &managed.home, &self.0.available);
        let added = match managed.all.lock().entry(name) {
            Entry::Occupied(other) => Err(exists(other.get())),
            Entry::Vacant(free) => {
                let saved = plugin.save(record).map_err(|error| not_saved(&plugin.name, &error));
                saved.map(|()| _ = free.insert(Arc::clone(&plugin)))
            }
        };
        if let Err(error) = added {
            discard(store, image).await;
            return Err(error.into());
        }
        Ok(self.finish("pull", &plugin, &found.remote))
    }

    /// Replaces the files and the config of a disabled plugin. Settings that the new version lacks
    /// are dropped. An empty remote name stands for the one that the plugin came from.
    pub async fn upgrade(
        &self,
        name: &str,
        mut source: Source,
        granted: &[v1::PluginPrivilege],
        progress: Progress<'_>,
    ) -> Result<v1::InstalledPlugin, InstallError> {
        let plugin = self.0.managed.find(name)?;
        let _changing = plugin.supervisor.lock().await;
        let mut record = self.0.managed.current(&plugin)?;
        ensure_disabled(&record)?;
        if source.remote.is_empty() {
            source.remote.clone_from(&record.reference);
        }
        let found = self.look_up(source).await?;
        let (store, image) = self.download(&found, granted, progress).await?;
        record.settings.retain(|one| found.config.with(std::slice::from_ref(one)).is_ok());
        let (old, reference) = (record.image, found.name.to_string());
        let saved = plugin.save(Record { reference, image, config: found.config, ..record });
        discard(store, if saved.is_ok() { old } else { image }).await;
        saved.map_err(|error| not_saved(&plugin.name, &error))?;
        Ok(self.finish("upgrade", &plugin, &found.remote))
    }

    fn finish(&self, action: &str, plugin: &Installed, remote: &Remote) -> v1::InstalledPlugin {
        announce(action, plugin);
        let digest = remote.digest.to_string();
        v1::InstalledPlugin { plugin: Some(self.describe(plugin)), digest }
    }
}
