//! The gRPC services. Each call is converted, validated, decided on the current state and written;
//! the result is converted back.
//!
//! The handlers do not know about roles, certificates or forwarding: the authorization layer has
//! handled them and has put the caller in the request's extensions.

mod alerts;
pub mod audit;
mod autolock;
mod bindings;
mod by_hand;
pub mod callbacks;
mod changes;
pub mod cluster;
mod complete;
mod devices;
mod external;
mod faults;
mod flows;
mod guards;
mod image_directory;
pub mod join;
mod logs;
mod moves;
mod networks;
mod nodes;
mod on_node;
mod one_off;
mod owner;
mod pages;
mod plan;
mod policies;
pub mod probe;
pub mod problems;
mod raft;
pub mod root;
mod route_certificates;
mod route_traffic;
pub mod routes;
mod secret_containers;
mod secrets;
mod service_actions;
mod service_images;
mod service_rollback;
mod service_spec;
mod services;
mod sessions;
mod stacks;
mod stopped;
mod task_containers;
mod tasks;
mod unproved;
mod users;
pub mod votes;
mod watch;
mod worker_view;

use tonic::{Request, Status, service::Routes};
use weft_model::NodeId;
use weft_proto::v1::binding_service_server::BindingServiceServer;
use weft_proto::v1::callback_service_server::CallbackServiceServer;
use weft_proto::v1::device_service_server::DeviceServiceServer;
use weft_proto::v1::fault_service_server::FaultServiceServer;
use weft_proto::v1::fault_sync_service_server::FaultSyncServiceServer;
use weft_proto::v1::image_directory_service_server::ImageDirectoryServiceServer;
use weft_proto::v1::route_service_server::RouteServiceServer;
use weft_proto::v1::service_image_service_server::ServiceImageServiceServer;
use weft_proto::v1::volume_move_service_server::VolumeMoveServiceServer;
use weft_proto::v1::{
    alert_service_server::AlertServiceServer, dispatcher_service_server::DispatcherServiceServer,
    flow_service_server::FlowServiceServer, join_service_server::JoinServiceServer,
    network_service_server::NetworkServiceServer, node_service_server::NodeServiceServer,
    policy_service_server::PolicyServiceServer, problem_service_server::ProblemServiceServer,
    raft_service_server::RaftServiceServer, secret_service_server::SecretServiceServer,
    service_service_server::ServiceServiceServer, stack_service_server::StackServiceServer,
    task_container_service_server::TaskContainerServiceServer,
    task_service_server::TaskServiceServer, user_service_server::UserServiceServer,
    watch_service_server::WatchServiceServer,
};

use crate::{
    gate::{Caller, Origin},
    manager::{Manager, ManagerSlot},
};

type Answer<T> = Result<tonic::Response<T>, Status>;

/// All services of a manager, which they look up in the slot.
#[derive(Clone)]
pub struct Api {
    slot: ManagerSlot,
}

/// Adds the services of a manager to `routes`; each call uses the current manager in `slot`. They
/// must be behind the authorization layer.
pub fn add_services(routes: Routes, slot: ManagerSlot) -> Routes {
    let api = Api::new(slot);
    routes
        .add_service(NodeServiceServer::new(api.clone()))
        .add_service(NetworkServiceServer::new(api.clone()))
        .add_service(PolicyServiceServer::new(api.clone()))
        .add_service(AlertServiceServer::new(api.clone()))
        .add_service(ProblemServiceServer::new(api.clone()))
        .add_service(UserServiceServer::new(api.clone()))
        .add_service(FlowServiceServer::new(api.clone()))
        .add_service(DeviceServiceServer::new(api.clone()))
        .add_service(RouteServiceServer::new(api.clone()))
        .add_service(FaultServiceServer::new(api.clone()))
        .add_service(FaultSyncServiceServer::new(api.clone()))
        .add_service(BindingServiceServer::new(api.clone()))
        .add_service(VolumeMoveServiceServer::new(api.clone()))
        .add_service(ServiceServiceServer::new(api.clone()))
        .add_service(SecretServiceServer::new(api.clone()))
        .add_service(StackServiceServer::new(api.clone()))
        .add_service(TaskServiceServer::new(api.clone()))
        .add_service(TaskContainerServiceServer::new(api.clone()))
        .add_service(WatchServiceServer::new(api.clone()))
        .add_service(ServiceImageServiceServer::new(api.clone()))
        .add_service(ImageDirectoryServiceServer::new(api.clone()))
        .add_service(CallbackServiceServer::new(api.clone()))
        .add_service(JoinServiceServer::new(api.clone()))
        .add_service(RaftServiceServer::new(api.clone()))
        .add_service(DispatcherServiceServer::new(api))
}

impl Api {
    /// Creates the services without authorization and network, for simulations.
    pub fn new(slot: ManagerSlot) -> Self {
        Self { slot }
    }

    /// Returns the current manager. It may have stopped since the call was authorized.
    pub(crate) fn manager(&self) -> Result<Manager, Status> {
        let manager = self.slot.load_full();
        let manager = manager
            .ok_or_else(|| Status::failed_precondition("this node is no longer a manager"))?;
        Ok(manager.for_caller())
    }
}

impl Manager {
    /// Returns the manager for the present call: it checks the caller's rights, and audits the changes.
    #[must_use]
    pub fn for_caller(&self) -> Self {
        self.acting_for(crate::gate::ACTOR.try_with(Clone::clone).ok().flatten())
    }
}

pub(crate) fn caller_of<T>(request: &Request<T>) -> Result<&Caller, Status> {
    // Without the authorization layer every call is refused.
    request
        .extensions()
        .get()
        .ok_or_else(|| Status::permission_denied("the caller is not authenticated"))
}

pub(crate) fn calling_node<T>(request: &Request<T>) -> Result<NodeId, Status> {
    caller_of(request)?
        .node()
        .ok_or_else(|| Status::permission_denied("only nodes can call this method"))
}

pub(crate) fn origin_of<T>(request: &Request<T>) -> Result<&Origin, Status> {
    request
        .extensions()
        .get()
        .ok_or_else(|| Status::permission_denied("the caller is not authenticated"))
}
