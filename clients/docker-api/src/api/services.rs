//! `/services`

use weft_client::request_id;
use weft_docker_types::{
    filter::lists,
    json::{Trunc, meta::View, service::Service, service_spec::ServiceSpec},
    objects,
    text::escape::shown,
};
use weft_proto::{
    facts::service::stack_of,
    v1::{self, LookupPolicy},
    well_known::FieldMask,
};

use crate::{Call, Error, Reply, Result, reply};

objects! {
    /// The answer to a request that creates or updates a service.
    struct Changed {
        "ID" id: String [omitempty],
        "Warnings" warnings: Vec<String>,
    }
}

pub async fn get(call: &Call, name: &str) -> Result<v1::Service> {
    let answer = rpc!(call, services.get(GetServiceRequest { service: name.into() })).await?;
    Ok(call.visible(answer.service).unwrap_or_default())
}

pub async fn all(call: &Call) -> Result<Vec<v1::Service>> {
    Ok(call.visible(rpc!(call, services.list(ListServicesRequest {})).await?.services))
}

pub async fn networks(call: &Call) -> Result<Vec<v1::Network>> {
    Ok(rpc!(call, networks.list(ListNetworksRequest {})).await?.networks)
}

pub async fn list(call: &Call) -> Reply {
    let (mut services, networks) = (all(call).await?, networks(call).await?);
    call.connection.listed.lock().await.services |= call.filters_by_stack()?;
    services.retain(lists::services(&call.query.filters()?)?);
    let mut services =
        Vec::from_iter(services.iter().map(|it| Service::new(it, View::Api(&networks))));
    if !call.query.flag("status") {
        services.iter_mut().for_each(|service| service.status = None);
    }
    reply::json(services)
}

pub async fn inspect(call: &Call, name: &str) -> Reply {
    let mut service = get(call, name).await?;
    if call.query.flag("insertDefaults") {
        service.spec.iter_mut().for_each(|spec| spec.unsent.clear());
    }
    reply::json(Service::new(&service, View::Api(&networks(call).await?)))
}

/// Applies the request to a spec. Returns whether the update is forced, and the warnings.
async fn apply(call: &Call, spec: &mut v1::ServiceSpec) -> Result<(bool, Vec<String>)> {
    let old = spec.container.clone().unwrap_or_default();
    let (force, warnings) =
        call.body_with_warnings(|body: ServiceSpec, report| body.apply(spec, report)).await?;
    keep_unknown(spec.container.get_or_insert_default(), &old, call.version);
    // `docker stack deploy` does not show the warnings for a new service.
    for warning in &warnings {
        tracing::warn!(service = %shown(&spec.name), "{warning}");
    }
    // The docker command sends the ID that the network `host` has on this node.
    let host = rpc!(call, local_networks.get(GetNetworkRequest { network: "host".into() })).await?;
    let host = host.network.unwrap_or_default().id;
    for attachment in spec.networks.iter_mut().filter(|attachment| attachment.network == host) {
        attachment.network = "host".into();
    }
    spec.registry_credentials = super::registry::credentials(call)?;
    Ok((force, warnings))
}

/// Notes a service as one of the client's file, and returns all that are known of that.
async fn deployed_with(call: &Call, spec: &v1::ServiceSpec) -> Vec<String> {
    let Some(stack) = stack_of(spec) else { return Vec::new() };
    let mut all = call.connection.deployed.lock().await;
    let names = all.entry(stack.to_owned()).or_default();
    if !names.contains(&spec.name) {
        names.push(spec.name.clone());
    }
    names.clone()
}

fn add(warnings: &mut Vec<String>, mut notices: Vec<String>) {
    notices.retain(|notice| !warnings.contains(notice));
    warnings.extend(notices);
}

pub async fn create(call: &Call) -> Reply {
    let request_id = request_id();
    let name = format!("service-{}", Trunc::Yes.id(&request_id));
    let mut spec = v1::ServiceSpec { name, ..Default::default() };
    let (_, mut warnings) = apply(call, &mut spec).await?;
    let deployed_with = deployed_with(call, &spec).await;
    let batch = call.batch(Some(&spec.name)).await;
    let spec = Some(spec);
    let answer = rpc!(
        batch,
        services.create(CreateServiceRequest { spec, deployed_with, request_id, keep_rules: true })
    )
    .await?;
    let service = answer.service.unwrap_or_default();
    // `docker stack deploy` does not show the warnings for a new service.
    for notice in &service.notices {
        tracing::warn!("{notice}");
    }
    add(&mut warnings, service.notices);
    reply::created(Changed { id: service.id, warnings })
}

pub async fn update(call: &Call, name: &str) -> Reply {
    let version = call.query.object_version()?;
    let v1::Service { id: service, spec, meta, .. } = get(call, name).await?;
    let current = meta.unwrap_or_default().version;
    if version != current {
        return Err(tonic::Status::aborted(format!("the service has version {current}")).into());
    }
    match call.query.text("rollback") {
        "" | "none" => {}
        "previous" => {
            let answer =
                change!(call, services.rollback(RollbackServiceRequest { service })).await?;
            let warnings = answer.service.unwrap_or_default().notices;
            return reply::json(Changed { id: String::new(), warnings });
        }
        _ => return Err(Error::invalid("invalid rollback: expected previous or none")),
    }
    let mut spec = spec.unwrap_or_default();
    let (force, mut warnings) = apply(call, &mut spec).await?;
    let deployed_with = deployed_with(call, &spec).await;
    let is_tag = spec.container.iter().all(|container| !container.image.contains('@'));
    let policy = if force && is_tag { LookupPolicy::Always } else { LookupPolicy::Unspecified };
    let lookup = Some(v1::ImageLookup { policy: policy.into(), ..Default::default() });
    let batch = call.batch(Some(&spec.name)).await;
    let (spec, update_mask) = (Some(spec), Some(FieldMask { paths: vec!["*".into()] }));
    let answer = change!(
        batch,
        services.update(UpdateServiceRequest {
            service,
            version,
            spec,
            force,
            update_mask,
            lookup,
            deployed_with,
            refuse_if_stuck: false,
            // `docker stack deploy` replaces all labels, and with them the mark of the limits.
            keep_limits: true,
            schema_level: weft_proto::convert::level::LEVEL
        })
    )
    .await?;
    add(&mut warnings, answer.service.unwrap_or_default().notices);
    reply::json(Changed { id: String::new(), warnings })
}

pub async fn remove(call: &Call, name: &str) -> Reply {
    let service = name.to_owned();
    let batch = call.batch(Some(name)).await;
    let refuse_if_routed = call.connection.listed.lock().await.is_for_prune();
    // Docker's clients know no routes, and so cannot mean to end one.
    change!(
        batch,
        services.remove(RemoveServiceRequest { service, refuse_if_routed, keep_routes: true })
    )
    .await?;
    reply::ok()
}

/// Keeps the settings that a client drops because they are newer than its version of the API. Later clients
/// also speak 1.44, so from there only a subpath stays: without it, the task would get the whole volume.
fn keep_unknown(new: &mut v1::ContainerSpec, old: &v1::ContainerSpec, version: u32) {
    let is_old = version < 44;
    for mount in &mut new.mounts {
        let is_same = |other: &&v1::Mount| {
            (&other.r#type, &other.source, &other.target)
                == (&mount.r#type, &mount.source, &mount.target)
        };
        let Some(before) = old.mounts.iter().find(is_same) else { continue };
        // No version has Weft's options of a directory.
        if mount.r#type == "bind" {
            mount.volume_scope.clone_from(&before.volume_scope);
            mount.volume_labels.clone_from(&before.volume_labels);
        }
        if version < 45 && mount.volume_subpath.is_empty() {
            mount.volume_subpath.clone_from(&before.volume_subpath);
        }
        if is_old && mount.tmpfs_options.is_empty() {
            mount.tmpfs_options.clone_from(&before.tmpfs_options);
        }
    }
    if is_old && new.oom_score_adj == 0 {
        new.oom_score_adj = old.oom_score_adj;
    }
    if let Some((health, before)) = new.health.as_mut().zip(old.health.as_ref()).filter(|_| is_old)
    {
        health.start_interval = health.start_interval.or(before.start_interval);
    }
}
