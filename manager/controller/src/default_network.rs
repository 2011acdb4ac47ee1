//! Creates the default network when a service first needs it.

use weft_model::{
    Command, Rejected, State,
    spec::{DefaultNetwork, NetworkSpec, ServiceSpec},
};

use crate::{
    draft::Draft,
    ids::{IdSource, SeededIds},
    ingress,
};

pub(crate) fn run(draft: &mut Draft, ids: &mut dyn IdSource) {
    let state = draft.state();
    // After a failure the tasks run with their loopback devices alone, as `notice` has told.
    if state.default_network().is_none()
        && draft.services().iter().any(|service| service.spec.uses_default_network())
        && let Some(Ok(command)) = create(state, ids)
    {
        draft.decide(command);
    }
}

/// Returns a warning for a new service that gets no network, although it has not asked for that.
pub fn notice(state: &State, spec: &ServiceSpec) -> Option<String> {
    if spec.default_network != DefaultNetwork::Allowed || state.default_network().is_some() {
        return None;
    }
    let reason = create(state, &mut SeededIds::new([0; 32]))?.err()?;
    Some(format!(
        "service {} has only a loopback device: {reason}; give it a network with --network-add",
        spec.name
    ))
}

fn create(state: &State, ids: &mut dyn IdSource) -> Option<Result<Command, Rejected>> {
    let mut spec = NetworkSpec::overlay(NetworkSpec::DEFAULT);
    // None of its frames leaves a node.
    spec.options.insert("encrypted".to_owned(), "false".to_owned());
    Some(ingress::create(state, state.cluster()?, spec, ingress::preferred_subnet(state), ids))
}

#[cfg(test)]
mod tests {
    use weft_model::{
        Proposal, Time,
        object::ClusterSpec,
        spec::{ContainerSpec, Role},
    };

    use super::*;
    use crate::fixtures;

    fn web() -> ServiceSpec {
        ServiceSpec::replicated("web", 1, ContainerSpec::new("rootfs:/x", &["sh"]))
    }

    /// Returns a cluster whose node has routes to these prefixes.
    fn cluster(used: &[&str]) -> State {
        let cluster = Box::new(fixtures::cluster(ClusterSpec::default(), Time(1)));
        let mut node = fixtures::new_node(1, Role::Manager);
        node.description.used_prefixes = used.iter().map(|it| it.parse().unwrap()).collect();
        let (mut state, commands) =
            (State::default(), vec![Command::CreateCluster { cluster, node }]);
        state.apply(1, &Proposal { commands, ..Proposal::default() }).into_result().unwrap();
        state
    }

    #[test]
    fn removal_of_the_last_network_keeps_the_way_out() {
        let (mut spec, mut earlier) = (web(), web());
        earlier.container.host_network = true;
        cluster(&[]).choose_default_network(&mut spec, Some(&earlier));
        assert!(spec.uses_default_network());
    }

    #[test]
    fn only_an_unwanted_lack_of_networks_is_told() {
        let is_told = |used, default_network| {
            notice(&cluster(used), &ServiceSpec { default_network, ..web() }).is_some()
        };
        let all = &["10.0.0.0/9", "10.128.0.0/9", "198.18.0.0/15"][..];
        assert!(is_told(all, DefaultNetwork::Allowed));
        assert!(!is_told(all, DefaultNetwork::Declined));
        assert!(!is_told(&[], DefaultNetwork::Allowed));
    }
}
