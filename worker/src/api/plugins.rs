//! Service for the managed plugins of this node.

use std::time::Duration;

use futures::StreamExt as _;
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::{Request, Response, Status};
use weft_image::pull::LayerEvent;
use weft_model::Rejected;
use weft_proto::{
    convert::{environment::shown_to, status::refused},
    v1::{self, install_plugin_response::Event, plugin_service_server::PluginService},
};

use super::{
    Reply, RetryCache, images::pull_progress, internal, parts::Answers, refusal::image_status,
};
use crate::{
    images::credentials_of,
    plugins::{InstallError, Plugins, Source},
    worker::Worker,
};

pub struct PluginApi {
    plugins: Plugins,
    retries: RetryCache,
}

type Progress = Box<dyn Fn(LayerEvent) + Send + Sync>;

impl PluginApi {
    pub fn new(worker: &Worker) -> Self {
        Self { plugins: worker.plugins(), retries: RetryCache::default() }
    }
}

/// Runs a change to its end, also if the caller disconnects.
async fn complete<T: Send + 'static>(
    change: impl Future<Output = Result<T, Rejected>> + Send + 'static,
) -> Result<T, Status> {
    let done = weft_proto::task::spawn(change).await.map_err(internal)?;
    done.map_err(|rejected| refused(&rejected))
}

/// Streams the progress and the result of a download, which ends when the caller disconnects.
fn download<F>(work: impl FnOnce(Progress) -> F) -> Answers<v1::InstallPluginResponse>
where
    F: Future<Output = Result<v1::InstalledPlugin, InstallError>> + Send + 'static,
{
    let (events, receiver) = mpsc::unbounded_channel();
    let layers = events.clone();
    // Sending fails only after the caller has disconnected.
    let work = work(Box::new(move |layer| _ = layers.send(Ok(Event::Layer(pull_progress(layer))))));
    weft_proto::task::spawn(async move {
        tokio::select! {
            done = work => drop(events.send(done.map(Event::Installed).map_err(status))),
            () = events.closed() => {}
        }
    });
    let answer = |event| v1::InstallPluginResponse { event: Some(event) };
    UnboundedReceiverStream::new(receiver).map(move |event| event.map(answer)).boxed()
}

fn source(remote: String, credentials: Option<v1::RegistryCredentials>) -> Source {
    Source { remote, credentials: credentials.and_then(credentials_of) }
}

fn status(error: InstallError) -> Status {
    match error {
        InstallError::Rejected(rejected) => refused(&rejected),
        InstallError::Download(error) => image_status(error),
    }
}

#[tonic::async_trait]
impl PluginService for PluginApi {
    type InstallStream = Answers<v1::InstallPluginResponse>;
    type UpgradeStream = Answers<v1::InstallPluginResponse>;

    async fn privileges(
        &self,
        request: Request<v1::PluginPrivilegesRequest>,
    ) -> Reply<v1::PluginPrivilegesResponse> {
        let v1::PluginPrivilegesRequest { remote, credentials } = request.into_inner();
        let privileges = self.plugins.privileges(source(remote, credentials)).await;
        Ok(Response::new(v1::PluginPrivilegesResponse { privileges: privileges.map_err(status)? }))
    }

    async fn install(
        &self,
        request: Request<v1::InstallPluginRequest>,
    ) -> Reply<Self::InstallStream> {
        let v1::InstallPluginRequest { remote, credentials, privileges, alias, settings } =
            request.into_inner();
        let (plugins, source) = (self.plugins.clone(), source(remote, credentials));
        Ok(Response::new(download(|progress| async move {
            plugins.install(source, &alias, &privileges, &settings, &*progress).await
        })))
    }

    async fn upgrade(
        &self,
        request: Request<v1::UpgradePluginRequest>,
    ) -> Reply<Self::UpgradeStream> {
        let v1::UpgradePluginRequest { remote, credentials, privileges, plugin } =
            request.into_inner();
        let (plugins, source) = (self.plugins.clone(), source(remote, credentials));
        Ok(Response::new(download(|progress| async move {
            plugins.upgrade(&plugin, source, &privileges, &*progress).await
        })))
    }

    async fn list(
        &self,
        request: Request<v1::ListPluginsRequest>,
    ) -> Reply<v1::ListPluginsResponse> {
        let plugins = shown_to(request.extensions(), self.plugins.list());
        Ok(Response::new(v1::ListPluginsResponse { plugins }))
    }

    async fn get(&self, request: Request<v1::GetPluginRequest>) -> Reply<v1::GetPluginResponse> {
        let plugin = self.plugins.inspect(&request.get_ref().plugin).map_err(|it| refused(&it))?;
        let plugin = Some(shown_to(request.extensions(), plugin));
        Ok(Response::new(v1::GetPluginResponse { plugin }))
    }

    async fn set(&self, request: Request<v1::SetPluginRequest>) -> Reply<v1::SetPluginResponse> {
        let request = request.into_inner();
        let (plugins, asked) = (self.plugins.clone(), request.clone());
        let set = complete(async move {
            plugins.set(&asked.plugin, &asked.settings).await.map(|()| v1::SetPluginResponse {})
        });
        self.retries.once(&request.request_id, &request, set).await.map(Response::new)
    }

    async fn enable(
        &self,
        request: Request<v1::EnablePluginRequest>,
    ) -> Reply<v1::EnablePluginResponse> {
        let request = request.into_inner();
        let (plugins, name) = (self.plugins.clone(), request.plugin.clone());
        let seconds = u64::from(request.timeout_seconds);
        let deadline = (seconds > 0).then(|| Duration::from_secs(seconds));
        let enable = complete(async move {
            plugins.enable(&name, deadline).await.map(|()| v1::EnablePluginResponse {})
        });
        self.retries.once(&request.request_id, &request, enable).await.map(Response::new)
    }

    async fn disable(
        &self,
        request: Request<v1::DisablePluginRequest>,
    ) -> Reply<v1::DisablePluginResponse> {
        let request = request.into_inner();
        let (plugins, asked) = (self.plugins.clone(), request.clone());
        let disable = complete(async move {
            plugins.disable(&asked.plugin, asked.force).await.map(|()| v1::DisablePluginResponse {})
        });
        self.retries.once(&request.request_id, &request, disable).await.map(Response::new)
    }

    async fn remove(
        &self,
        request: Request<v1::RemovePluginRequest>,
    ) -> Reply<v1::RemovePluginResponse> {
        let request = request.into_inner();
        let (plugins, asked) = (self.plugins.clone(), request.clone());
        let remove = complete(async move {
            let plugin = Some(plugins.remove(&asked.plugin, asked.force).await?);
            Ok(v1::RemovePluginResponse { plugin })
        });
        self.retries.once(&request.request_id, &request, remove).await.map(Response::new)
    }
}
