//! Plugins that are installed from a registry, and run as containers that outlive the daemon.
//!
//! ```text
//! STATE/plugins/installed/ID/plugin.json       name, config, settings, whether it is enabled
//!                           propagated-mount/  shared with the plugin while it is enabled
//!               images/                        root file systems
//!               containers/ID/                 writable layer and output
//! RUN/plugins/sockets/ID/                      the plugin's /run/docker/plugins
//! ```
//!
//! Plugins have their own store and runtime, so commands for images and containers never see them.

mod config;
mod container;
mod install;
mod installed;

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use futures::future::join_all;
use parking_lot::Mutex;
use tokio::sync::OnceCell;
use tokio_util::sync::CancellationToken;
use weft_image::{name::ImageName, registry::Client, store::Store};
use weft_model::Rejected;
use weft_proto::v1;
use weft_worker_runtime::{Embedded, EmbeddedConfig, Runtime as _, chain};

pub use install::{InstallError, Source};
pub(super) use installed::Installed;
use installed::{Record, START_DEADLINE, State};

use super::{Available, Plugins};
use crate::images;

/// Name in the state directory and in the run directory.
pub const DIRECTORY: &str = "plugins";
const KIND: &str = "plugin";

#[derive(Default)]
pub(super) struct Managed {
    home: Arc<Home>,
    /// By name.
    all: Mutex<BTreeMap<String, Arc<Installed>>>,
}

impl Drop for Managed {
    fn drop(&mut self) {
        self.home.shutdown.cancel();
    }
}

/// The parts that all plugins share.
#[derive(Default)]
struct Home {
    state: PathBuf,
    run: PathBuf,
    registries: images::Settings,
    /// Empty on a host that has never had a plugin.
    opened: OnceCell<Opened>,
    shutdown: CancellationToken,
}

struct Opened {
    runtime: Embedded,
    store: Arc<Store>,
}

impl Home {
    fn new(state_dir: &Path, run_dir: &Path, registries: images::Settings) -> Self {
        // The paths are used in other processes and namespaces.
        let real = |dir: &Path| fs::canonicalize(dir).unwrap_or_else(|_| dir.to_owned());
        let (state, run) = (real(state_dir).join(DIRECTORY), real(run_dir).join(DIRECTORY));
        Self { state, run, registries, ..Self::default() }
    }

    fn installed(&self) -> PathBuf {
        self.state.join("installed")
    }

    fn paths(&self, id: &str) -> container::Paths {
        let sockets = self.run.join("sockets").join(id);
        container::Paths { directory: self.installed().join(id), sockets }
    }

    /// Returns the IDs that have a directory.
    fn ids(&self) -> BTreeSet<String> {
        let entries = fs::read_dir(self.installed()).into_iter().flatten().flatten();
        entries.filter_map(|entry| entry.file_name().into_string().ok()).collect()
    }

    fn client(&self) -> Client {
        Client::new(self.registries.clone())
    }

    async fn open(&self) -> Result<&Opened, String> {
        self.opened.get_or_try_init(|| self.adopt()).await
    }

    /// Adopts the containers of an earlier daemon, and removes what a crash has left.
    async fn adopt(&self) -> Result<Opened, String> {
        let runtime = Embedded::new(EmbeddedConfig::new(&self.run, &self.state));
        let runtime = runtime.map_err(|error| chain(&error))?;
        let (mut ids, mut images, mut is_complete) = (self.ids(), BTreeSet::new(), true);
        ids.retain(|id| match Record::load(&self.paths(id).directory) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let paths = self.paths(id);
                // The next start tries again.
                let _ = paths.release().and_then(|()| container::remove_tree(&paths.directory));
                false
            }
            record => {
                is_complete &= record.is_ok();
                images.extend(record.ok().map(|record| record.image));
                true
            }
        });
        for found in runtime.list().await.map_err(|error| chain(&error))? {
            if !ids.contains(found.id.as_str()) {
                runtime.remove(&found.id).await.map_err(|error| chain(&error))?;
            }
        }
        let directory = self.state.join("images");
        let open = move || {
            let store = Store::open(&directory)?;
            if is_complete {
                store.prune(true, &images)?;
            }
            Ok::<_, weft_image::store::Error>(store)
        };
        let store =
            weft_proto::task::spawn_blocking(open).await.map_err(|error| error.to_string())?;
        Ok(Opened { runtime, store: Arc::new(store.map_err(|error| error.to_string())?) })
    }
}

impl Managed {
    pub(super) fn load(
        state_dir: &Path,
        run_dir: &Path,
        registries: images::Settings,
        available: &Available,
    ) -> Self {
        let (home, mut all) =
            (Arc::new(Home::new(state_dir, run_dir, registries)), BTreeMap::new());
        for id in home.ids() {
            let directory = home.paths(&id).directory;
            match Record::load(&directory) {
                Ok(record) => {
                    all.insert(record.name.clone(), Installed::new(record, &home, available));
                }
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => {
                    tracing::error!(files = %directory.display(), %error, "cannot read a plugin, keeping its files");
                }
            }
        }
        Self { home, all: Mutex::new(all) }
    }

    fn list(&self) -> Vec<Arc<Installed>> {
        self.all.lock().values().cloned().collect()
    }

    /// Starts or adopts the enabled plugins, and stops those whose change a crash has interrupted.
    pub(super) async fn resume(&self) {
        join_all(self.list().into_iter().map(resume)).await;
    }

    /// Finds a plugin by its name, with or without the tag `latest`, or by its whole ID.
    pub(super) fn named(&self, text: &str) -> Option<Arc<Installed>> {
        let all = self.all.lock();
        let by_name = ImageName::parse(text).ok().and_then(|name| all.get(&name.familiar()));
        by_name.or_else(|| all.values().find(|plugin| plugin.id.as_str() == text)).cloned()
    }

    /// Also accepts a unique prefix of the ID.
    fn find(&self, text: &str) -> Result<Arc<Installed>, Rejected> {
        let by_prefix = || {
            let mut all = self.list();
            all.retain(|plugin| !text.is_empty() && plugin.id.as_str().starts_with(text));
            all.pop().filter(|_| all.is_empty())
        };
        self.named(text).or_else(by_prefix).ok_or_else(|| missing(text))
    }

    /// Returns the record of a plugin whose lock the caller holds, unless it was removed meanwhile.
    fn current(&self, plugin: &Installed) -> Result<Record, Rejected> {
        let found = self.named(plugin.id.as_str()).ok_or_else(|| missing(&plugin.name))?;
        Ok(found.record())
    }
}

async fn resume(plugin: Arc<Installed>) {
    let mut supervisor = plugin.supervisor.lock().await;
    if plugin.record().enabled {
        supervisor.get_or_insert_with(|| plugin.supervise());
    } else if let Err(why) = plugin.stop().await {
        tracing::warn!(plugin = plugin.name, why, "failed to stop a disabled plugin");
    }
}

fn missing(name: &str) -> Rejected {
    Rejected::NotFound { kind: KIND.to_owned(), name: name.to_owned() }
}

fn refused(name: &str, why: impl ToString, hint: impl Into<String>) -> Rejected {
    Rejected::Forbidden { what: format!("plugin {name}"), why: why.to_string(), hint: hint.into() }
}

fn not_saved(name: &str, error: &io::Error) -> Rejected {
    refused(name, format!("cannot write its files: {error}"), "")
}

fn ensure_disabled(record: &Record) -> Result<(), Rejected> {
    let name = &record.name;
    match record.enabled {
        true => Err(refused(name, "it is enabled", format!("first: weft plugin disable {name}"))),
        false => Ok(()),
    }
}

fn announce(action: &str, plugin: &Installed) {
    weft_worker_runtime::events::publish(KIND, action, &plugin.id, &[("name", &plugin.name)]);
}

/// Commands for managed plugins. A caller must not drop their futures.
impl Plugins {
    pub fn list(&self) -> Vec<v1::ManagedPlugin> {
        self.0.managed.list().iter().map(|plugin| self.describe(plugin)).collect()
    }

    pub fn inspect(&self, name: &str) -> Result<v1::ManagedPlugin, Rejected> {
        Ok(self.describe(&*self.0.managed.find(name)?))
    }

    fn describe(&self, plugin: &Installed) -> v1::ManagedPlugin {
        let record = plugin.record();
        let (config, env, args) = match record.settled() {
            Ok(settled) => (settled.config, settled.env, settled.args),
            Err(_) => (record.config, Vec::new(), Vec::new()),
        };
        let log = self.0.managed.home.opened.get().map(|it| it.runtime.log_path(&plugin.id));
        v1::ManagedPlugin {
            id: record.id.to_string(),
            name: record.name,
            reference: record.reference,
            enabled: record.enabled,
            config: serde_json::to_string(&config).unwrap_or_default(),
            env,
            args,
            error: match plugin.state() {
                State::Failed(why) => why,
                State::Starting => "it is starting".to_owned(),
                State::Disabled | State::Listening => String::new(),
            },
            log_path: log.unwrap_or_default().display().to_string(),
            used_by: self.users_of(plugin),
        }
    }

    fn users_of(&self, plugin: &Installed) -> Vec<String> {
        let sources = self.0.users.lock().clone();
        let mut users = Vec::from_iter(sources.iter().flat_map(|users| users()));
        users.retain(|(name, _)| self.0.managed.named(name).is_some_and(|it| it.id == plugin.id));
        Vec::from_iter(BTreeSet::from_iter(users.into_iter().map(|(_, user)| user)))
    }

    fn ensure_unused(&self, plugin: &Installed) -> Result<(), Rejected> {
        let (name, users) = (plugin.name.clone(), self.users_of(plugin));
        if users.is_empty() {
            return Ok(());
        }
        Err(Rejected::InUse { kind: KIND.to_owned(), name, users })
    }

    pub async fn set(&self, name: &str, settings: &[String]) -> Result<(), Rejected> {
        let plugin = self.0.managed.find(name)?;
        let _changing = plugin.supervisor.lock().await;
        let mut record = self.0.managed.current(&plugin)?;
        ensure_disabled(&record)?;
        record.config.with(settings)?;
        config::merge(&mut record.settings, settings);
        plugin.save(record).map_err(|error| not_saved(&plugin.name, &error))?;
        announce("set", &plugin);
        Ok(())
    }

    /// Starts a plugin, and waits until it listens.
    ///
    /// # Errors
    /// If it is enabled already or does not start; it then stays as it was.
    pub async fn enable(&self, name: &str, deadline: Option<Duration>) -> Result<(), Rejected> {
        let plugin = self.0.managed.find(name)?;
        let mut supervisor = plugin.supervisor.lock().await;
        let (record, name) = (self.0.managed.current(&plugin)?, &plugin.name);
        if record.enabled {
            return Err(refused(name, "it is already enabled", ""));
        }
        let started = plugin.start(deadline.unwrap_or(START_DEADLINE)).await.map_err(|why| {
            let hint = format!(
                "it stays disabled; check its settings and LogPath: weft plugin inspect {name}"
            );
            refused(name, format!("cannot start: {why}"), hint)
        });
        let enabled = Record { enabled: true, ..record };
        let saved =
            started.and_then(|()| plugin.save(enabled).map_err(|error| not_saved(name, &error)));
        if let Err(error) = saved {
            if let Err(why) = plugin.stop().await {
                tracing::warn!(plugin = name, why, "failed to stop the plugin");
            }
            return Err(error);
        }
        plugin.set_state(State::Listening);
        *supervisor = Some(plugin.supervise());
        announce("enable", &plugin);
        Ok(())
    }

    pub async fn disable(&self, name: &str, force: bool) -> Result<(), Rejected> {
        let plugin = self.0.managed.find(name)?;
        let mut supervisor = plugin.supervisor.lock().await;
        let record = self.0.managed.current(&plugin)?;
        if !record.enabled {
            return Err(refused(&plugin.name, "it is already disabled", ""));
        }
        if !force {
            self.ensure_unused(&plugin)?;
        }
        turn_off(&plugin, record, &mut supervisor).await
    }

    pub async fn remove(&self, name: &str, force: bool) -> Result<v1::ManagedPlugin, Rejected> {
        let managed = &self.0.managed;
        let plugin = managed.find(name)?;
        let mut supervisor = plugin.supervisor.lock().await;
        let (record, name) = (managed.current(&plugin)?, &plugin.name);
        if !force {
            self.ensure_unused(&plugin)?;
            ensure_disabled(&record)?;
        }
        let (image, failed) = (record.image, |why: String| refused(name, why, ""));
        match record.enabled {
            true => turn_off(&plugin, record, &mut supervisor).await?,
            // An earlier attempt may have left mounts, whose files must not be removed.
            false => plugin.stop().await.map_err(failed)?,
        }
        let (shown, opened) = (self.describe(&plugin), managed.home.open().await.map_err(failed)?);
        opened.runtime.remove(&plugin.id).await.map_err(|error| failed(chain(&error)))?;
        let gone = Arc::clone(&plugin);
        let erased = weft_proto::task::spawn_blocking(move || gone.erase()).await;
        erased
            .unwrap_or_else(|error| Err(error.into()))
            .map_err(|error| not_saved(name, &error))?;
        managed.all.lock().remove(name);
        install::discard(&opened.store, image).await;
        announce("remove", &plugin);
        Ok(shown)
    }
}

async fn turn_off(
    plugin: &Installed,
    record: Record,
    supervisor: &mut Option<installed::Supervisor>,
) -> Result<(), Rejected> {
    let disabled = Record { enabled: false, ..record };
    plugin.save(disabled).map_err(|error| not_saved(&plugin.name, &error))?;
    if let Some(supervisor) = supervisor.take() {
        supervisor.end().await;
    }
    plugin.set_state(State::Disabled);
    plugin.stop().await.map_err(|why| refused(&plugin.name, why, ""))?;
    announce("disable", plugin);
    Ok(())
}

/// Stops all managed plugins while no daemon runs, and leaves what a reboot would. Returns the
/// failures, one line each.
pub async fn stop_all(state_dir: &Path, run_dir: &Path) -> Vec<String> {
    let managed = Managed::load(state_dir, run_dir, Default::default(), &Available::default());
    let stop = |plugin: Arc<Installed>| async move {
        plugin.stop().await.err().map(|why| format!("plugin {}: {why}", plugin.name))
    };
    join_all(managed.list().into_iter().map(stop)).await.into_iter().flatten().collect()
}
