//! `weft node ...`

use std::{cell::RefCell, time::Duration};

use tokio::time::Instant;
use tonic::Status;
use weft_client::{Client, call, request_id};
use weft_docker_types::{
    filter::{Filters, lists},
    json::{self as docker, Trunc, task::Resolve},
    text::escape::{one_line, what},
};
use weft_proto::v1;

use super::{Context, availability, details, notices::print_notices, role, service, style};
use crate::{
    args::{
        ListArgs,
        node::{NodeCommand, NodeInspectArgs, NodeLinksArgs, NodePsArgs, NodeUpdateArgs},
    },
    error::{CliError, Result},
    output::list,
};

/// Timeout for a promoted node to become a voter.
const VOTE_WAIT: Duration = Duration::from_secs(20);
/// Time for a node that is down to connect; a rejected manager does so right after its demotion.
const RETURN_WAIT: Duration = Duration::from_secs(3);
const VOTE_POLL: Duration = Duration::from_millis(100);

/// Runs a node command.
pub async fn run(client: &Client, command: NodeCommand, context: &mut Context<'_>) -> Result {
    match command {
        NodeCommand::Ls(args) => ls(client, &args, context).await,
        NodeCommand::Inspect(args) => inspect_nodes(client, &args, context).await,
        NodeCommand::Ps(args) => ps(client, &args, context).await,
        NodeCommand::Links(args) => list_links(client, &args, context).await,
        NodeCommand::Update(args) => {
            let (name, rotate) = (args.node.clone(), args.rotate_key);
            if args.availability.map(availability) == Some(v1::Availability::Drain) {
                super::unnamed_volumes::of_node(client, &name, context).await?;
            }
            if has_spec_changes(&args) {
                let notices = update(client, "node update", request(args)).await?;
                print_notices(&notices, context)?;
            }
            if rotate {
                rotate_key(client, &name).await?;
            }
            context.line(&name)
        }
        NodeCommand::Drain(args) => {
            let node = get_node(client, &args.node).await?;
            super::unnamed_volumes::of_node(client, &node.id, context).await?;
            super::volume_move::drain(client, node, &args, context).await
        }
        NodeCommand::Promote(args) => {
            let change = (v1::Role::Manager, "promoted to a manager in the cluster");
            change_role(client, "node promote", &args.nodes, change, context).await?;
            if let Some(note) = note_on_even_managers(&list(client).await?) {
                writeln!(context.err, "{note}")?;
            }
            Ok(())
        }
        NodeCommand::Demote(args) => {
            let change = (v1::Role::Worker, "demoted in the cluster");
            change_role(client, "node demote", &args.nodes, change, context).await
        }
        NodeCommand::Rm(args) => {
            let (force, warnings) = (args.force, &RefCell::<Vec<String>>::default());
            let removed = context.each(&args.nodes, |name| async move {
                let warning = remove(client, name, force).await?;
                warnings.borrow_mut().extend(warning);
                Ok(name.to_owned())
            });
            let removed = removed.await;
            for warning in warnings.take() {
                writeln!(context.err, "{warning}")?;
            }
            removed
        }
    }
}

/// Returns all nodes.
pub async fn list(client: &Client) -> Result<Vec<v1::Node>> {
    Ok(call!(client, "node ls", nodes.list(v1::ListNodesRequest::default()))?.nodes)
}

async fn ls(client: &Client, args: &ListArgs, context: &mut Context<'_>) -> Result {
    let matches = lists::nodes(&args.filters)?;
    let mut nodes = list(client).await?;
    nodes.retain(matches);
    nodes.sort_by(|a, b| (&a.hostname, a.number).cmp(&(&b.hostname, b.number)));
    let own = client.cluster().info(v1::InfoRequest {}).await;
    let own = own.map(|answer| answer.into_inner().node_id).unwrap_or_default();
    let trunc = Trunc::unless(args.no_trunc);
    let rows: Vec<_> = nodes.iter().map(|node| docker::node::row(node, &own, trunc)).collect();
    list::print(docker::node::COLUMNS, &rows, style(args), context.out)?;
    let full =
        nodes.iter().filter(|_| !args.quiet).filter_map(weft_operations::overview::full_disk);
    print_notices(&Vec::from_iter(full.map(|it| format!("{}; see: {}", it.text, it.hint))), context)
}

async fn inspect_nodes(
    client: &Client,
    args: &NodeInspectArgs,
    context: &mut Context<'_>,
) -> Result {
    if args.pretty {
        return pretty(client, &args.nodes, context).await;
    }
    let notes = RefCell::default();
    let result = details::print(&args.nodes, args.format.as_deref(), context, async |name| {
        let (node, links) = with_links(client, name, &notes).await?;
        Ok(docker::node::Node::new(&node, links.as_ref()))
    })
    .await;
    print_notes(notes, context)?;
    result
}

async fn pretty(client: &Client, nodes: &[String], context: &mut Context<'_>) -> Result {
    for name in nodes {
        let notes = RefCell::default();
        let (node, links) = with_links(client, name, &notes).await?;
        let text = docker::pretty::node(&node, links.as_ref(), (context.now)());
        context.out.write_all(text.as_bytes())?;
        print_notes(notes, context)?;
    }
    Ok(())
}

/// Returns a node with its links, or adds a note why they are missing.
async fn with_links(
    client: &Client,
    name: &str,
    notes: &RefCell<Vec<String>>,
) -> Result<(v1::Node, Option<v1::NodeLinksResponse>)> {
    let node = get_node(client, name).await?;
    match links(client, &node).await {
        Ok(links) => Ok((node, links)),
        Err(status) => {
            let why = status.message();
            notes.borrow_mut().push(format!("cannot show the links of {}: {why}", node.hostname));
            Ok((node, None))
        }
    }
}

fn print_notes(notes: RefCell<Vec<String>>, context: &mut Context<'_>) -> Result {
    for note in notes.into_inner() {
        writeln!(context.err, "note: {}", one_line(&note))?;
    }
    Ok(())
}

/// Returns the encrypted links of a node, or `None` if it has no key yet. Only the node itself
/// knows them. Not retried, to avoid waiting for unreachable nodes.
pub async fn links(
    client: &Client,
    node: &v1::Node,
) -> Result<Option<v1::NodeLinksResponse>, Status> {
    if node.tunnel.is_none() {
        return Ok(None);
    }
    let request = v1::NodeLinksRequest { node: node.id.clone(), measure: false };
    client.nodes().links(request).await.map(|answer| Some(answer.into_inner()))
}

async fn list_links(client: &Client, args: &NodeLinksArgs, context: &mut Context<'_>) -> Result {
    let filters = Filters::new(&args.list.filters, &["name", "path"])?;
    // A node answers for itself without a manager, but only on its socket.
    let own = match args.node.as_str() {
        "self" => client.agent().links(v1::AgentLinksRequest { measure: true }).await.ok(),
        _ => None,
    };
    let own =
        own.map(tonic::Response::into_inner).filter(|it| it.peers.len() + it.plain_peers.len() > 0);
    let request = v1::NodeLinksRequest { node: args.node.clone(), measure: true };
    let is_shown = |plain: &v1::TunnelPeer| {
        args.all || plain.path() == v1::LinkPath::None || !plain.why.is_empty()
    };
    let v1::NodeLinksResponse { mut peers, plain_peers, .. } = match own {
        // Only a manager knows the names of these peers.
        Some(own) if own.plain_peers.iter().any(is_shown) => {
            client.nodes().links(request).await.map_or(own, tonic::Response::into_inner)
        }
        Some(own) => own,
        None => call!(client, &what("node links", &args.node), nodes.links(request))?,
    };
    peers.extend(plain_peers.into_iter().filter(is_shown));
    peers.retain(|peer| {
        filters.part_of("name", &peer.hostname)
            && filters.part_of("path", &docker::links::path(peer).unwrap_or_default())
    });
    peers.sort_by(|a, b| a.hostname.cmp(&b.hostname));
    for peer in &mut peers {
        peer.node_id = Trunc::unless(args.list.no_trunc).id(&peer.node_id);
    }
    let rows = Vec::from_iter(peers.iter().map(docker::links::row));
    let columns = if args.all { docker::links::ALL_COLUMNS } else { docker::links::COLUMNS };
    list::print(columns, &rows, style(&args.list), context.out)
}

async fn ps(client: &Client, args: &NodePsArgs, context: &mut Context<'_>) -> Result {
    let mut tasks = Vec::new();
    for name in &args.nodes {
        let node = get_node(client, name).await?;
        let request = v1::ListTasksRequest { node: node.id, ..Default::default() };
        tasks.extend(service::tasks(client, &what("node ps", name), request).await?);
    }
    let resolve = Resolve::unless(args.no_resolve);
    service::print_tasks(client, tasks, &args.list, resolve, context).await
}

/// Returns whether the flags change the node's spec.
fn has_spec_changes(args: &NodeUpdateArgs) -> bool {
    let labels = args.label_add.len() + args.label_rm.len();
    let settings = args.down_after.is_some() || args.relay.is_some();
    args.availability.is_some() || args.role.is_some() || settings || labels > 0
}

async fn rotate_key(client: &Client, name: &str) -> Result {
    let request = v1::RotateKeyRequest { node: name.to_owned(), request_id: request_id() };
    call!(client, &what("node update", name), nodes.rotate_key(request))?;
    Ok(())
}

fn request(args: NodeUpdateArgs) -> v1::UpdateNodeRequest {
    let mut request = v1::UpdateNodeRequest {
        node: args.node,
        version: 0,
        availability: args.availability.map(|value| availability(value).into()),
        role: args.role.map(|value| role(value).into()),
        label_add: args.label_add.into_iter().collect(),
        label_rm: args.label_rm,
        request_id: request_id(),
        ..Default::default()
    };
    if args.down_after.is_some() || args.relay.is_some() {
        request.spec = Some(v1::NodeSpec {
            role: request.role.unwrap_or_default(),
            availability: request.availability.unwrap_or_default(),
            down_after: args.down_after.map(weft_docker_types::protobuf::duration),
            relay: args.relay,
            ..Default::default()
        });
        let given = [args.down_after.map(|_| "down_after"), args.relay.map(|_| "relay")];
        let paths = ["role", "availability"].into_iter().chain(given.into_iter().flatten());
        let paths = paths.map(String::from).collect();
        request.update_mask = Some(weft_proto::well_known::FieldMask { paths });
    }
    request
}

async fn update(
    client: &Client,
    command: &str,
    request: v1::UpdateNodeRequest,
) -> Result<Vec<String>> {
    Ok(call!(client, &what(command, &request.node), nodes.update(request))?.notices)
}

async fn change_role(
    client: &Client,
    command: &str,
    nodes: &[String],
    (role, done): (v1::Role, &str),
    context: &mut Context<'_>,
) -> Result {
    context
        .each(nodes, |name| async move {
            let node = get_node(client, name).await?;
            let already = node.spec.as_ref().is_some_and(|spec| spec.role() == role);
            if !already {
                let request = v1::UpdateNodeRequest {
                    node: name.to_owned(),
                    role: Some(role.into()),
                    request_id: request_id(),
                    ..Default::default()
                };
                update(client, command, request).await?;
            }
            let promoted = role == v1::Role::Manager;
            let said = match (already, promoted) {
                (true, _) => format!("Node {name} is already a {}", docker::node::role(role)),
                (false, true) => format!("Node {name} {done}"),
                (false, false) => format!("Manager {name} {done}"),
            };
            if !promoted {
                wait_for_removal(client, &what(command, name), &node.id).await?;
            }
            if promoted && !wait_for_vote(client, command, name).await? {
                return Ok(format!("{said}; it will become a voter once it connects."));
            }
            Ok(format!("{said}."))
        })
        .await
}

/// Waits until a demoted manager has lost its vote, so that its host may be switched off.
async fn wait_for_removal(client: &Client, what: &str, id: &str) -> Result {
    let removed = async {
        loop {
            match client.nodes().get(v1::GetNodeRequest { node: id.to_owned() }).await {
                Ok(answer) if !answer.get_ref().in_raft() => return,
                // The node was removed, or the client has called the node itself, now a worker.
                Err(status)
                    if matches!(
                        status.code(),
                        tonic::Code::NotFound | tonic::Code::FailedPrecondition
                    ) =>
                {
                    return;
                }
                Ok(_) | Err(_) => tokio::time::sleep(VOTE_POLL).await,
            }
        }
    };
    tokio::time::timeout(VOTE_WAIT, removed).await.map_err(|_| {
        let why = format!("the node is demoted, but may still have its vote after {VOTE_WAIT:?}");
        CliError::refused(what, why)
            .or_hint("keep its daemon running, and start the managers that weft doctor names")
    })
}

/// Waits until a manager is a voter. Returns false if it is not connected, and fails if it is
/// connected and gets no vote.
async fn wait_for_vote(client: &Client, command: &str, name: &str) -> Result<bool> {
    let began = Instant::now();
    loop {
        let node = get_node(client, name).await?;
        let (state, waited) = (node.state(), began.elapsed());
        if node.manager.is_some_and(|manager| manager.voter) {
            return Ok(true);
        }
        if state == v1::NodeState::Ready && waited > VOTE_WAIT {
            let why = format!("the node is a manager, but has no vote after {VOTE_WAIT:?}");
            let hint = format!("run weft doctor here and on {name}");
            return Err(CliError::refused(what(command, name), why).or_hint(hint));
        }
        if waited > if state == v1::NodeState::Down { RETURN_WAIT } else { VOTE_WAIT } {
            return Ok(false);
        }
        tokio::time::sleep(VOTE_POLL).await;
    }
}

/// Returns a note if the number of managers is even, which does not improve fault tolerance.
fn note_on_even_managers(nodes: &[v1::Node]) -> Option<String> {
    let managers = nodes.iter().filter(|node| node.manager.is_some()).count();
    (managers > 0 && managers.is_multiple_of(2)).then(|| {
        format!(
            "note: with {managers} managers the cluster tolerates the failure of {}; with {} it tolerates {}",
            managers / 2 - 1,
            managers + 1,
            managers / 2
        )
    })
}

/// Removes a node; returns a warning if addresses stay reserved.
async fn remove(client: &Client, name: &str, force: bool) -> Result<Vec<String>> {
    let request = v1::RemoveNodeRequest { node: name.to_owned(), force, request_id: request_id() };
    let answer = call!(client, &what("node rm", name), nodes.remove(request))?;
    let warning = format!(
        "warning: {} addresses stay reserved until node {name} confirms its removal\n\
         hint: if the node is gone for good: weft node rm --force {}",
        answer.held, answer.node_id
    );
    let notices = answer.notices.iter().map(|notice| format!("warning: {}", one_line(notice)));
    Ok(notices.chain((answer.held > 0).then_some(warning)).collect())
}

/// Returns a node by name.
pub async fn get_node(client: &Client, name: &str) -> Result<v1::Node> {
    let request = v1::GetNodeRequest { node: name.to_owned() };
    Ok(call!(client, &what("node inspect", name), nodes.get(request))?.node.unwrap_or_default())
}
