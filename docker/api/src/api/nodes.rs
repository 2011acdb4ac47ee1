//! `/nodes`

use weft_client::request_id;
use weft_docker_types::json as docker;
use weft_proto::{
    v1::{self, Availability, Role},
    well_known::FieldMask,
};

use crate::{
    call::Call,
    error::Error,
    fields::Fields,
    filter::{self, Rule},
    reply::{self, Reply},
};

const RULES: [(&str, Rule); 6] = [
    ("id", Rule::Prefix("/ID")),
    ("label", Rule::Labels("/Description/Engine/Labels")),
    ("membership", Rule::Test(|_, membership| membership == "accepted")),
    ("name", Rule::Prefix("/Description/Hostname")),
    ("node.label", Rule::Labels("/Spec/Labels")),
    ("role", Rule::Word("/Spec/Role")),
];

fn format(node: &v1::Node, answer: &v1::InspectClusterResponse) -> serde_json::Value {
    let mut value = docker::node::inspect(node, None);
    // `docker swarm ca --rotate` waits until all nodes show the root of the cluster.
    if let (Some(cluster), None) = (&answer.cluster, &answer.root_rotation) {
        value["Description"]["TLSInfo"]["TrustRoot"] = cluster.root_certificate.clone().into();
    }
    value
}

pub async fn list(call: &Call) -> Reply {
    let nodes = rpc!(call, nodes.list(ListNodesRequest {})).await?.nodes;
    let cluster = rpc!(call, cluster.inspect(InspectClusterRequest {})).await?;
    let nodes = nodes.iter().map(|node| format(node, &cluster)).collect();
    reply::json(filter::select(call, &RULES, nodes)?)
}

pub async fn inspect(call: &Call, name: &str) -> Reply {
    let node = rpc!(call, nodes.get(GetNodeRequest { node: name.into() })).await?.node;
    let cluster = rpc!(call, cluster.inspect(InspectClusterRequest {})).await?;
    reply::json(format(&node.unwrap_or_default(), &cluster))
}

pub fn availability(body: &mut Fields<'_>) -> i32 {
    let all = [Availability::Active, Availability::Pause, Availability::Drain];
    body.choice("Availability", &all.map(|value| (docker::node::availability(value), value)))
}

pub fn spec(body: &mut Fields<'_>) -> v1::NodeSpec {
    // In Swarm it is only a note: nodes are known by their host names.
    body.skip(&["Name"]);
    let role = body.choice("Role", &[("worker", Role::Worker), ("manager", Role::Manager)]);
    let availability = availability(body);
    // A default could demote a manager, or bring tasks back to a drained node.
    for (key, value) in [("Role", role), ("Availability", availability)] {
        if value == 0 {
            body.refuse(key, "a valid value is required");
        }
    }
    v1::NodeSpec { role, availability, labels: body.get("Labels") }
}

pub async fn update(call: &Call, name: &str) -> Reply {
    let spec = call.read(spec).await?;
    let demotes = spec.role() == Role::Worker;
    let paths = ["role", "availability", "labels"].map(String::from).into();
    rpc!(
        call,
        nodes.update(UpdateNodeRequest {
            node: name.into(),
            version: call.query.object_version()?,
            spec: Some(spec),
            update_mask: Some(FieldMask { paths }),
            request_id: request_id(),
        })
    )
    .await
    .map_err(|status| match Error::from(status) {
        error if demotes && error.is_precondition() => {
            error.begin_with("this would result in a loss of quorum")
        }
        error => error,
    })?;
    reply::ok()
}

pub async fn remove(call: &Call, name: &str) -> Reply {
    let (force, request_id) = (call.query.flag("force"), request_id());
    rpc!(call, nodes.remove(RemoveNodeRequest { node: name.into(), force, request_id })).await?;
    reply::ok()
}
