//! Specs after an update: with a field mask, the current spec with the named fields replaced;
//! without one, the given spec, and the current values of most fields that it leaves out.

use weft_model::spec::{Availability, Field, Invalid, NodeSpec, ServiceSpec};
use weft_proto::{
    convert::{
        level::{keep_newer, of_sender},
        mask::{given, merge, unset_newer_fields},
        node::{self, availability_of, role_of},
        route, service, value,
    },
    v1::{self, UpdateNodeRequest, UpdateServiceRequest},
};

pub(super) fn service(
    present: &ServiceSpec,
    request: &UpdateServiceRequest,
) -> Result<v1::ServiceSpec, Invalid> {
    let current = || service::spec(present);
    let mut next = match (given(request.update_mask.as_ref()), request.spec.clone()) {
        (Some(mask), new) => {
            let mut merged = new.unwrap_or_default();
            if mask.paths != ["*"] {
                merged = merge("ServiceSpec", &current(), &merged, mask)?;
            }
            keep_unnamed(&mut merged, present, &mask.paths);
            // Clients that use masks can send 0 explicitly, so a missing value means the default.
            if let Some(update) = &mut merged.update {
                update.parallelism.get_or_insert(1);
            }
            merged
        }
        (None, Some(new)) => with_unknown(new, &current())?,
        // Replacing the tasks does not need a spec.
        (None, None) if request.force => current(),
        (None, None) => v1::ServiceSpec::default(),
    };
    let paths = request.update_mask.as_ref().map_or(&[][..], |mask| &mask.paths);
    let level = of_sender("UpdateServiceRequest", request, request.schema_level, paths)?;
    keep_newer("ServiceSpec", &mut next, current, level);
    if next.mode.as_ref().is_none_or(|mode| mode.mode.is_none()) {
        next.mode = current().mode;
    }
    Ok(next)
}

/// Keeps the fields that the mask `*` does not clear. Only a mask that names them does.
fn keep_unnamed(new: &mut v1::ServiceSpec, present: &ServiceSpec, paths: &[String]) {
    let is_unnamed = |field: &str| !paths.iter().any(|path| path == field);
    if new.named_ports.is_empty() && !present.named_ports.is_empty() && is_unnamed("named_ports") {
        new.named_ports = service::spec(present).named_ports;
    }
    if new.schedule.is_none() && present.schedule.is_some() && is_unnamed("schedule") {
        new.schedule = service::spec(present).schedule;
    }
    if new.routes.is_empty() && is_unnamed("routes") {
        new.routes.extend(present.routes.iter().map(route::spec));
    }
    if new.prefer_near.is_empty() && is_unnamed("prefer_near") {
        new.prefer_near.extend(present.prefer_near.iter().map(ToString::to_string));
    }
}

/// Copies the fields that an update without a mask keeps if it leaves them out.
fn with_unknown(
    mut new: v1::ServiceSpec,
    present: &v1::ServiceSpec,
) -> Result<v1::ServiceSpec, Invalid> {
    if let (Some(update), Some(had)) = (&mut new.update, &present.update)
        && update.monitor.is_none()
        && update.max_failure_ratio == 0.0
    {
        (update.monitor, update.max_failure_ratio) = (had.monitor, had.max_failure_ratio);
    }
    merge("ServiceSpec", &new, present, &unset_newer_fields(&new))
}

pub(super) fn node(present: &NodeSpec, request: &UpdateNodeRequest) -> Result<NodeSpec, Invalid> {
    let mut next = present.clone();
    let (availability, role) = match (given(request.update_mask.as_ref()), &request.spec) {
        (Some(mask), new) => {
            let new = new.clone().unwrap_or_default();
            let mut merged = merge("NodeSpec", &node::spec(present), &new, mask)?;
            let level = of_sender("UpdateNodeRequest", request, request.schema_level, &mask.paths)?;
            keep_newer("NodeSpec", &mut merged, || node::spec(present), level);
            (next.labels, next.relay) = (merged.labels, merged.relay);
            next.down_after = value::span(Field::DownAfter, merged.down_after.as_ref())?
                .filter(|time| !time.is_zero());
            next.check_down_after()?;
            (Some(merged.availability), Some(merged.role))
        }
        (None, Some(_)) => {
            return Err(Invalid::new(
                Field::UpdateMask,
                "",
                "must name the fields of spec to change",
            ));
        }
        (None, None) => (request.availability, request.role),
    };
    if let Some(wire) = availability {
        next.availability = availability_of(wire)?.unwrap_or(next.availability);
    }
    if let Some(wire) = role {
        next.role = role_of(wire)?.unwrap_or(next.role);
    }
    // A drain after an interrupted reboot must move the volumes.
    let is_activated =
        present.availability == Availability::Drain && next.availability != Availability::Drain;
    if request.availability.is_some() || is_activated {
        next.labels.remove(weft_model::Node::REBOOT_LABEL);
    }
    for key in &request.label_rm {
        next.labels.remove(key);
    }
    next.labels.extend(request.label_add.clone());
    // Any other word would be ignored, and the node would get the keys of all routes.
    let key = weft_model::Node::EDGE_LABEL;
    if let Some(value) =
        next.labels.get_mut(key).filter(|new| present.labels.get(key) != Some(&**new))
    {
        match value.trim().to_ascii_lowercase().as_str() {
            "true" | "yes" | "on" | "1" => *value = true.to_string(),
            "false" | "no" | "off" | "0" => *value = false.to_string(),
            _ => return Err(Invalid::new(Field::Label, key, "must be true or false")),
        }
    }
    Ok(next)
}

#[cfg(test)]
mod tests {
    use weft_model::spec::{ContainerSpec, NamedPort, Near, Protocol, Role};
    use weft_proto::well_known::FieldMask;

    use super::*;

    fn mask(paths: &[&str]) -> Option<FieldMask> {
        Some(FieldMask { paths: paths.iter().map(|&path| path.to_owned()).collect() })
    }

    #[test]
    fn missing_fields_keep_their_values() {
        let mut container = ContainerSpec::new("old", &[]);
        container.no_new_privileges = true;
        container.entrypoint = vec!["init".into()];
        let present = ServiceSpec::replicated("web", 4, container);
        let container = Some(v1::ContainerSpec { image: "new".into(), ..Default::default() });
        let spec = Some(v1::ServiceSpec { name: "web".into(), container, ..Default::default() });
        let whole = UpdateServiceRequest { spec, ..Default::default() };
        let image =
            UpdateServiceRequest { update_mask: mask(&["container.image"]), ..whole.clone() };
        for request in [whole, image] {
            let next = service(&present, &request).unwrap();
            assert_eq!(next.mode, service::spec(&present).mode);
            let container = next.container.unwrap();
            assert!(container.no_new_privileges && container.image == "new");
            assert_eq!(container.entrypoint, ["init"]);
        }
        let force = UpdateServiceRequest { force: true, ..Default::default() };
        assert_eq!(service(&present, &force).unwrap(), service::spec(&present));
    }

    #[test]
    fn only_a_mask_that_names_them_clears_named_ports_and_preferences() {
        let plain = ServiceSpec::replicated("web", 4, ContainerSpec::new("i", &[]));
        let port =
            NamedPort { name: "peer".into(), protocol: Protocol::Tcp, port: 1, all_tasks: false };
        let present =
            ServiceSpec { named_ports: vec![port], prefer_near: Some(Near::Node), ..plain.clone() };
        for (paths, expected) in [
            (&[][..], &present),
            (&["*"][..], &present),
            (&["*", "named_ports", "prefer_near"][..], &plain),
            (&["named_ports", "prefer_near"][..], &plain),
        ] {
            let (spec, update_mask) = (Some(service::spec(&plain)), mask(paths));
            let request = UpdateServiceRequest { spec, update_mask, ..Default::default() };
            assert_eq!(service(&present, &request).unwrap(), service::spec(expected), "{paths:?}");
        }
    }

    #[test]
    fn a_mask_without_parallelism_uses_the_default() {
        let present = ServiceSpec::replicated("web", 4, ContainerSpec::new("i", &[]));
        let update = Some(v1::UpdateConfig { order: 2, failure_action: 2, ..Default::default() });
        let spec = Some(v1::ServiceSpec { update, ..Default::default() });
        let request =
            UpdateServiceRequest { spec, update_mask: mask(&["update"]), ..Default::default() };
        let next = service(&present, &request).unwrap();
        assert_eq!(next.update.unwrap().parallelism, Some(1));
    }

    #[test]
    fn the_label_of_edges_is_understood_or_refused() {
        let stored = |value: &str| {
            let label_add = [("weft.edge".to_owned(), value.to_owned())].into();
            let request = UpdateNodeRequest { label_add, ..Default::default() };
            node(&NodeSpec::default(), &request).ok()?.labels.remove("weft.edge")
        };
        assert_eq!(
            ["No", "1", "flase"].map(stored),
            [Some("false".into()), Some("true".into()), None]
        );
    }

    #[test]
    fn a_node_changes_by_a_mask_or_by_single_fields() {
        let mut present = NodeSpec { role: Role::Manager, ..NodeSpec::default() };
        present.labels = [("a".into(), "1".into()), ("b".into(), "1".into())].into();
        let labels = [("a".to_owned(), "2".to_owned())];
        let spec = Some(v1::NodeSpec { labels: labels.clone().into(), ..Default::default() });
        let request =
            UpdateNodeRequest { spec, update_mask: mask(&["labels"]), ..Default::default() };
        let next = node(&present, &request).unwrap();
        assert_eq!(next.labels, labels.clone().into());
        assert_eq!(next.role, Role::Manager);
        let unmasked = UpdateNodeRequest { update_mask: None, ..request };
        assert_eq!(node(&present, &unmasked).unwrap_err().field, Field::UpdateMask);
        let added = UpdateNodeRequest { label_add: labels.into(), ..Default::default() };
        assert_eq!(node(&present, &added).unwrap().labels.len(), 2);
    }
}
