//! `/networks`, of this node and of the cluster.

use std::time::Duration;

use http::StatusCode;
use tonic::{Code, Status};
use weft_docker_types::{
    filter::lists,
    json::{
        answer::{Created, Pruned},
        endpoint::{Connect, Disconnect},
        network::{self, Network, SERIAL},
    },
    report::Report,
    text::escape::shown,
};
use weft_operations::networks::{NetworkScope, create_in, find};
use weft_proto::v1;

use crate::{
    Call, Reply,
    error::{Error, Result, needs_manager},
    filter, reply,
};

/// Maximum time that the removal of a network waits for tasks to stop.
const STOP_TIME: Duration = Duration::from_secs(45);
const STOP_POLL: Duration = Duration::from_millis(200);

fn format(network: &v1::Network, verbose: bool) -> Network {
    let mut shown = Network::new(network, verbose);
    if shown.scope == "cluster" {
        shown.scope = "swarm".into();
        if let Some(options) = &mut shown.ipam.options
            && options.0.iter().all(|(key, _)| key != SERIAL)
        {
            options.0.push((SERIAL.into(), "true".into()));
        }
    }
    shown
}

async fn all(call: &Call) -> Result<Vec<v1::Network>> {
    let mut networks = rpc!(call, local_networks.list(ListNetworksRequest {})).await?.networks;
    match rpc!(call, networks.list(ListNetworksRequest {})).await {
        Ok(answer) => networks.extend(answer.networks),
        // As in Docker, the networks of this node do not depend on the managers.
        Err(status) if needs_manager(&status) || status.code() == Code::Unavailable => {}
        Err(status) => return Err(status.into()),
    }
    Ok(networks)
}

pub async fn list(call: &Call) -> Reply {
    let mut networks = all(call).await?;
    call.connection.listed.lock().await.networks |= call.filters_by_stack()?;
    networks.retain(lists::networks(&call.query.filters()?)?);
    reply::json(Vec::from_iter(networks.iter().map(|network| format(network, false))))
}

pub async fn inspect(call: &Call, name: &str) -> Reply {
    let network = format(&find(call.client(), name).await?.1, call.query.flag("verbose"));
    match call.query.text("scope") {
        // The docker command looks up `host` in the swarm before it gives it to a service.
        scope if scope.is_empty() || network.scope == scope || name == "host" => {
            reply::json(network)
        }
        scope => Err(Error::new(
            StatusCode::NOT_FOUND,
            format!("network {name} not found in scope {scope}"),
        )),
    }
}

pub async fn create(call: &Call) -> Reply {
    let (spec, warnings) = call.body_with_warnings(Network::into_proto).await?;
    let of_cluster = network::scope(&spec) != "local";
    // The docker command does not show the warnings before its release 26.
    for warning in &warnings {
        tracing::warn!(network = %shown(&spec.name), "{warning}");
    }
    let is_ingress = spec.ingress;
    let scope = if of_cluster { NetworkScope::Cluster } else { NetworkScope::Node };
    let answer = match create_in(call.client(), scope, spec).await {
        Err(status) if is_ingress && of_cluster => {
            return Err(no_second_ingress(call, status).await);
        }
        answer => answer?,
    };
    let id = answer.network.unwrap_or_default().id;
    reply::created(Created { id, warnings: None, warning: Some(warnings.join("; ")) })
}

/// Converts the error for a new ingress network, with Docker's words if there is one already.
async fn no_second_ingress(call: &Call, status: Status) -> Error {
    let all = all(call).await.unwrap_or_default();
    match all.iter().find(|network| network.spec.as_ref().is_some_and(|spec| spec.ingress)) {
        Some(present) => Error::conflict(Error::from(status).message)
            .begin_with(&format!("ingress network ({}) is already present", present.id)),
        None => status.into(),
    }
}

async fn remove_one(
    call: &Call,
    name: &str,
    as_prune: bool,
) -> std::result::Result<v1::RemoveNetworkResponse, Status> {
    let (scope, v1::Network { id: network, .. }) = find(call.client(), name).await?;
    match scope {
        NetworkScope::Cluster => {
            change!(call, networks.remove(RemoveNetworkRequest { network, as_prune })).await
        }
        NetworkScope::Node => {
            change!(call, local_networks.remove(RemoveNetworkRequest { network })).await
        }
    }
}

/// Returns whether new tasks of a service would be on a network.
fn is_used_by(network: &v1::NetworkSpec, id: &str, service: &v1::ServiceSpec) -> bool {
    let publishes = service.ports.iter().any(|port| port.mode() != v1::PublishMode::Host);
    (network.ingress && publishes)
        || service.networks.iter().any(|it| it.network == id || it.network == network.name)
}

/// Waits while the only members of a network are tasks whose services have left it or were removed.
/// `docker stack rm` removes the networks right after the services.
async fn tasks_stopped(call: &Call, name: &str) -> Result<()> {
    loop {
        let v1::Network { id, spec, endpoints: members, .. } = find(call.client(), name).await?.1;
        if members.is_empty() || members.iter().any(|member| member.task_id.is_empty()) {
            return Ok(());
        }
        let (network, services) = (spec.unwrap_or_default(), super::services::all(call).await?);
        if services.iter().flat_map(|it| &it.spec).any(|it| is_used_by(&network, &id, it)) {
            return Ok(());
        }
        tokio::time::sleep(STOP_POLL).await;
    }
}

pub async fn remove(call: &Call, name: &str) -> Reply {
    let (scope, network) = find(call.client(), name).await?;
    // After an error or the timeout, the removal gives the reason.
    let _ = tokio::time::timeout(STOP_TIME, tasks_stopped(call, &network.id)).await;
    let is_ingress = network.spec.is_some_and(|spec| spec.ingress);
    remove_one(call, &network.id, false).await.map_err(|status| {
        match (Error::from(status), scope) {
            (error, _) if is_ingress && error.is_precondition() => error
                .begin_with("ingress network cannot be removed because services depend on it")
                .in_swarm(),
            (error, NetworkScope::Cluster) => error.in_swarm(),
            (error, NetworkScope::Node) => error,
        }
    })?;
    if is_ingress {
        // As in Swarm, it stays removed.
        let manual_ingress = Some(true);
        let kept = change!(call, cluster.update(UpdateClusterRequest { manual_ingress }));
        if let Err(status) = kept.await {
            tracing::warn!(
                error = status.message(),
                "a published port will create an ingress network again"
            );
        }
    }
    reply::no_content()
}

pub async fn prune(call: &Call) -> Reply {
    let selection = filter::of_prune(call, &[])?;
    // The tasks of a removed service leave their networks after their containers have ended.
    let mut left = all(call).await?;
    left.retain(|it| {
        let of_cluster = it.spec.as_ref().is_some_and(|spec| network::scope(spec) == "cluster");
        of_cluster && !network::is_builtin(it) && it.vips.is_empty()
    });
    let stopped = async {
        for network in &left {
            let _ = tasks_stopped(call, &network.id).await;
        }
    };
    // After an error or the timeout, the network counts as used.
    let _ = tokio::time::timeout(STOP_TIME, stopped).await;
    let mut removed = Vec::new();
    for v1::Network { id, meta, spec, .. } in
        all(call).await?.into_iter().filter(network::is_unused)
    {
        let spec = spec.unwrap_or_default();
        if selection.matches(&spec.labels, meta.and_then(|meta| meta.created_at))
            && filter::pruned(remove_one(call, &id, true).await)?.is_some()
        {
            removed.push(spec.name);
        }
    }
    reply::json(Pruned { networks: Some(removed), ..Pruned::default() })
}

pub async fn connect(call: &Call, name: &str) -> Reply {
    let read = |Connect { endpoint, container }, report: &mut Report| {
        (
            container,
            Some(report.within("EndpointConfig", |report| endpoint.into_proto(name, report))),
        )
    };
    let (container, endpoint) = call.body(read).await?;
    change!(call, local_networks.connect_container(ConnectNetworkRequest { container, endpoint }))
        .await?;
    reply::ok()
}

pub async fn disconnect(call: &Call, name: &str) -> Reply {
    let Disconnect { container, force } = call.body(|body, _| body).await?;
    let network = name.to_owned();
    change!(
        call,
        local_networks.disconnect_container(DisconnectNetworkRequest { container, network, force })
    )
    .await?;
    reply::ok()
}
