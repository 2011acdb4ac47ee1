//! The network service.

mod allocated;
mod local_names;

use std::sync::Arc;

use tonic::{Request, Response, Status};
use weft_manager_controller::{choose, ids::IdSource};
use weft_model::{Command, NetworkId, Rejected, State, spec::Driver};
use weft_proto::{
    convert::{
        network::{network as to_wire, spec_of},
        status::{invalid, refused},
    },
    v1::{
        CreateNetworkRequest, CreateNetworkResponse, GetNetworkRequest, GetNetworkResponse,
        ListNetworksRequest, ListNetworksResponse, PruneNetworksRequest, PruneNetworksResponse,
        RemoveNetworkRequest, RemoveNetworkResponse, network_service_server::NetworkService,
    },
};

pub(super) use self::{
    allocated::{Allocated, with_allocations},
    local_names::refuse_local_names,
};
use super::{Answer, Api, pages};
use crate::{resolve, shared::named};

#[tonic::async_trait]
impl NetworkService for Api {
    async fn create(
        &self,
        request: Request<CreateNetworkRequest>,
    ) -> Answer<CreateNetworkResponse> {
        let manager = self.manager()?;
        let name = named(request.get_ref())?;
        let CreateNetworkRequest { spec, .. } = request.into_inner();
        let spec = spec_of(&spec.unwrap_or_default()).map_err(|error| invalid(&error))?;
        spec.check().map_err(|error| invalid(&error))?;
        refuse_local_names(&manager, &[&spec.name]).await?;
        let (own, specs) = (manager.clone(), vec![spec.clone()]);
        let decide = move |allocated: Arc<Allocated>| {
            let (manager, name, spec) = (own.clone(), name.clone(), spec.clone());
            async move {
                if !spec.ingress {
                    return manager
                        .decide(name, |state, ids| create(state, &spec, ids, &allocated))
                        .await;
                }
                let choice = |state: &State, ids: &mut dyn IdSource| {
                    Ok((create_ingress(state, &spec, ids, &allocated)?, ()))
                };
                manager.decide_all(name, choice).await?;
                Ok((spec.name, manager.view()))
            }
        };
        let (id, state) = with_allocations(&manager, specs, decide).await?;
        let network = resolve::network(&state, &id)?;
        Ok(Response::new(CreateNetworkResponse { network: Some(to_wire(&state, &network)) }))
    }

    async fn list(&self, request: Request<ListNetworksRequest>) -> Answer<ListNetworksResponse> {
        let state = self.manager()?.current().await?;
        let ListNetworksRequest { page_size, page_token, labels } = request.get_ref();
        let wanted = state.networks().filter(|network| {
            !network.spec.is_default() && pages::has_labels(&network.spec.labels, labels)
        });
        let (networks, next_page_token) = pages::page(
            wanted,
            |network| network.id.to_string(),
            (*page_size, page_token),
            |network| to_wire(&state, network),
        )?;
        Ok(Response::new(ListNetworksResponse { networks, next_page_token }))
    }

    async fn get(&self, request: Request<GetNetworkRequest>) -> Answer<GetNetworkResponse> {
        let state = self.manager()?.current().await?;
        let network = resolve::network(&state, &request.get_ref().network)?;
        Ok(Response::new(GetNetworkResponse { network: Some(to_wire(&state, &network)) }))
    }

    async fn remove(
        &self,
        request: Request<RemoveNetworkRequest>,
    ) -> Answer<RemoveNetworkResponse> {
        let manager = self.manager()?;
        let name = named(request.get_ref())?;
        let RemoveNetworkRequest { network, as_prune, .. } = request.into_inner();
        let choice = |state: &State, _: &mut dyn IdSource| {
            let id = resolve::network(state, &network)?.id;
            if as_prune && is_way_back(state, id) {
                let message = format!("network {network} is in use by an unfinished update");
                return Err(Status::failed_precondition(message));
            }
            Ok(Command::RemoveNetwork { id })
        };
        let (network_id, _) = manager.decide(name, choice).await?;
        let removed = network_id.parse::<NetworkId>().ok();
        allocated::wait_released(&manager, |_, id| Some(id) == removed).await;
        Ok(Response::new(RemoveNetworkResponse { network_id }))
    }

    /// Removes all unused networks in one write; those that came into use meanwhile stay. A retry
    /// returns the same networks by ID, because their names are gone.
    async fn prune(&self, request: Request<PruneNetworksRequest>) -> Answer<PruneNetworksResponse> {
        let manager = self.manager()?;
        let unused = |state: &State| {
            let unused = state.networks().filter(|network| {
                !network.spec.is_default()
                    && network.policies.is_empty()
                    && state.network_users(network.id).is_empty()
                    && !is_way_back(state, network.id)
            });
            unused.map(|network| Command::RemoveNetwork { id: network.id }).collect()
        };
        let name = named(request.get_ref())?;
        let (outcome, before) = manager.decide_each(name, unused).await?;
        let removed = pruned(outcome)?.into_iter().map(|id| name_of(&before, id)).collect();
        Ok(Response::new(PruneNetworksResponse { removed }))
    }
}

/// Returns whether an update that is under way or paused needs a network for its rollback.
fn is_way_back(state: &State, network: NetworkId) -> bool {
    let specs = state.services().flat_map(|service| service.specs_in_use());
    specs.flat_map(|spec| &spec.networks).any(|usage| usage.network == network)
}

pub(super) fn create(
    state: &State,
    spec: &weft_model::spec::NetworkSpec,
    ids: &mut dyn IdSource,
    allocated: &Allocated,
) -> Result<Command, Status> {
    spec.check().map_err(|error| invalid(&error))?;
    let id = NetworkId::from_bytes(ids.bytes());
    // Report a name that is taken before a subnet that overlaps.
    state.refuse_taken(id, spec).map_err(|error| refused(&error))?;
    let cluster = cluster(state)?;
    let vni = (spec.driver == Driver::Overlay).then(|| choose::vni(state, &cluster)).transpose();
    let vni = vni.map_err(|error| refused(&error))?;
    let subnets = || choose::subnets(state, &cluster, spec).map_err(|error| refused(&error));
    if spec.needs_allocation() {
        return allocated.command(spec, vni, || Ok((id, subnets()?)));
    }
    Ok(Command::CreateNetwork { id, spec: spec.clone(), vni, subnets: subnets()? })
}

/// A new ingress network replaces the default one while nothing uses that.
fn create_ingress(
    state: &State,
    spec: &weft_model::spec::NetworkSpec,
    ids: &mut dyn IdSource,
    allocated: &Allocated,
) -> Result<Vec<Command>, Status> {
    let Some(id) = weft_manager_controller::ingress::replaced_by(state, spec) else {
        return Ok(vec![create(state, spec, ids, allocated)?]);
    };
    let commands = vec![Command::RemoveNetwork { id }];
    let mut proposal =
        weft_model::Proposal { request: None, now: state.now(), commands, note: None };
    let (without, _) = state.attempt(&proposal).map_err(|error| refused(&error))?;
    proposal.commands.push(create(&without, spec, ids, allocated)?);
    Ok(proposal.commands)
}

/// Returns the name of a network in this state, or its ID if it is not there.
fn name_of(state: &State, id: String) -> String {
    let found = id.parse().ok().and_then(|id| state.network(id));
    found.map_or(id, |network| network.spec.name.clone())
}

/// Returns the IDs of the objects that a prune has removed.
pub(super) fn pruned(outcome: weft_model::Outcome) -> Result<Vec<String>, Status> {
    let mut removed = Vec::new();
    for result in outcome.results {
        match result {
            Ok(applied) => removed.push(applied.id),
            // The object came into use or was removed meanwhile.
            Err(Rejected::InUse { .. } | Rejected::NotFound { .. }) => {}
            Err(error) => return Err(refused(&error)),
        }
    }
    Ok(removed)
}

/// Returns the cluster, which exists in every state but the first.
pub(super) fn cluster(state: &State) -> Result<Arc<weft_model::Cluster>, Status> {
    let missing = || Status::unavailable("the cluster is still being created");
    state.cluster().cloned().ok_or_else(missing)
}
