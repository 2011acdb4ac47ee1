//! The filters of the lists that Docker has too. Each function checks the given filters, and returns
//! the test for an object. Those of containers and images ask the daemon, and are operations.

use weft_proto::v1;

use super::{FilterError, Filters};
use crate::{
    json::{network, node, plugin, service, volume},
    values::boolean,
};

type Given = [(String, String)];
type Result<T> = std::result::Result<T, FilterError>;

/// Docker takes any state as a desired one.
const TASK_STATES: [&str; 15] = [
    "running",
    "ready",
    "shutdown",
    "remove",
    "new",
    "allocated",
    "pending",
    "assigned",
    "accepted",
    "preparing",
    "starting",
    "complete",
    "failed",
    "rejected",
    "orphaned",
];

pub fn nodes(given: &Given) -> Result<impl Fn(&v1::Node) -> bool + use<>> {
    let filters =
        Filters::new(given, &["id", "label", "membership", "name", "node.label", "role"])?;
    filters.check_words("membership", &["accepted", "pending"])?;
    filters.check_words("role", &["manager", "worker"])?;
    Ok(move |node: &v1::Node| {
        let spec = node.spec.clone().unwrap_or_default();
        filters.prefix_of("id", &node.id)
            && filters.labels("label", &node.engine_labels)
            && filters.word("membership", "accepted")
            && filters.prefix_of("name", &node.hostname)
            && filters.labels("node.label", &spec.labels)
            && filters.word("role", node::role(spec.role()))
    })
}

pub fn services(given: &Given) -> Result<impl Fn(&v1::Service) -> bool + use<>> {
    let filters = Filters::new(given, &["id", "label", "mode", "name", "runtime"])?;
    Ok(move |service: &v1::Service| {
        let spec = service.spec.clone().unwrap_or_default();
        let mode = service::mode(&spec).replace(' ', "");
        filters.prefix_of("id", &service.id)
            && filters.labels("label", &spec.labels)
            && filters.any("mode", |value| value.replace('-', "").eq_ignore_ascii_case(&mode))
            && filters.prefix_of("name", &spec.name)
            && filters.word("runtime", "container")
    })
}

/// A task as its list shows it. The command line and the Engine API differ in each of these.
pub struct ShownTask<'a> {
    pub id: &'a str,
    pub name: &'a str,
    pub desired_state: &'a str,
}

/// Also returns the filters, of which the caller applies those with `other_keys`.
pub fn tasks(
    given: &Given,
    other_keys: &[&str],
) -> Result<(impl Fn(ShownTask<'_>) -> bool + use<>, Filters)> {
    let keys = [&["desired-state", "id", "name", "runtime"], other_keys].concat();
    let filters = Filters::new(given, &keys)?;
    filters.check_words("desired-state", &TASK_STATES)?;
    let others = filters.clone();
    let matches = move |task: ShownTask<'_>| {
        filters.word("desired-state", task.desired_state)
            && filters.prefix_of("id", task.id)
            && filters.prefix_of("name", task.name)
            && filters.word("runtime", "container")
    };
    Ok((matches, others))
}

pub fn networks(given: &Given) -> Result<impl Fn(&v1::Network) -> bool + use<>> {
    let keys = ["dangling", "driver", "id", "label", "name", "scope", "type"];
    let filters = Filters::new(given, &keys)?;
    filters.check("dangling", boolean)?;
    filters.check_words("type", &["builtin", "custom"])?;
    let names = filters.pattern("name")?;
    Ok(move |network: &v1::Network| {
        let spec = network.spec.clone().unwrap_or_default();
        let scopes = match network::scope(&spec) {
            // Docker has other words for it.
            "cluster" => &["cluster", "swarm", "global"][..],
            other => &[other],
        };
        filters.truth("dangling", || network::is_unused(network))
            && filters.word("driver", &spec.driver)
            && filters.prefix_of("id", &network.id)
            && filters.labels("label", &spec.labels)
            && names.matches(&spec.name)
            && scopes.iter().any(|scope| filters.word("scope", scope))
            && filters.word("type", if network::is_builtin(network) { "builtin" } else { "custom" })
    })
}

pub fn volumes(given: &Given) -> Result<impl Fn(&v1::Volume) -> bool + use<>> {
    let filters = Filters::new(given, &["dangling", "driver", "label", "name"])?;
    filters.check("dangling", boolean)?;
    let names = filters.pattern("name")?;
    Ok(move |volume: &v1::Volume| {
        filters.truth("dangling", || volume.used_by.is_empty() && !volume::is_kept(volume))
            && filters.any("driver", |name| volume::has_driver(volume, name))
            && filters.labels("label", &volume.labels)
            && names.matches(&volume.name)
    })
}

/// Also for configs.
pub fn secrets(given: &Given) -> Result<impl Fn(&v1::Secret) -> bool + use<>> {
    let filters = Filters::new(given, &["id", "label", "name", "names"])?;
    Ok(move |secret: &v1::Secret| {
        let spec = secret.spec.clone().unwrap_or_default();
        filters.prefix_of("id", &secret.id)
            && filters.labels("label", &spec.labels)
            && filters.prefix_of("name", &spec.name)
            && filters.word("names", &spec.name)
    })
}

pub fn plugins(given: &Given) -> Result<impl Fn(&v1::ManagedPlugin) -> bool + use<>> {
    // Docker's reference of the API has `enable`, and its clients send `enabled`.
    let filters = Filters::new(given, &["capability", "enable", "enabled"])?;
    filters.check("enable", boolean)?;
    filters.check("enabled", boolean)?;
    Ok(move |plugin: &v1::ManagedPlugin| {
        filters.any("capability", |value| plugin::has_capability(plugin, value))
            && filters.truth("enable", || plugin.enabled)
            && filters.truth("enabled", || plugin.enabled)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn given(filter: &str) -> Vec<(String, String)> {
        Vec::from_iter(filter.split_once('=').map(|(key, value)| (key.into(), value.into())))
    }

    #[test]
    fn label_is_that_of_the_engine_and_name_is_a_prefix() {
        let node = v1::Node {
            hostname: "web1".into(),
            engine_labels: [("disk".into(), "ssd".into())].into(),
            spec: Some(v1::NodeSpec {
                labels: [("zone".into(), "a".into())].into(),
                ..Default::default()
            }),
            ..Default::default()
        };
        let matches = |filter| nodes(&given(filter)).unwrap()(&node);
        assert_eq!(["label=disk=ssd", "node.label=zone=a", "name=web"].map(matches), [true; 3]);
        assert_eq!(["label=zone", "node.label=disk", "name=eb1"].map(matches), [false; 3]);
    }

    #[test]
    fn mistyped_word_is_refused_with_the_choices() {
        let error = nodes(&given("role=boss")).err().unwrap().to_string();
        assert_eq!(error, "--filter role: unknown value \"boss\": use manager, worker");
        assert!(networks(&given("type=foo")).is_err());
        assert!(tasks(&given("desired-state=runing"), &[]).is_err());
        assert!(tasks(&given("desired-state=Accepted"), &[]).is_ok());
    }

    #[test]
    fn dangling_network_is_one_that_prune_removes() {
        let network = |name: &str, driver: &str| v1::Network {
            spec: Some(v1::NetworkSpec {
                name: name.into(),
                driver: driver.into(),
                ingress: name == "entry",
                ..Default::default()
            }),
            ..Default::default()
        };
        let all = [
            network("none", "null"),
            network("entry", "overlay"),
            network("unused", "overlay"),
            v1::Network { vips: vec![Default::default()], ..network("of-service", "overlay") },
            v1::Network { members_omitted: true, ..network("unknown", "overlay") },
            v1::Network { endpoints: vec![Default::default()], ..network("used", "bridge") },
        ];
        for (filter, wanted) in [
            ("dangling=true", "unused"),
            ("type=builtin", "none entry"),
            ("scope=local", "none used"),
            ("scope=swarm", "entry unused of-service unknown"),
            ("scope=cluster", "entry unused of-service unknown"),
        ] {
            let matches = networks(&given(filter)).unwrap();
            let specs = all.iter().filter(|it| matches(it)).flat_map(|it| &it.spec);
            assert_eq!(Vec::from_iter(specs.map(|it| &*it.name)).join(" "), wanted, "{filter}");
        }
        assert!(networks(&given("dangling=maybe")).is_err());
    }
}
