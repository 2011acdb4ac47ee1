//! Service for the networks of this node.

use std::{collections::BTreeMap, sync::Arc};

use tonic::{Code, Request, Response, Status};
use weft_model::{Container, ContainerId, Named, NetworkId, State, id::SHORT, object::Wanted};
use weft_proto::{
    convert::{
        network::{local_spec_of, network as to_wire},
        run::{self, Names as _},
        status::{hinted, invalid, refused},
    },
    v1::{
        self, ConnectNetworkRequest, ConnectNetworkResponse, CreateNetworkRequest,
        CreateNetworkResponse, DisconnectNetworkRequest, DisconnectNetworkResponse,
        GetNetworkRequest, GetNetworkResponse, ListNetworksRequest, ListNetworksResponse,
        PruneNetworksRequest, PruneNetworksResponse, RemoveNetworkRequest, RemoveNetworkResponse,
        local_network_service_server::LocalNetworkService,
    },
};

use super::containers::run_detached;
use super::own::{self, Namer, Resolver, named};
use super::{Reply, RetryCache, Sources};
use crate::local::{CallError, LocalEngine, of_container};
use crate::{network::desired::AssignmentIndex, worker::Worker};

pub struct NetworkApi {
    sources: Sources,
    retries: RetryCache,
}

impl NetworkApi {
    pub fn new(worker: &Worker) -> Self {
        Self { sources: worker.into(), retries: RetryCache::default() }
    }
}

#[tonic::async_trait]
impl LocalNetworkService for NetworkApi {
    async fn create(&self, request: Request<CreateNetworkRequest>) -> Reply<CreateNetworkResponse> {
        let CreateNetworkRequest { spec, request_id } = request.into_inner();
        let spec = local_spec_of(&spec.unwrap_or_default()).map_err(|error| invalid(&error))?;
        let (local, request) = (self.sources.local()?, named(&request_id)?);
        let id = local.create_network(request, spec).await.map_err(own::status)?;
        let network = Some(shown(&local.state(), &id.to_string())?);
        Ok(Response::new(CreateNetworkResponse { network }))
    }

    async fn list(&self, _request: Request<ListNetworksRequest>) -> Reply<ListNetworksResponse> {
        let state = self.sources.local()?.state();
        let networks = state.networks().map(|network| to_wire(&state, network)).collect();
        let next_page_token = String::new();
        Ok(Response::new(ListNetworksResponse { networks, next_page_token }))
    }

    async fn get(&self, request: Request<GetNetworkRequest>) -> Reply<GetNetworkResponse> {
        let network = Some(shown(&self.sources.local()?.state(), &request.get_ref().network)?);
        Ok(Response::new(GetNetworkResponse { network }))
    }

    async fn remove(&self, request: Request<RemoveNetworkRequest>) -> Reply<RemoveNetworkResponse> {
        let RemoveNetworkRequest { network, request_id, as_prune: _ } = request.into_inner();
        let removed = self.sources.local()?.remove_network(named(&request_id)?, network).await;
        let network_id = removed.map_err(own::status)?;
        Ok(Response::new(RemoveNetworkResponse { network_id }))
    }

    async fn prune(&self, request: Request<PruneNetworksRequest>) -> Reply<PruneNetworksResponse> {
        let request = request.into_inner();
        let prune = async {
            let removed = self.sources.local()?.prune_networks().await.map_err(own::status)?;
            Ok(PruneNetworksResponse { removed })
        };
        self.retries.once(&request.request_id, &request, prune).await.map(Response::new)
    }

    async fn connect_container(
        &self,
        request: Request<ConnectNetworkRequest>,
    ) -> Reply<ConnectNetworkResponse> {
        let ConnectNetworkRequest { container, endpoint, request_id } = request.into_inner();
        let (local, request) = (Arc::clone(self.sources.local()?), named(&request_id)?);
        let id = local.find(&container).map_err(|error| refused(&error))?.id;
        let endpoint = endpoint.unwrap_or_default();
        let is_repeated = request.as_ref().is_some_and(|it| local.state().repeated(it).is_some());
        let replaced =
            if is_repeated { None } else { self.replaced(&local, id, &endpoint.network)? };
        let of = Arc::clone(&local);
        // Continues if the caller disconnects, so that no connection is left half done.
        let work = async move { connect(&of, request, id, endpoint, replaced).await };
        let network = run_detached(work).await?;
        let (_, assignments) = self.sources.assigned.borrow().clone();
        let (state, indexed) = (local.state(), AssignmentIndex::new(&assignments));
        let mut network = state.container(id).and_then(|container| {
            own::network(container, container.endpoint_on(network)?, &state, &indexed)
        });
        local.describe_plugins(network.as_mut_slice());
        Ok(Response::new(ConnectNetworkResponse { network }))
    }

    async fn disconnect_container(
        &self,
        request: Request<DisconnectNetworkRequest>,
    ) -> Reply<DisconnectNetworkResponse> {
        let DisconnectNetworkRequest { container, network, force: _, request_id } =
            request.into_inner();
        let (local, request) = (Arc::clone(self.sources.local()?), named(&request_id)?);
        let container = local.find(&container).map_err(|error| refused(&error))?;
        let network = self.network_of(&local, &container, &network)?;
        let work = async move { local.disconnect(request, container.id, network).await };
        run_detached(work).await?;
        Ok(Response::new(DisconnectNetworkResponse {}))
    }
}

/// Connects a container. The managers refuse a second attachment of one name, so `replaced` is
/// removed first, and restored after an error.
async fn connect(
    local: &LocalEngine,
    request: Option<Named>,
    id: ContainerId,
    endpoint: v1::EndpointSpec,
    replaced: Option<(NetworkId, v1::EndpointSpec)>,
) -> Result<NetworkId, CallError> {
    let read = |wire: &v1::EndpointSpec, state: &State| run::endpoint_of(wire, &Resolver(state));
    let Some((network, before)) = replaced else {
        return local.connect(request, id, endpoint, read).await;
    };
    local.disconnect(None, id, network).await?;
    let connected = local.connect(request, id, endpoint, read).await;
    if connected.is_err() {
        local.connect(None, id, before, read).await?;
    }
    connected
}

impl NetworkApi {
    /// Returns the endpoint that a container has on the network `word`. As in Docker, a new one
    /// replaces it unless the container runs.
    fn replaced(
        &self,
        local: &LocalEngine,
        id: ContainerId,
        word: &str,
    ) -> Result<Option<(NetworkId, v1::EndpointSpec)>, Status> {
        let (_, assignments) = self.sources.assigned.borrow().clone();
        let (state, indexed) = (local.state(), AssignmentIndex::new(&assignments));
        let Some(container) = state.container(id) else { return Ok(None) };
        let names = Namer { state: &state, indexed: &indexed };
        // A short prefix may be the name of a network that only the managers know.
        let is_meant = |network: NetworkId| {
            names.network(network).eq_ignore_ascii_case(word)
                || (word.len() >= SHORT && network.to_string().starts_with(word))
        };
        let mut specs = container.endpoints.iter().map(|endpoint| &endpoint.spec);
        let Some(spec) = specs.find(|spec| is_meant(spec.network)) else { return Ok(None) };
        if container.wanted == Wanted::Running {
            let (name, network) = (&container.spec.name, names.network(spec.network));
            let text = format!("container {name} is already attached to network {network}");
            let hint =
                format!("to change its settings, first: weft network disconnect {network} {name}");
            return Err(hinted(Code::FailedPrecondition, text, Some(&hint)));
        }
        Ok(Some((spec.network, run::endpoint(spec, &names))))
    }

    /// Finds a network for a container, on this node or in the cluster.
    fn network_of(
        &self,
        local: &LocalEngine,
        container: &Container,
        word: &str,
    ) -> Result<NetworkId, Status> {
        let (_, assignments) = self.sources.assigned.borrow().clone();
        let (state, indexed) = (local.state(), AssignmentIndex::new(&assignments));
        let mut all: BTreeMap<_, _> =
            container.endpoints.iter().map(|endpoint| (endpoint.spec.network, "")).collect();
        all.extend(indexed.networks.iter().map(|(id, network)| (*id, network.name.as_str())));
        all.extend(state.networks().map(|network| (network.id, network.spec.name.as_str())));
        let is_on = |id| container.endpoint_on(id).is_some();
        of_container(word, &all, is_on).map_err(|error| refused(&error))
    }
}

fn shown(state: &State, text: &str) -> Result<v1::Network, Status> {
    let network = state.network_named(text).map_err(|error| refused(&error))?;
    Ok(to_wire(state, network))
}
