//! Volumes of the connected node.

pub mod cluster;
pub mod unnamed;

use tonic::{Code, Status};
use weft_client::{Client, request_id, retry};
use weft_docker_types::json::container::{mounts, show::is_anonymous};
use weft_proto::v1;

pub async fn get(client: &Client, name: &str) -> Result<v1::Volume, Status> {
    Ok(retry!(client, volumes.get(v1::GetVolumeRequest { name: name.to_owned() }))
        .await?
        .volume
        .unwrap_or_default())
}

/// Returns the names of the anonymous volumes that only this container uses, and has not asked for by name.
pub async fn anonymous_of(client: &Client, container: &str) -> Result<Vec<String>, Status> {
    let request = v1::GetContainerRequest { container: container.to_owned() };
    let container = client.containers().get(request).await?.into_inner().container;
    let container = container.unwrap_or_default();
    let is_unnamed = |volume: &v1::Volume| {
        mounts(&container).iter().all(|mount| mount.source != volume.name || is_anonymous(mount))
    };
    let volumes = client.volumes().list(v1::ListVolumesRequest { sizes: false }).await?;
    let volumes = volumes.into_inner().volumes.into_iter();
    let own = |volume: &v1::Volume| {
        volume.anonymous && volume.used_by == [container.name.as_str()] && is_unnamed(volume)
    };
    Ok(volumes.filter(own).map(|volume| volume.name).collect())
}

/// Removes a volume that may be gone.
pub async fn remove(client: &Client, name: String) -> Result<(), Status> {
    let request = v1::RemoveVolumeRequest { name, force: true, request_id: request_id() };
    match client.volumes().remove(request).await {
        Err(status) if status.code() != Code::NotFound => Err(status),
        _ => Ok(()),
    }
}
