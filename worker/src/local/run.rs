//! One run of a container of this node, as the driver sees it.

use std::{path::PathBuf, sync::Arc};

use tokio::sync::watch;
use weft_model::{Container, object::Wanted, spec::NetworkMode};
use weft_worker_runtime::{Error, failpoint};

use super::files::{Texts, Written};
use super::live::{ContainerHandle, StopOptions};
use super::make::{self, runtime_id};
use super::{LocalEngine, leases::on_cluster};
use crate::containers::driver::{Abort, Launch, Owner, Verdict};
use crate::{
    cluster::LeaderRequest, containers::health::Health, host::resolv_conf::HostConf,
    network::reconciler::SandboxConfig,
};

pub(super) struct Run {
    local: Arc<LocalEngine>,
    handle: Arc<ContainerHandle>,
    /// The version that the files and ports correspond to.
    pub container: Arc<Container>,
    known: Known,
    /// Whether the runtime has the container.
    pub made: bool,
    /// Whether the start has failed for lack of an answer from the managers.
    pub lacks_managers: bool,
    /// Contents of /etc at the start.
    texts: Texts,
    host: watch::Receiver<Arc<HostConf>>,
    /// Notifications that files of other containers were written.
    etc_written: watch::Receiver<()>,
    files_outdated: bool,
}

impl Run {
    pub fn new(
        local: &Arc<LocalEngine>,
        container: &Arc<Container>,
        known: Known,
        made: bool,
    ) -> Self {
        Self {
            local: Arc::clone(local),
            handle: local.table.handle(container.id),
            container: Arc::clone(container),
            known,
            made,
            lacks_managers: false,
            texts: Texts::default(),
            host: local.context.host.watch(),
            etc_written: local.etc_written.subscribe(),
            // The host's resolv.conf may have changed while no daemon ran.
            files_outdated: true,
        }
    }

    /// Returns the newest version, unless the container is being removed.
    fn newest(&mut self) -> Option<Arc<Container>> {
        self.known.borrow_and_update().clone().filter(|it| it.wanted != Wanted::Removed)
    }

    fn continues(&self, newest: &Container) -> bool {
        newest.wanted == Wanted::Running && newest.starts == self.container.starts
    }

    async fn publish(&self) -> Result<(), Error> {
        let container = &self.container;
        if container.spec.network == NetworkMode::Networks && !container.ports.is_empty() {
            let ports = make::host_ports(&self.local, container);
            self.local.context.runtime.publish(&runtime_id(container.id), &ports).await?;
            failpoint!("local.start.published");
        }
        Ok(())
    }
}

fn is_unanswered(status: &tonic::Status) -> bool {
    matches!(status.code(), tonic::Code::Unavailable | tonic::Code::DeadlineExceeded)
}

impl Owner for Run {
    async fn prepare(&mut self) -> Result<Launch, Abort> {
        let (local, container) = (&self.local, &self.container);
        make::check_links(local, container)?;
        make::check_devices(local, container)?;
        let secrets = local.secrets(&container.spec.container).await;
        self.lacks_managers = secrets.as_ref().is_err_and(is_unanswered);
        let secrets = secrets.map_err(|status| Abort::failed(status.message()))?;
        self.texts = local.texts(container);
        let network = make::namespace(local, container).await?;
        let config = (!self.made).then(|| make::config(local, container, &self.texts, network));
        Ok(Launch { config: config.transpose()?, secrets })
    }

    async fn created(&mut self) -> Result<(), Abort> {
        let id = self.container.id;
        if std::mem::replace(&mut self.made, true) {
            failpoint!("local.start.renewed");
            make::reset_files(&self.local, id, &self.texts).await;
        } else {
            Written::new(&self.local.directory, id).save(&self.texts);
        }
        failpoint!("local.start.made");
        Ok(self.publish().await?)
    }

    fn sandbox(&self, netns: PathBuf, dns_port: Option<u16>) -> Option<SandboxConfig> {
        make::sandbox(&self.container, &self.local.defaults, netns, dns_port)
    }

    async fn addresses(&mut self) -> Result<u64, Abort> {
        if on_cluster(&self.container).next().is_some() {
            let known = self.local.wait_for_addresses(&self.container).await;
            self.lacks_managers = known.is_err();
            known.map_err(Abort::failed)?;
        }
        Ok(self.local.state().revision())
    }

    fn is_wanted(&mut self) -> bool {
        self.newest().is_some_and(|newest| self.continues(&newest))
    }

    async fn changed(&mut self) {
        // A container in another's network namespace has copies of its files.
        let joined = matches!(self.container.spec.network, NetworkMode::Container(_));
        tokio::select! {
            Ok(()) = self.known.changed() => {}
            Ok(()) = self.host.changed(), if !joined => self.files_outdated = true,
            Ok(()) = self.etc_written.changed(), if joined => self.files_outdated = true,
            else => std::future::pending().await,
        }
    }

    async fn starting(&mut self) -> Result<(), Abort> {
        let (local, container) = (&self.local, &self.container);
        if !container.endpoints.is_empty() {
            local.sync_plugins(container.id).await.map_err(Abort::failed)?;
        }
        if local.way_out(container.id).is_some() {
            self.publish().await?;
        }
        for endpoint in on_cluster(container) {
            let confirmed = local.backend.ask(&LeaderRequest::Ready(endpoint.attachment)).await;
            self.lacks_managers = confirmed.as_ref().is_err_and(is_unanswered);
            confirmed.map_err(|status| Abort::failed(status.message()))?;
        }
        failpoint!("local.start.connected");
        for attaching in self.handle.take_attaching() {
            let run = self.handle.live.borrow().run + 1;
            let session =
                local.context.runtime.attach(&runtime_id(container.id), attaching.config).await;
            // Fails if the client was cancelled.
            let _ = attaching.tell.send(session.map(|session| (session, run)));
        }
        Ok(())
    }

    async fn review(&mut self, health: Option<Health>) -> Verdict {
        self.handle.update(|live| live.health = health);
        let Some(newest) = self.newest() else { return Verdict::Abandon };
        if !self.continues(&newest) {
            let StopOptions { grace, kill, last: _ } = self.handle.take_stop_options();
            return Verdict::Stop {
                grace: grace.unwrap_or(newest.spec.container.stop_grace),
                kill,
            };
        }
        let (id, changed) = (newest.id, !Arc::ptr_eq(&newest, &self.container));
        self.container = newest;
        if std::mem::take(&mut self.files_outdated) || changed {
            make::write_files(&self.local, id, &self.local.texts(&self.container)).await;
        }
        if changed && let Err(error) = self.publish().await {
            tracing::warn!(container = %id.short(), %error, "failed to update the published ports");
        }
        Verdict::Continue
    }

    fn wants_kill(&mut self) -> bool {
        self.newest().is_none() || self.handle.take_stop_options().kill
    }
}

/// The container in the node's state; `None` once it is removed from the state.
pub(super) type Known = watch::Receiver<Option<Arc<Container>>>;
