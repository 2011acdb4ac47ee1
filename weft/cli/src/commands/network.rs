//! `weft network ...`

mod options;

use std::{
    cell::RefCell,
    collections::HashMap,
    time::{Duration, Instant},
};

use serde_json::Value;
use tonic::{Code, Status};
use weft_operations::networks::{NetworkScope, create_in, find};
use weft_proto::{convert::status::has_no_cluster, v1};

pub use options::spec;

use super::{
    Context, details,
    prune_filter::{Matching, print_removed},
    style,
};
use crate::{
    args::{
        ListArgs,
        network::{
            NetworkCommand, NetworkConnectArgs, NetworkCreateArgs, NetworkDisconnectArgs,
            NetworkInspectArgs, NetworkPruneArgs, NetworkRmArgs,
        },
    },
    error::{CliError, Result},
    output::list,
};
use options::missing_parent;
use weft_client::{Client, call, request_id, retry, status::is_forbidden};
use weft_docker_types::{
    filter::lists,
    json::{self as docker, Trunc},
    text::escape::{one_line, what},
};

/// Time for the tasks of a removed service to leave their network.
const STOP_WAIT: Duration = Duration::from_secs(60);
const STOP_POLL: Duration = Duration::from_millis(250);
/// Runs a network command.
pub async fn run(client: &Client, command: NetworkCommand, context: &mut Context<'_>) -> Result {
    match command {
        NetworkCommand::Create(args) => create(client, &args, context).await,
        NetworkCommand::Ls(args) => ls(client, &args, context).await,
        NetworkCommand::Inspect(args) => inspect_networks(client, &args, context).await,
        NetworkCommand::Rm(args) => rm(client, &args, context).await,
        NetworkCommand::Prune(args) => prune(client, &args, context).await,
        NetworkCommand::Connect(args) => connect(client, &args, context).await,
        NetworkCommand::Disconnect(args) => disconnect(client, &args).await,
        NetworkCommand::Expose(args) => super::attachments::expose(client, &args, context).await,
        NetworkCommand::Unexpose(args) => {
            super::attachments::unexpose(client, &args, context).await
        }
        NetworkCommand::Plugin(_) => {
            Err(CliError::refused("network plugin", "plugins open their own connection"))
        }
    }
}

async fn create(client: &Client, args: &NetworkCreateArgs, context: &mut Context<'_>) -> Result {
    let mut spec = spec(args)?;
    // Other words are refused: Swarm would encrypt even with `no`.
    let is_yes = |value: &String| ["yes", "y", "on"].contains(&value.to_ascii_lowercase().as_str());
    if spec.options.get("encrypted").is_some_and(is_yes)
        && let Some(warning) = weft_docker_types::lenient::encrypted(&mut spec)
    {
        writeln!(context.err, "warning: {warning}")?;
    }
    let scope = NetworkScope::of(&spec);
    let answer = create_in(client, scope, spec).await;
    let answer =
        answer.map_err(|status| client.refused(&what("network create", &args.name), &status))?;
    // A node checks the parents of its own networks, but the managers know no devices.
    if scope == NetworkScope::Cluster
        && client.is_local()
        && let Some(parent) = missing_parent(args)
    {
        let why = "containers of this network start only on nodes that have it";
        writeln!(context.err, "warning: this host has no device {}; {why}", one_line(parent))?;
    }
    context.line(&answer.network.unwrap_or_default().id)
}

async fn ls(client: &Client, args: &ListArgs, context: &mut Context<'_>) -> Result {
    let matches = lists::networks(&args.filters)?;
    let mut networks = all(client, "network ls", context).await?;
    networks.retain(matches);
    networks.sort_by_key(|network| network.spec.as_ref().map(|spec| spec.name.clone()));
    let trunc = Trunc::unless(args.no_trunc);
    let rows: Vec<_> =
        networks.iter().map(|network| docker::network::row(network, trunc)).collect();
    list::print(docker::network::COLUMNS, &rows, style(args), context.out)
}

async fn inspect_networks(
    client: &Client,
    args: &NetworkInspectArgs,
    context: &mut Context<'_>,
) -> Result {
    let (verbose, omitted) = (args.verbose, RefCell::<Vec<String>>::default());
    let result = details::print(&args.networks, args.format.as_deref(), context, async |name| {
        let (network, value) = with_details(client, name, verbose).await?;
        if network.members_omitted {
            omitted.borrow_mut().push(network.spec.unwrap_or_default().name);
        }
        Ok(value)
    })
    .await;
    for name in omitted.take() {
        let note = format!(
            "note: this worker has no containers on network {name}; only managers list all of them"
        );
        writeln!(context.err, "{}", one_line(&note))?;
    }
    result
}

/// Returns the networks of the node and, if available, of the cluster. A node outside a cluster
/// only has its own; over TCP, only cluster networks are available.
pub async fn all(
    client: &Client,
    what: &str,
    context: &mut Context<'_>,
) -> Result<Vec<v1::Network>> {
    let own = client.local_networks().list(v1::ListNetworksRequest::default()).await;
    let shared = retry!(client, networks.list(v1::ListNetworksRequest::default())).await;
    match (own, shared) {
        (Ok(own), Ok(shared)) => {
            Ok(own.into_inner().networks.into_iter().chain(shared.networks).collect())
        }
        (Ok(own), Err(status)) => {
            if !has_no_cluster(&status) {
                let error =
                    CliError::from(client.refused(&format!("{what}: cluster networks"), &status));
                CliError::report(&error, context.err);
            }
            Ok(own.into_inner().networks)
        }
        (Err(status), Ok(shared)) if is_forbidden(&status) => Ok(shared.networks),
        (Err(status), _) => Err(client.refused(what, &status).into()),
    }
}

async fn connect(client: &Client, args: &NetworkConnectArgs, context: &mut Context<'_>) -> Result {
    let endpoint = v1::EndpointSpec {
        network: args.network.clone(),
        aliases: args.aliases.clone(),
        addresses: args.ip.into_iter().chain(args.ip6).map(|ip| ip.to_string()).collect(),
        mac_address: args.mac_address.clone().unwrap_or_default(),
        links: args.link.clone(),
    };
    let request = v1::ConnectNetworkRequest {
        container: args.container.clone(),
        endpoint: Some(endpoint),
        request_id: request_id(),
    };
    let what = what("network connect", &args.network);
    let connected = call!(client, &what, local_networks.connect_container(request))?;
    let given = connected.network.map(|it| it.mac_address).filter(|it| !it.is_empty());
    if let (Some(asked), Some(given)) = (&args.mac_address, given)
        && !asked.replace('-', ":").eq_ignore_ascii_case(&given)
    {
        let given = weft_docker_types::text::escape::one_line(&given);
        // A closed standard error cannot be reported.
        let _ = writeln!(
            context.err,
            "warning: --mac-address is ignored: the network has assigned {given}"
        );
    }
    Ok(())
}

async fn disconnect(client: &Client, args: &NetworkDisconnectArgs) -> Result {
    let request = v1::DisconnectNetworkRequest {
        container: args.container.clone(),
        network: args.network.clone(),
        force: args.force,
        request_id: request_id(),
    };
    let what = what("network disconnect", &args.network);
    call!(client, &what, local_networks.disconnect_container(request))?;
    Ok(())
}

async fn rm(client: &Client, args: &NetworkRmArgs, context: &mut Context<'_>) -> Result {
    let mut failed = None;
    for name in &args.networks {
        match remove(client, name).await {
            Ok(()) => context.line(name)?,
            Err(status) if args.force && status.code() == Code::NotFound => {}
            Err(status) => {
                context.go_on(&mut failed, client.refused(&what("network rm", name), &status))
            }
        }
    }
    failed.map_or(Ok(()), Err)
}

async fn remove(client: &Client, name: &str) -> Result<(), Status> {
    let (scope, network) = find(client, name).await?;
    let request =
        v1::RemoveNetworkRequest { network: network.id, as_prune: false, request_id: request_id() };
    match scope {
        NetworkScope::Node => retry!(client, local_networks.remove(request)).await.map(drop),
        NetworkScope::Cluster => {
            let until = Instant::now() + STOP_WAIT;
            while Instant::now() < until && is_being_left(client, &request.network).await {
                tokio::time::sleep(STOP_POLL).await;
            }
            retry!(client, networks.remove(request)).await.map(drop)
        }
    }
}

/// Returns whether a network has tasks, and all of them are stopping.
async fn is_being_left(client: &Client, network: &str) -> bool {
    let mut tasks = client
        .tasks()
        .list(v1::ListTasksRequest::default())
        .await
        .map(|it| it.into_inner().tasks)
        .unwrap_or_default();
    tasks.retain(|it| it.attachments.iter().any(|it| it.network_id == network));
    !tasks.is_empty()
        && tasks.iter().all(|it| {
            matches!(it.desired_state(), v1::DesiredState::Shutdown | v1::DesiredState::Remove)
                && !it.node_down
        })
}

async fn prune(client: &Client, args: &NetworkPruneArgs, context: &mut Context<'_>) -> Result {
    let only = Matching::new(&args.only, context)?;
    if !args.force
        && !super::terminal::confirm(
            context,
            "WARNING! This will remove all custom networks not used by at least one container.",
        )?
    {
        return Ok(());
    }
    let removed = prune_all(client, "network prune", only.as_ref(), context).await?;
    print_removed("Deleted Networks:", &removed, context)
}

/// Removes unused networks on the node and in the cluster; returns their names.
pub async fn prune_all(
    client: &Client,
    what: &str,
    only: Option<&Matching>,
    context: &mut Context<'_>,
) -> Result<Vec<String>> {
    if let Some(only) = only {
        return only.networks(client).await.map_err(|status| client.refused(what, &status).into());
    }
    let request = v1::PruneNetworksRequest { request_id: request_id() };
    let own = retry!(client, local_networks.prune(request)).await;
    let mut removed = match own {
        Ok(own) => own.removed,
        Err(status) if is_forbidden(&status) => Vec::new(),
        Err(status) => return Err(client.refused(what, &status).into()),
    };
    let request = v1::PruneNetworksRequest { request_id: request_id() };
    let shared = retry!(client, networks.prune(request)).await;
    match shared {
        Ok(shared) => removed.extend(shared.removed),
        Err(status) if has_no_cluster(&status) => {}
        Err(status) => {
            let error =
                CliError::from(client.refused(&format!("{what}: cluster networks"), &status));
            CliError::report(&error, context.err);
        }
    }
    Ok(removed)
}

/// Returns the network names by ID, for display.
pub async fn names(client: &Client) -> HashMap<String, String> {
    let mut networks = Vec::new();
    for answer in [
        client.local_networks().list(v1::ListNetworksRequest::default()).await,
        client.networks().list(v1::ListNetworksRequest::default()).await,
    ] {
        networks.extend(answer.map(|answer| answer.into_inner().networks).unwrap_or_default());
    }
    networks
        .into_iter()
        .map(|network| (network.id, network.spec.unwrap_or_default().name))
        .collect()
}

pub(super) async fn network_value(
    client: &Client,
    name: &str,
    verbose: bool,
) -> Result<(v1::Network, Value), Status> {
    let (_, network) = find(client, name).await?;
    let value = docker::network::Network::new(&network, verbose).into();
    Ok((network, value))
}

/// Returns a network with its details.
async fn with_details(client: &Client, name: &str, verbose: bool) -> Result<(v1::Network, Value)> {
    network_value(client, name, verbose)
        .await
        .map_err(|status| client.refused(&what("network inspect", name), &status).into())
}
