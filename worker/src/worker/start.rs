//! The start of the worker, which adopts what an earlier run has left and connects the parts.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use tokio::{sync::watch, task::JoinSet};
use weft_model::Assignments;
use weft_overlay::Reconciler;
use weft_proto::vital;
use weft_worker_runtime::kept_logs::KeptLogs;
use weft_worker_runtime::{
    self as runtime, Embedded, EmbeddedConfig, Holders, Phase, Runtime, volumes::Volumes,
};

use super::Worker;
use crate::agent::keys::{KeyError, KeyStore};
use crate::attach::{
    self, AttachmentBackend, AttachmentManager, AttachmentStore, AttachmentStoreError, LiveBackend,
};
use crate::cluster::{SessionStatus, Source};
use crate::images::{self, Images};
use crate::local;
use crate::network::reconciler::{DataplaneReconciler, HostKernel, LiveKernel};
use crate::network::tunnel::{Choice, NoWireguard, WireguardConfig};
use crate::{
    agent::{cache::Cache, report::ReportQueue, run_key::RunKey, tasks},
    containers::context::Context,
    host::resolv_conf::HostResolver,
    network::{
        defaults::Defaults,
        drivers::NetworkDrivers,
        links::{Links, SharedReach},
    },
    plugins::{Plugins, volumes::VolumeDrivers},
};

#[derive(Clone, Debug)]
pub struct Config {
    /// State directory, kept across reboots.
    pub state_dir: PathBuf,
    /// Run directory, lost on reboot.
    pub run_dir: PathBuf,
    /// Defaults for new networks and containers of this node.
    pub defaults: Defaults,
    pub containers: runtime::Defaults,
    /// Settings for encrypted links.
    pub wireguard: WireguardConfig,
    /// How image registries are reached.
    pub registries: images::Settings,
    /// Use of the disk, in percent, above which unused images are removed.
    pub image_gc_threshold: u8,
    /// Whether the node is a manager with autolock, see [`Worker::encrypt`].
    pub encrypt: bool,
}

#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error("failed to start the container runtime")]
    Runtime(#[from] runtime::Error),
    #[error("failed to read the attachments")]
    AttachmentStore(#[from] AttachmentStoreError),
    #[error("failed to save the key of the encrypted files")]
    RunKey(#[source] std::io::Error),
    #[error("failed to open the image store")]
    Images(#[from] images::Error),
    #[error("failed to start the local engine")]
    Local(#[from] local::StartError),
    #[error(transparent)]
    Wireguard(#[from] NoWireguard),
    #[error("failed to read the keys of the encrypted links")]
    Keys(#[from] KeyError),
    #[error("failed to start the data plane")]
    DataPlane(#[from] weft_overlay::ReconcilerError),
}

impl Worker {
    /// Starts in the calling thread's network namespace, and adopts the containers of an earlier
    /// run.
    pub async fn start(config: &Config) -> Result<Self, StartError> {
        let mut runtime = EmbeddedConfig::new(&config.run_dir, &config.state_dir);
        runtime.defaults = config.containers.clone();
        let embedded = Embedded::new(runtime)?;
        let runtime: Arc<dyn Runtime> = Arc::new(embedded.clone());
        let holders = Holders::new(&config.run_dir, &config.state_dir)?;
        let port_holders = holders.clone();
        let backend = |session_status| -> Arc<dyn AttachmentBackend> {
            LiveBackend::new(&config.run_dir, holders, session_status)
        };
        let own = local::Opened::open(&config.state_dir, config.defaults.clone())?;
        let choice = choose(config.wireguard, config.run_dir.clone()).await?;
        let kernel =
            LiveKernel::open(&config.state_dir, &config.run_dir, &config.defaults, port_holders)?;
        let firewalls = kernel.firewalls();
        let shared_port = kernel.shared_port();
        let run_key = RunKey::open(&config.run_dir, config.encrypt).map_err(StartError::RunKey)?;
        let link_source = Some((kernel.reconciler(), kernel.reach(), config.run_dir.clone()));
        let wireguard = Wireguard { choice, kernel: link_source, run_key };
        Volumes::new(&config.state_dir).remove_leftovers();
        if let Err(error) = Volumes::new(&config.state_dir).check_disk() {
            tracing::warn!(%error, "no volume can be created");
        }
        let images = Images::open(&config.state_dir, config.registries.clone())?;
        let state_dir = &config.state_dir;
        let plugins = Plugins::of_host(state_dir, &config.run_dir, config.registries.clone());
        let stores = (images, plugins);
        let mut worker =
            Self::start_with(state_dir, runtime, kernel, backend, Some(own), wireguard, stores)
                .await?;
        worker.firewalls = Some(firewalls);
        worker.shared_port = Some(shared_port);
        let housekeeping = images::Housekeeping {
            images: worker.images(),
            runtime: worker.runtime(),
            assigned: worker.assigned(),
            own: worker.local.as_ref().map(|local| local.store.watch()),
            gc_threshold: config.image_gc_threshold,
        };
        let (plugins, volume_drivers) = (worker.plugins(), worker.volume_drivers());
        let gateway =
            worker.attachments().run_gateway(attach::GatewayProcess::new(&config.run_dir));
        let history = worker.history().run(embedded, worker.assigned());
        let running = worker.running.get_mut();
        running.spawn(vital::endless("history", history));
        running.spawn(vital::endless("logs", KeptLogs::new(state_dir).prune_forever()));
        running.spawn(vital::endless("gateway", gateway));
        running.spawn(vital::endless("images", housekeeping.run()));
        running.spawn(vital::finite("plugins", plugins.run()));
        running.spawn(vital::endless("volume drivers", volume_drivers.run()));
        Ok(worker)
    }

    /// Starts with the given runtime and kernel, and adopts the containers of an earlier run.
    /// `backend` provides the external namespaces.
    pub async fn start_on(
        state_dir: &Path,
        runtime: Arc<dyn Runtime>,
        kernel: impl HostKernel,
        backend: Arc<dyn AttachmentBackend>,
    ) -> Result<Self, StartError> {
        let wireguard =
            Wireguard { choice: Choice::in_memory(), kernel: None, run_key: RunKey::default() };
        let images = Images::open(state_dir, images::Settings::default())?;
        let stores = (images, Plugins::default());
        Self::start_with(state_dir, runtime, kernel, |_| backend, None, wireguard, stores).await
    }

    async fn start_with(
        state_dir: &Path,
        runtime: Arc<dyn Runtime>,
        kernel: impl HostKernel,
        backend: impl FnOnce(watch::Receiver<SessionStatus>) -> Arc<dyn AttachmentBackend>,
        mut own: Option<local::Opened>,
        wireguard: Wireguard,
        (images, plugins): (Images, Plugins),
    ) -> Result<Self, StartError> {
        let found = runtime.list().await?;
        let running =
            found.iter().filter(|it| matches!(it.status.phase, Phase::Starting | Phase::Running));
        let running = running.map(|found| found.id.as_str()).collect();
        let volume_drivers = VolumeDrivers::new(Volumes::new(state_dir), plugins.clone(), &running);
        let writers = crate::containers::writers::Writers::of(&found);
        if let Some(own) = &mut own {
            own.configure(&found)?;
        }
        let (own_leftovers, unknown_own, found) = match &own {
            Some(own) => own.sort_found(found),
            None => (local::Leftovers::new(), Vec::new(), found),
        };
        // A container is in the log before the runtime creates it and until its files are removed.
        // One that is missing from the log was therefore lost with a part of it.
        let containers = runtime::containers(state_dir);
        let lost: Vec<_> =
            unknown_own.iter().map(|found| containers.join(found.id.as_str())).collect();
        for files in &lost {
            tracing::error!(files = %files.display(), "container is missing from the log, keeping its files");
        }
        let (leftovers, unknown) = tasks::sort_found(found);
        for leftover in unknown {
            if let Err(error) = runtime.remove(&leftover.id).await {
                tracing::warn!(container = %leftover.id, %error, "failed to remove a leftover container");
            }
        }
        let Wireguard { choice, kernel: link_source, run_key } = wireguard;
        let cache = Cache::new(state_dir, run_key.cipher()).with_run_dir(run_key.run_dir());
        let kept = match cache.load() {
            Some(assignments) => (Source::Cached, Arc::new(assignments)),
            None => (Source::None, Arc::new(Assignments::default())),
        };
        let keys = Arc::new(KeyStore::open(state_dir, run_key.cipher(), choice)?);
        let (assigned, told) = watch::channel(kept);
        let names = kernel.resolver();
        let host = Arc::new(HostResolver::default());
        let mut adopted = tasks::adopted(&leftovers, &told.borrow().1);
        let store = AttachmentStore::open(state_dir)?;
        let session_status = watch::Sender::<SessionStatus>::default();
        let backend = backend(session_status.subscribe());
        adopted.extend(attach::adopted(&store, &*backend).await);
        adopted.extend(own.iter().flat_map(|own| own.adopted(&own_leftovers)));
        let of_own = own.as_ref().map(local::Opened::own);
        let own_state = of_own.as_ref().map(|own| own.state.clone());
        let drivers = NetworkDrivers::open(state_dir, plugins.clone(), own_state, told.clone());
        for (holder, sandbox) in &mut adopted {
            sandbox.local.way_out = drivers.way_out(*holder);
        }
        let resolver = (Arc::clone(&names), host.watch());
        let reconciler =
            DataplaneReconciler::start(kernel, told.clone(), of_own, keys.end(), resolver, adopted);
        let reports = Arc::new(ReportQueue::default());
        let context = Arc::new(Context {
            runtime,
            reconciler,
            names,
            host,
            images: Arc::new(images),
            volumes: Volumes::new(state_dir),
            volume_drivers,
            writers,
            plugins,
            drivers,
            health: Arc::default(),
            clients: Default::default(),
            assigned: told.clone(),
        });
        let local = own.map(|own| own.into_local(Arc::clone(&context), Arc::clone(&backend)));
        let containers = local.clone().map(|local| local as Arc<dyn attach::Containers>);
        let attachments = AttachmentManager::new(store, backend, &context, containers);
        let mut running = JoinSet::new();
        let host = Arc::clone(&context.host);
        running.spawn(vital::endless("resolvers", async move { host.follow().await }));
        running.spawn(vital::endless("network drivers", Arc::clone(&context.drivers).run()));
        if let Some(faults) = &context.reconciler.faults {
            running.spawn(vital::endless("faults", Arc::clone(faults).run()));
        }
        if let Some(traffic) = &context.reconciler.traffic {
            running.spawn(vital::endless("flows", Arc::clone(traffic).run()));
        }
        if let Some(local) = &local {
            running.spawn(vital::endless("network plugins", Arc::clone(local).follow_plugins()));
            running.spawn(vital::endless("containers", Arc::clone(local).run(own_leftovers)));
            running.spawn(vital::finite("pending settings", Arc::clone(local).apply_pending()));
        }
        running.spawn(vital::endless(
            "keys",
            Arc::clone(&keys).follow(told.clone(), context.reconciler.status()),
        ));
        running.spawn(vital::endless(
            "NAT",
            Arc::clone(&keys).follow_session(session_status.subscribe()),
        ));
        let links = |(kernel, reach, run_dir)| Links {
            kernel,
            reach,
            end: keys.end(),
            assigned: told.clone(),
            run_dir,
        };
        let links = link_source.map(links);
        running.spawn(vital::endless(
            "tasks",
            tasks::run(Arc::clone(&context), Arc::clone(&reports), leftovers),
        ));
        running.spawn(vital::endless("attachments", Arc::clone(&attachments).run()));
        Ok(Self {
            context,
            state_dir: state_dir.to_owned(),
            run_key,
            cache,
            reports,
            assigned,
            session_status,
            attachments,
            local,
            keys,
            links,
            firewalls: None,
            shared_port: None,
            history: Default::default(),
            lost,
            running: running.into(),
            session: JoinSet::new().into(),
        })
    }
}

/// WireGuard implementation, and the encryption of its keys on disk.
struct Wireguard {
    choice: Choice,
    /// Source of the links' status, and the run directory.
    kernel: Option<(Arc<Reconciler>, SharedReach, PathBuf)>,
    run_key: RunKey,
}

async fn choose(config: WireguardConfig, run_dir: PathBuf) -> Result<Choice, StartError> {
    let chosen = move || Choice::new(config).map(|choice| choice.keeping_lanes(&run_dir));
    let chosen = weft_proto::task::spawn_blocking(chosen).await;
    // The task can only fail by a panic, which is propagated.
    let choice = chosen.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))?;
    tracing::info!(
        engine = choice.engine.word(),
        reason = choice.reason,
        lanes = choice.lanes,
        "selected the WireGuard implementation"
    );
    Ok(choice)
}
