//! Binds the services of a project to their hosts when they are deployed or removed.

use std::collections::{BTreeMap, BTreeSet};

use tonic::{Code, Status};
use weft_manager_controller::hosts;
use weft_model::{NodeId, State, stack};
use weft_proto::{convert::status::hinted, v1};

use super::Draft;

impl Draft {
    /// Records the nodes of the services that release 0.4.0 has deployed, before these change or go.
    pub(super) fn adopt_hosts(&mut self, project: &str) -> Result<(), Status> {
        let services = self
            .state
            .stack_services(project)
            .filter(|service| service.stopped || service.spec.labels.contains_key(stack::HOST));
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
        let message = format!(
            "service {}: uses the context's host, which is down or no manager",
            service.spec.name
        );
        let hint = "choose its node with the constraint node.hostname==NAME";
        Err(hinted(Code::FailedPrecondition, message, Some(hint)))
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

/// Replaces the node that a client of 0.4.0 has chosen, which knows no bindings. That client has printed
/// its choice already, so each correction adds to the `notices` of its service.
pub(super) fn correct_choice(
    state: &State,
    specs: &mut [v1::ServiceSpec],
    notices: &mut BTreeMap<String, Vec<String>>,
) {
    let labelled = || specs.iter().filter(|spec| spec.labels.contains_key(stack::HOST));
    let Some(printed) = labelled().find_map(|spec| spec.labels.get(stack::HOST)).cloned() else {
        return;
    };
    let chosen = format!("node.hostname=={printed}");
    let owners = labelled().flat_map(|spec| &spec.container).map(|container| &container.network_of);
    let constrained = BTreeSet::from_iter(labelled().map(|spec| &spec.name).chain(owners).cloned());
    for spec in specs.iter_mut().filter(|spec| constrained.contains(&spec.name)) {
        let name = &spec.name;
        let notices = notices.entry(name.clone()).or_default();
        let is_free = spec
            .labels
            .get(stack::ANY_NODE)
            .is_some_and(|value| value.eq_ignore_ascii_case("true"));
        if is_free && spec.labels.remove(stack::HOST).is_some() {
            spec.placement.get_or_insert_default().constraints.retain(|other| *other != chosen);
            notices.push(format!("{name} may run on any node, as {} says", stack::ANY_NODE));
            continue;
        }
        let usual = || {
            let mut all = state.host_bindings().map(|(_, binding)| binding);
            all.find(|binding| {
                !binding.is_chosen && stack::name(&spec.labels) == Some(&binding.stack)
            })
        };
        let Some(binding) = state.host_binding(&spec.name).or_else(usual) else { continue };
        let host =
            state.bound_host(binding).map_or(&binding.hostname, |node| &node.description.hostname);
        if *host != printed {
            notices.push(format!(
                "{name} runs on {host}, not on {printed}, because the project's data is there; to move it, \
                 copy its files and give it the constraint {chosen}"
            ));
        }
        spec.labels.entry(stack::HOST.to_owned()).and_modify(|label| label.clone_from(host));
        let constraints =
            spec.placement.iter_mut().flat_map(|placement| &mut placement.constraints);
        for constraint in constraints.filter(|constraint| **constraint == chosen) {
            *constraint = format!("node.hostname=={host}");
        }
    }
}
