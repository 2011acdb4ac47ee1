//! Binds the services of a project to their hosts when they are deployed or removed.

use tonic::{Code, Status};
use weft_manager_controller::hosts;
use weft_model::NodeId;
use weft_proto::{convert::status::hinted, v1};

use super::Draft;

impl Draft {
    /// Records the nodes of the services that a stop has made part of a project, before these change or go.
    pub(super) fn adopt_hosts(&mut self, project: &str) -> Result<(), Status> {
        let services = self.state.stack_services(project).filter(|service| service.stopped);
        for name in Vec::from_iter(services.map(|service| service.spec.name.clone())) {
            self.bind_host(&name, None)?;
        }
        Ok(())
    }

    pub(super) fn bind_hosts(&mut self, request: &v1::DeployStackRequest) -> Result<(), Status> {
        let services = || request.services.iter().filter(|spec| spec.in_project);
        // Those whose node is known go first, because the others may need their data.
        for default in [None, request.host_node_id.parse().ok()] {
            services().try_for_each(|spec| self.bind_host(&spec.name, default))?;
        }
        // A user with a grant sees no bindings, and has changed no service that needs one.
        if self.state.grant().is_some() {
            return Ok(());
        }
        let mut deployed = services().filter_map(|spec| self.state.service_named(&spec.name));
        let Some(service) = deployed.find(|service| hosts::lacks_default(&self.state, service))
        else {
            return Ok(());
        };
        let message = "uses the context's host, which is down or no manager";
        let hint = "choose its node with the constraint node.hostname==NAME";
        let refusal = hinted(Code::FailedPrecondition, message, Some(hint));
        Err(super::deploy::about("service", &service.spec.name)(refusal))
    }

    fn bind_host(&mut self, name: &str, default: Option<NodeId>) -> Result<(), Status> {
        // A user with a grant cannot change a service that uses its host.
        let service = self.state.service_named(name).filter(|_| self.state.grant().is_none());
        match service.and_then(|service| hosts::prepare(&self.state, service, default)) {
            Some(command) => self.apply_silently(command).map(drop),
            None => Ok(()),
        }
    }
}
