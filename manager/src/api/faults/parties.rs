//! The services, tasks and nodes that a new fault names.

use std::{collections::BTreeSet, net::IpAddr};

use tonic::Status;
use weft_model::{
    NetworkId, State,
    fault::{FaultSpec, PARTIES_MAX, Party},
    spec::{Field, Invalid, Mode},
};
use weft_proto::convert::status::invalid;

use crate::resolve;

/// Looks up lists such as "web,etcd.1" and "node=n2,n3". A kind applies to the rest of its list.
pub(super) fn resolve(
    state: &State,
    field: Field,
    lists: &[String],
) -> Result<BTreeSet<Party>, Status> {
    let wrong = |text: &str, why: &str| invalid(&Invalid::new(field.clone(), text, why));
    let count: usize = lists.iter().map(|list| list.split(',').count()).sum();
    if count > PARTIES_MAX {
        return Err(wrong(&format!("{count} names"), &format!("at most {PARTIES_MAX}")));
    }
    let mut parties = BTreeSet::new();
    for list in lists {
        let mut kind = "service";
        for entry in list.split(',').map(str::trim) {
            let name;
            (kind, name) = entry.split_once('=').unwrap_or((kind, entry));
            parties.insert(match (kind.to_ascii_lowercase().as_str(), name.is_empty()) {
                ("node", false) => Party::Node(resolve::node(state, name, None)?.id),
                ("service" | "task", false) => service(state, &field, name)?,
                _ => return Err(wrong(list, "must be SERVICE, SERVICE.SLOT or node=NAME")),
            });
        }
    }
    Ok(parties)
}

fn service(state: &State, field: &Field, text: &str) -> Result<Party, Status> {
    // A task has the names `web.1` and `1.web`.
    let splits = [text.rsplit_once('.'), text.split_once('.').map(|(slot, name)| (name, slot))];
    let split = splits
        .into_iter()
        .flatten()
        .find_map(|(name, slot)| Some((name, slot.parse::<u32>().ok()?)));
    let split = split.filter(|_| state.service_named(text).is_none());
    let (name, slot) = split.map_or((text, None), |(name, slot)| (name, Some(slot)));
    let wrong =
        |why: &str, hint: String| invalid(&Invalid::new(field.clone(), text, why).hint(hint));
    let service = resolve::service(state, name).map_err(|status| {
        match state.nodes().any(|node| node.description.hostname == text) {
            true => wrong("is a node, not a service", format!("write node={text}")),
            false if text.parse::<IpAddr>().is_ok() => {
                wrong("is an address, not a service", "weft service ls".to_owned())
            }
            false => status,
        }
    })?;
    let name = service.spec.name.clone();
    if slot == Some(0)
        || slot.is_some() && matches!(service.spec.mode, Mode::Global | Mode::GlobalJob)
    {
        let hint =
            "slots count from 1; a global service has none, but node=NAME selects a node's tasks";
        return Err(wrong("the service has no such slot", hint.to_owned()));
    }
    Ok(Party::Service { name, slot })
}

/// Refuses a fault between a node or task and itself.
pub(super) fn check_distinct(spec: &FaultSpec) -> Result<(), Invalid> {
    let is_one = |party: &Party| !matches!(party, Party::Service { slot: None, .. });
    if spec.from == spec.to && spec.from.len() == 1 && spec.from.iter().all(is_one) {
        return Err(Invalid::new(Field::FaultTarget, "the source itself", "must differ"));
    }
    Ok(())
}

/// Returns the reasons why a fault affects less than its author may expect.
pub(super) fn warnings(state: &State, spec: &FaultSpec) -> Vec<String> {
    let empty = BTreeSet::from_iter(spec.parties()).into_iter().filter_map(|party| {
        let Party::Service { name, slot } = party else { return None };
        let mut tasks = state.tasks_of(state.service_named(name)?.id);
        let slot = slot.map(|slot| format!(".{slot}")).unwrap_or_default();
        let is_empty = !tasks.any(|task| party.has_task(task) && task.is_live());
        is_empty.then(|| format!("{name}{slot} has no task at present"))
    });
    let networks = |side: &BTreeSet<Party>| {
        let services = side.iter().map(|party| match party {
            Party::Service { name, .. } => state.service_named(name),
            Party::Node(_) => None,
        });
        let services = services.collect::<Option<Vec<_>>>()?;
        let used = services.iter().flat_map(|service| &service.spec.networks);
        Some(used.map(|usage| usage.network).collect::<BTreeSet<NetworkId>>())
    };
    let apart =
        networks(&spec.from).zip(networks(&spec.to)).filter(|(from, to)| from.is_disjoint(to));
    let apart = apart.map(|_| {
        "the services share no network; published ports and the host's network are not affected"
            .to_owned()
    });
    empty.chain(apart).collect()
}
