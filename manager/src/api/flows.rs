//! The flows of all nodes, compared with the rules of today.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use tonic::{Code, Request, Response};
use weft_model::{
    Node, State,
    spec::rules::{Destination, UsedPort},
    stack,
};
use weft_proto::{
    convert::{port::short_list, status::hinted, value::time},
    v1::{
        self, FlowKind, FlowVerdict, flow_service_server::FlowService,
        traffic_service_client::TrafficServiceClient,
    },
};

use super::{Answer, Api};

const PATIENCE: Duration = Duration::from_secs(5);
const ANSWER_MAX: usize = 16 << 20;

#[tonic::async_trait]
impl FlowService for Api {
    async fn list(&self, request: Request<v1::ListFlowsRequest>) -> Answer<v1::ListFlowsResponse> {
        let (manager, request) = (self.manager()?, request.into_inner());
        let call = |_: &Node, channel| {
            let request = request.clone();
            async {
                TrafficServiceClient::new(channel)
                    .max_decoding_message_size(ANSWER_MAX)
                    .flows(request)
                    .await
            }
        };
        let (answers, state) =
            (manager.core.ask_nodes(PATIENCE, |_| true, call).await, manager.view());
        let (mut flows, mut notices) = (Vec::new(), BTreeMap::new());
        let mut is_shortened = false;
        if !answers.missing.is_empty() {
            notices.insert("does not answer; its flows are missing".to_owned(), answers.missing);
        }
        for (node, answer) in answers.given {
            flows.extend(answer.flows);
            for notice in answer.notices {
                notices.entry(notice).or_default().insert(node.description.hostname.clone());
            }
        }
        if let Some(grant) = manager.grant() {
            let sees = |stack: &str| grant.allows(weft_model::team::Right::Read, Some(stack));
            flows.retain(|it| sees(&it.source_stack) || sees(&it.destination_stack));
            let own = flows.len();
            flows.retain(|it| {
                sees(&it.source_stack)
                    && (it.kind() != FlowKind::Member || sees(&it.destination_stack))
            });
            is_shortened = flows.len() < own;
        }
        let mut names = state
            .services()
            .flat_map(|it| stack::name(&it.spec.labels).into_iter().chain([&*it.spec.name]));
        if flows.is_empty()
            && !request.stack.is_empty()
            && !names.any(|it| it.eq_ignore_ascii_case(&request.stack))
        {
            return Err(hinted(Code::NotFound, "no such stack or service", Some("weft stack ls")));
        }
        flows.iter_mut().for_each(|flow| judge(&state, flow));
        let mut flows = merged(flows);
        flows.retain(|it| {
            it.last.as_ref().map(time) >= request.since.as_ref().map(time)
                && (!request.denied || it.verdict() >= FlowVerdict::WouldDeny)
        });
        let notices = notices
            .iter()
            .map(|(text, nodes)| format!("node {} {text}", short_list(nodes)))
            .chain(
                is_shortened
                    .then(|| "flows from or to other stacks are not shown to this user".to_owned()),
            )
            .collect();
        Ok(Response::new(v1::ListFlowsResponse { flows, notices }))
    }
}

/// Adds up the rows of the nodes, and leaves out the lookups that a connection explains.
fn merged(mut flows: Vec<v1::Flow>) -> Vec<v1::Flow> {
    flows.sort_by_key(|it| std::cmp::Reverse(it.last.as_ref().map(time)));
    let ends = |it: &v1::Flow| (it.source.clone(), it.destination.clone(), it.verdict);
    let connected =
        BTreeSet::from_iter(flows.iter().filter(|it| it.kind() != FlowKind::Lookup).map(ends));
    let mut all = BTreeMap::new();
    for flow in flows
        .into_iter()
        .filter(|it| it.kind() != FlowKind::Lookup || !connected.contains(&ends(it)))
    {
        let key = (
            flow.source.clone(),
            flow.kind,
            flow.destination.clone(),
            flow.port,
            flow.protocol.clone(),
            flow.verdict,
        );
        all.entry(key).and_modify(|it: &mut v1::Flow| it.attempts += flow.attempts).or_insert(flow);
    }
    all.into_values().collect()
}

fn judge(state: &State, flow: &mut v1::Flow) {
    let port = flow.protocol.parse().ok().zip(flow.port.try_into().ok());
    let rule = if flow.kind() == FlowKind::Member {
        accept_rule(state, flow, port)
    } else {
        egress_rule(state, flow, port)
    };
    let Some(rule) = rule else { return };
    if flow.verdict() != FlowVerdict::Denied {
        flow.set_verdict(if rule.is_some() {
            FlowVerdict::Allowed
        } else {
            FlowVerdict::WouldDeny
        });
    }
    flow.rule = rule.unwrap_or_default();
}

/// Returns `None` if the destination accepts everybody, and otherwise the rule for the flow, if any.
fn accept_rule(state: &State, flow: &v1::Flow, port: UsedPort) -> Option<Option<String>> {
    let (accept, address) = (
        &state.service_named(&flow.destination)?.spec.rules.accept,
        flow.address.parse::<std::net::IpAddr>().ok()?,
    );
    let policies = state.policies().filter(|(network, it)| {
        it.to.eq_ignore_ascii_case(&flow.destination)
            && network.subnets.iter().any(|it| it.cidr.contains(&address))
    });
    let policies = Vec::from_iter(policies.map(|(_, it)| it));
    if accept.is_none() && policies.is_empty() {
        return None;
    }
    let policy = policies.iter().find(|it| {
        it.from.eq_ignore_ascii_case(&flow.source)
            && (it.ports.is_empty() || port.is_some_and(|port| it.ports.contains(&port)))
    });
    let devices = state.device_rules(&flow.destination);
    let rule = accept.iter().flatten().chain(&devices).find(|it| it.accepts(&flow.source, port));
    Some(rule.map(ToString::to_string).or(policy.map(|it| it.name.clone())))
}

fn egress_rule(state: &State, flow: &v1::Flow, port: UsedPort) -> Option<Option<String>> {
    let mut rules = state.service_named(&flow.source)?.spec.rules.egress.as_ref()?.iter();
    let name = Some(&*flow.destination).filter(|it| *it != flow.address);
    let rule = match flow.address.parse() {
        Ok(address) => rules.find(|it| {
            it.opens(Destination { address, name, is_node: flow.kind() == FlowKind::Node }, port)
        }),
        Err(_) => rules.find(|it| it.resolves(&flow.destination)),
    };
    Some(rule.map(ToString::to_string))
}
