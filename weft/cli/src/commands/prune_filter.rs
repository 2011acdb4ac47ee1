//! Selects and reports the objects that `prune` removes. The client applies `--filter`.

use tonic::{Code, Status};
use weft_client::{Client, request_id};
use weft_docker_types::{filter::prune::PruneFilter, json::image, text::escape::one_line};
use weft_proto::v1;

use crate::{args::PruneFilterArgs, commands::Context, error::Result};

pub struct Matching {
    filter: PruneFilter,
}

impl Matching {
    /// Returns `None` without filters.
    pub fn new(args: &PruneFilterArgs, context: &Context<'_>) -> Result<Option<Self>> {
        let filter = PruneFilter::new(&args.filters, &[], (context.now)())?;
        Ok((!args.filters.is_empty()).then_some(Self { filter }))
    }

    pub async fn containers(&self, client: &Client) -> Result<Vec<String>, Status> {
        let mut removed = Vec::new();
        let listed = client.containers().list(v1::ListContainersRequest { all: true }).await?;
        for one in listed.into_inner().containers {
            let request = v1::RemoveContainerRequest {
                container: one.id.clone(),
                force: false,
                request_id: request_id(),
            };
            // As without a filter, tasks and containers that wait for their restart stay.
            if one.service_id.is_empty()
                && ["created", "exited", "dead"].contains(&one.status.as_str())
                && self.filter.matches(&one.labels, one.created_at)
                && unless_used(client.containers().remove(request).await)?.is_some()
            {
                removed.push(one.id);
            }
        }
        Ok(removed)
    }

    pub async fn networks(&self, client: &Client) -> Result<Vec<String>, Status> {
        let request = v1::ListNetworksRequest::default;
        let own = client.local_networks().list(request()).await?.into_inner().networks;
        let is_manager = client.cluster().info(v1::InfoRequest {}).await?.into_inner().is_manager;
        let shared = match is_manager {
            true => client.networks().list(request()).await?.into_inner().networks,
            false => Vec::new(),
        };
        let mut removed = Vec::new();
        for (one, local) in
            own.into_iter().map(|one| (one, true)).chain(shared.into_iter().map(|one| (one, false)))
        {
            let spec = one.spec.unwrap_or_default();
            if spec.ingress
                || !self.filter.matches(&spec.labels, one.meta.and_then(|meta| meta.created_at))
            {
                continue;
            }
            let request = v1::RemoveNetworkRequest {
                network: one.id,
                as_prune: true,
                request_id: request_id(),
            };
            let answer = if local {
                client.local_networks().remove(request).await
            } else {
                weft_client::retry!(client, networks.remove(request))
                    .await
                    .map(tonic::Response::new)
            };
            removed.extend(unless_used(answer)?.map(|_| spec.name));
        }
        Ok(removed)
    }

    pub async fn volumes(
        &self,
        client: &Client,
        all: bool,
    ) -> Result<v1::PruneVolumesResponse, Status> {
        let mut pruned = v1::PruneVolumesResponse::default();
        let listed = client.volumes().list(v1::ListVolumesRequest { sizes: true }).await?;
        for one in listed.into_inner().volumes {
            let request = v1::RemoveVolumeRequest {
                name: one.name.clone(),
                force: false,
                request_id: request_id(),
            };
            let is_selected = (all || one.anonymous)
                && one.options.is_empty()
                && one.driver.is_empty()
                && self.filter.matches(&one.labels, one.created);
            if is_selected && weft_docker_types::json::volume::is_kept(&one) {
                pruned.bound.extend(one.used_by.is_empty().then_some(one.name));
            } else if is_selected && unless_used(client.volumes().remove(request).await)?.is_some()
            {
                pruned.reclaimed += one.size;
                pruned.removed.push(one.name);
            }
        }
        Ok(pruned)
    }

    pub async fn images(
        &self,
        client: &Client,
        all: bool,
    ) -> Result<v1::PruneImagesResponse, Status> {
        let mut pruned = v1::PruneImagesResponse::default();
        let sizes =
            client.layers().disk_usage(v1::DiskUsageRequest {}).await?.into_inner().image_layers;
        let images =
            client.images().list(v1::ListImagesRequest::default()).await?.into_inner().images;
        for one in
            images.into_iter().filter(|one| one.containers == 0 && (all || one.tags.is_empty()))
        {
            let request = v1::GetImageRequest { image: one.id.clone() };
            let config = client.images().get(request).await?.into_inner().config;
            let labels = serde_json::from_value(image::labels(&config)).unwrap_or_default();
            // Force is needed for an image with several names.
            let request = v1::RemoveImageRequest {
                image: one.id,
                force: true,
                only_unused: true,
                request_id: request_id(),
            };
            if self.filter.matches(&labels, one.created)
                && let Some(removed) = unless_used(client.images().remove(request).await)?
            {
                pruned.untagged.extend(removed.untagged);
                pruned.deleted.extend(removed.deleted);
            }
        }
        pruned.reclaimed = pruned.deleted.iter().filter_map(|layer| sizes.get(layer)).sum();
        Ok(pruned)
    }
}

/// Returns `None` for an object that is in use, built in, or gone.
fn unless_used<T>(answer: Result<tonic::Response<T>, Status>) -> Result<Option<T>, Status> {
    match answer {
        Err(status) if matches!(status.code(), Code::FailedPrecondition | Code::NotFound) => {
            Ok(None)
        }
        other => Ok(Some(other?.into_inner())),
    }
}

/// Prints the names under a heading; nothing if there are none.
pub fn print_removed(heading: &str, names: &[String], context: &mut Context<'_>) -> Result {
    if names.is_empty() {
        return Ok(());
    }
    context.line(heading)?;
    for name in names {
        context.line(&one_line(name))?;
    }
    context.line("")
}
