//! The part of `weft volume` that asks the managers: volumes that are bound to nodes.

use std::time::Duration;

use tonic::{Code, Status};
use weft_client::{Client, call, request_id};
use weft_docker_types::text::escape::{one_line, what};
use weft_operations::volumes;
use weft_proto::{convert::status::hinted, v1};

use super::{
    Context,
    notices::{each_with_notices, print_notices},
};
use crate::{
    args::volume::{VolumeBindArgs, VolumeForgetArgs},
    error::{CliError, Result},
};

/// Timeout for an answer that only adds to a command that needs no manager.
const EXTRA_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) async fn bind(
    client: &Client,
    args: &VolumeBindArgs,
    context: &mut Context<'_>,
) -> Result {
    let (name, node, force) = (args.volume.clone(), args.target.clone(), args.force);
    let what = what("volume bind", &name);
    let found = super::node::get_node(client, &node).await?;
    // A node that is away checks it when the task starts.
    if !name.starts_with('/')
        && let Ok(Err(status)) =
            tokio::time::timeout(EXTRA_TIMEOUT, volumes::get(&client.on_node(&found.id), &name))
                .await
        && status.code() == Code::NotFound
    {
        let hint = format!("create it, and copy the data: weft --node {node} volume create {name}");
        return Err(
            CliError::refused(what, format!("node {node} has no such volume")).or_hint(hint)
        );
    }
    let request = v1::BindVolumeRequest {
        name,
        service: args.claim.service.clone().unwrap_or_default(),
        node: found.id,
        force,
        check_only: false,
        request_id: request_id(),
    };
    let answer = call!(client, &what, bindings.bind(request));
    let notices = answer?.notices;
    context.line(&one_line(&args.volume))?;
    print_notices(&notices, context)
}

pub(super) async fn forget(
    client: &Client,
    args: &VolumeForgetArgs,
    context: &mut Context<'_>,
) -> Result {
    let forget = async |name: &str| {
        let (what, name) = (what("volume forget", name), name.to_owned());
        let service = args.claim.service.clone().unwrap_or_default();
        let request =
            v1::ForgetVolumeRequest { name, service, force: args.force, request_id: request_id() };
        let answer = call!(client, &what, bindings.forget(request));
        Ok(answer?.notices)
    };
    each_with_notices(&args.volumes, forget, context).await
}

pub(super) async fn list(client: &Client) -> Result<Vec<v1::VolumeBinding>> {
    let answer = call!(client, "volume ls", bindings.list(v1::ListBindingsRequest {}));
    Ok(answer?.bindings)
}

/// Returns all bindings if the daemon is a manager, and says so if it gets no answer from the leader.
pub(super) async fn list_if_known(
    client: &Client,
    context: &mut Context<'_>,
) -> Result<Option<Vec<v1::VolumeBinding>>> {
    let mut stub = client.bindings();
    match tokio::time::timeout(EXTRA_TIMEOUT, stub.list(v1::ListBindingsRequest {})).await {
        Ok(Ok(answer)) => {
            let v1::ListBindingsResponse { bindings, forks, .. } = answer.into_inner();
            let forks = forks.iter().map(|it| format!("{}; {}", it.message, it.hint));
            return print_notices(&Vec::from_iter(forks), context).map(|()| Some(bindings));
        }
        Ok(Err(status)) if status.code() != Code::Unavailable => return Ok(None),
        Ok(Err(_)) | Err(_) => {}
    }
    let notice = "the managers do not answer; volumes on other nodes are not shown".to_owned();
    print_notices(&[notice], context).map(|()| None)
}

/// Returns where the managers know a volume to be; nowhere if they cannot be asked.
pub(super) async fn locate(client: &Client, name: &str) -> v1::LocateVolumeResponse {
    let (mut stub, request) =
        (client.bindings(), v1::LocateVolumeRequest { name: name.to_owned() });
    let answer = tokio::time::timeout(EXTRA_TIMEOUT, async {
        match stub.locate(request.clone()).await {
            // The daemon is not a manager.
            Err(status) if status.code() == Code::FailedPrecondition => stub.get(request).await,
            answer => answer,
        }
    });
    answer.await.ok().and_then(Result::ok).map(tonic::Response::into_inner).unwrap_or_default()
}

/// Adds the nodes that have a volume to the error of a node that lacks it.
pub(super) async fn explain(client: &Client, verb: &str, name: &str, own: Status) -> Status {
    if own.code() != Code::NotFound {
        return own;
    }
    let (nodes, hint) = match locate(client, name).await {
        v1::LocateVolumeResponse { binding: Some(it), .. } if it.node_state == "removed" => (
            format!("{}, which was removed", it.node_hostname),
            format!("weft volume forget {name}"),
        ),
        v1::LocateVolumeResponse { binding, nodes, .. } => {
            let nodes = binding.map_or(nodes, |binding| vec![binding.node_hostname]);
            let Some(first) = nodes.first() else { return own };
            (nodes.join(", "), format!("weft --node {first} volume {verb} {name}"))
        }
    };
    hinted(Code::NotFound, format!("{} on this node; it is on {nodes}", own.message()), Some(&hint))
}
