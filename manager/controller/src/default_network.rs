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
    let reason = match spec.default_network {
        DefaultNetwork::Unset if !spec.names_no_network() => return None,
        DefaultNetwork::Unset if state.supports(NetworkSpec::DEFAULT_LEVEL) => {
            "the default network would shut out nodes of 0.4.0, so it needs compatibility = \"0.5\" on the managers".to_owned()
        }
        DefaultNetwork::Unset => "not all nodes run 0.5.0".to_owned(),
        DefaultNetwork::Allowed if state.default_network().is_none() => {
            create(state, &mut SeededIds::new([0; 32]))?.err()?.to_string()
        }
        _ => return None,
    };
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
        Cluster, Proposal, Time,
        schema::{LEVEL, Level},
        spec::ContainerSpec,
    };

    use super::*;
    use crate::fixtures;

    fn cluster(founded: Level, compatibility: Option<Level>) -> State {
        let cluster =
            Box::new(Cluster { founded, ..fixtures::cluster(Default::default(), Time(1)) });
        let mut node = fixtures::new_node(1, weft_model::spec::Role::Manager);
        node.description.engine_version = weft_model::schema::VERSION.to_owned();
        node.description.compatibility = compatibility;
        let commands = vec![Command::CreateCluster { cluster, node }];
        let mut state = State::default();
        state
            .apply(1, &Proposal { request: None, now: Time(1), commands, note: None })
            .into_result()
            .unwrap();
        state
    }

    #[test]
    fn upgraded_cluster_keeps_its_way_back_unless_it_is_asked() {
        let notice_in = |state: State| {
            let mut spec =
                ServiceSpec::replicated("web", 1, ContainerSpec::new("rootfs:/x", &["sh"]));
            state.choose_default_network(&mut spec, None);
            notice(&state, &spec)
        };
        assert_eq!(notice_in(cluster(LEVEL, None)), None);
        assert_eq!(notice_in(cluster(0, Some(LEVEL))), None);
        assert!(notice_in(cluster(0, None)).unwrap().contains("compatibility"));
    }

    #[test]
    fn removal_of_the_last_network_still_isolates_in_an_upgraded_cluster() {
        let keeps_way_out = |founded| {
            let state = cluster(founded, Some(LEVEL));
            let mut spec =
                ServiceSpec::replicated("web", 1, ContainerSpec::new("rootfs:/x", &["sh"]));
            let mut earlier = spec.clone();
            earlier.container.host_network = true;
            state.choose_default_network(&mut spec, Some(&earlier));
            spec.uses_default_network()
        };
        assert_eq!([0, LEVEL].map(keeps_way_out), [false, true]);
    }

    #[test]
    fn only_an_unwanted_lack_of_networks_is_told() {
        let is_told = |default_network| {
            let spec = ServiceSpec::replicated("web", 1, ContainerSpec::new("rootfs:/x", &["sh"]));
            notice(&State::default(), &ServiceSpec { default_network, ..spec }).is_some()
        };
        assert!(is_told(DefaultNetwork::Unset));
        assert!(!is_told(DefaultNetwork::Declined));
    }
}
