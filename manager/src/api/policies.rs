//! The policy API.

use std::sync::Arc;

use tonic::{Request, Response, Status};
use weft_model::{
    Command, Network, Proposal, Service, State,
    spec::{Field, Invalid, Policy},
};
use weft_proto::{
    convert::{
        fault::port_of,
        status::{invalid, refused},
    },
    v1::{self, policy_service_server::PolicyService},
};

use super::{Answer, Api};
use crate::{resolve, shared::named};

#[tonic::async_trait]
impl PolicyService for Api {
    async fn create(
        &self,
        request: Request<v1::CreatePolicyRequest>,
    ) -> Answer<v1::CreatePolicyResponse> {
        let manager = self.manager()?;
        let request_name = named(request.get_ref())?;
        let v1::CreatePolicyRequest { policy, dry_run, .. } = request.into_inner();
        let wire = policy.unwrap_or_default();
        let (name, state) = if dry_run {
            let state = manager.current().await?;
            let commands = vec![creation(&state, &wire)?];
            let attempt = state.attempt(&Proposal { commands, ..Proposal::default() });
            let (next, applied) = attempt.map_err(|error| refused(&error))?;
            (applied.id, Arc::new(next))
        } else {
            manager.decide(request_name, |state, _| creation(state, &wire)).await?
        };
        let removed = || Status::not_found(format!("policy {name} has been removed"));
        let (network, policy) = state.policy(&name).ok_or_else(removed)?;
        Ok(Response::new(v1::CreatePolicyResponse {
            policy: Some(to_wire(network, policy)),
            denied_services: denied(&state, network, &policy.to),
        }))
    }

    async fn list(&self, _: Request<v1::ListPoliciesRequest>) -> Answer<v1::ListPoliciesResponse> {
        let state = self.manager()?.current().await?;
        let policies = state.policies().map(|(network, policy)| to_wire(network, policy)).collect();
        Ok(Response::new(v1::ListPoliciesResponse { policies }))
    }

    async fn enforcement(
        &self,
        request: Request<v1::EnforcementRequest>,
    ) -> Answer<v1::EnforcementResponse> {
        let manager = self.manager()?;
        let state = manager.current().await?;
        Ok(Response::new(super::guards::enforcement(&manager, &state, request.get_ref())))
    }

    async fn remove(
        &self,
        request: Request<v1::RemovePolicyRequest>,
    ) -> Answer<v1::RemovePolicyResponse> {
        let request = request.into_inner();
        let command = Command::RemovePolicy { name: request.name.clone() };
        let manager = self.manager()?.allowing([crate::admit::Permission::OpenAccess]);
        manager.decide(named(&request)?, |_, _| Ok(command.clone())).await?;
        Ok(Response::new(v1::RemovePolicyResponse {}))
    }
}

fn creation(state: &State, wire: &v1::Policy) -> Result<Command, Status> {
    let network = resolve::network(state, &wire.network)?;
    let from = member(state, &network, Field::PolicyFrom, &wire.from_service)?;
    let to = member(state, &network, Field::PolicyTo, &wire.to_service)?;
    let ports = wire.ports.iter().map(|text| port_of(Field::PolicyPort, text));
    let ports = ports.collect::<Result<_, _>>().map_err(|error| invalid(&error))?;
    let name = if wire.name.is_empty() { free_name(state, &from, &to) } else { wire.name.clone() };
    let policy = Arc::new(Policy { name, from, to, ports });
    Ok(Command::CreatePolicy { network: network.id, policy })
}

/// Returns the name of a service that must be on the network.
fn member(state: &State, network: &Network, field: Field, text: &str) -> Result<String, Status> {
    let service = resolve::service(state, text)?;
    let (name, on) = (&service.spec.name, &network.spec.name);
    if !is_on(&service, network) {
        let error = Invalid::new(field, name, format!("the service is not on network {on}"));
        return Err(invalid(&error.hint(format!("weft service update --network-add {on} {name}"))));
    }
    Ok(name.clone())
}

fn is_on(service: &Service, network: &Network) -> bool {
    service.spec.networks.iter().any(|usage| usage.network == network.id)
}

/// Returns `web-to-db`, or `web-to-db-2` if that is taken. Long names are cut to fit.
fn free_name(state: &State, from: &str, to: &str) -> String {
    let first = format!("{from:.26}-to-{to:.26}");
    let (mut name, mut number) = (first.clone(), 1);
    while state.policy(&name).is_some() {
        number += 1;
        name = format!("{first}-{number}");
    }
    name
}

/// Returns the services of a network that no policy allows to connect to `to`.
fn denied(state: &State, network: &Network, to: &str) -> Vec<String> {
    let policies = || network.policies.iter().filter(|policy| policy.to.eq_ignore_ascii_case(to));
    let members = state.services().filter(|service| is_on(service, network));
    let mut names: Vec<_> = members.map(|service| service.spec.name.clone()).collect();
    names.retain(|name| !policies().any(|policy| policy.from.eq_ignore_ascii_case(name)));
    names.sort();
    names
}

pub(super) fn to_wire(network: &Network, policy: &Policy) -> v1::Policy {
    v1::Policy {
        name: policy.name.clone(),
        network: network.spec.name.clone(),
        from_service: policy.from.clone(),
        to_service: policy.to.clone(),
        ports: policy.ports.iter().map(|(protocol, port)| format!("{port}/{protocol}")).collect(),
    }
}
