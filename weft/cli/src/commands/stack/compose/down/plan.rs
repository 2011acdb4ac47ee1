//! The services that `down` removes, and their order.

use std::collections::BTreeSet;

use weft_model::stack;
use weft_proto::{facts::service::replicas, v1};

use super::Selection;

/// A deployed service or one-off command of the project.
pub(super) struct Member {
    pub id: String,
    pub spec: v1::ServiceSpec,
}

impl From<v1::Service> for Member {
    fn from(service: v1::Service) -> Self {
        Self { id: service.id, spec: service.spec.unwrap_or_default() }
    }
}

impl Member {
    /// Returns the ID of the service of a one-off command.
    pub(super) fn parent(&self) -> Option<&str> {
        Some(self.spec.container.as_ref()?.one_off.as_str()).filter(|id| !id.is_empty())
    }

    /// Returns the IDs of its networks, secrets and configs.
    pub(super) fn used_objects(&self) -> impl Iterator<Item = String> {
        let files = self
            .spec
            .container
            .iter()
            .flat_map(|container| container.secrets.iter().chain(&container.configs));
        let networks = self.spec.networks.iter().map(|usage| usage.network.clone());
        files.map(|file| file.id.clone()).chain(networks)
    }

    pub(super) fn dependencies(&self) -> impl Iterator<Item = &str> {
        stack::dependencies(&self.spec.labels).map(|(name, _)| name)
    }
}

pub(super) struct Plan {
    /// Each step begins when the tasks of the one before have stopped.
    pub steps: Vec<Vec<Member>>,
    pub staying: Vec<Member>,
    /// Whether all other objects of the stack go too.
    pub ends_project: bool,
}

impl Plan {
    pub(super) fn new(
        members: Vec<Member>,
        selection: &Selection,
        named: &BTreeSet<String>,
        removes_orphans: bool,
    ) -> Self {
        let named = match selection {
            // Compose removes dependants only when it has no files.
            Selection::Whole => with_dependants(&members, named.clone()),
            Selection::Files { .. } => named.clone(),
        };
        let goes = |name: &str| {
            let is_chosen =
                if named.is_empty() { selection.has(name) } else { named.contains(name) };
            is_chosen || (removes_orphans && selection.is_orphan(name))
        };
        let kept: BTreeSet<_> = members
            .iter()
            .filter(|member| member.parent().is_none() && !goes(&member.spec.name))
            .map(|member| member.id.clone())
            .collect();
        let (mut staying, mut going): (Vec<_>, Vec<_>) = members
            .into_iter()
            .partition(|member| kept.contains(member.parent().unwrap_or(&member.id)));
        // `run` leaves a service without replicas where Compose leaves nothing.
        let is_idle_tool = |member: &Member| {
            replicas(&member.spec) == Some(0) && selection.is_inactive(&member.spec.name)
        };
        if named.is_empty() && staying.iter().all(is_idle_tool) {
            going.append(&mut staying);
        }
        let ends_project = staying.is_empty() && (named.is_empty() || !going.is_empty());
        Self { steps: in_stop_order(going), staying, ends_project }
    }

    pub(super) fn removed(&self) -> impl Iterator<Item = &Member> {
        self.steps.iter().flatten()
    }
}

fn with_dependants(members: &[Member], mut names: BTreeSet<String>) -> BTreeSet<String> {
    while let Some(dependant) = members.iter().find(|member| {
        !names.contains(&member.spec.name) && member.dependencies().any(|name| names.contains(name))
    }) {
        names.insert(dependant.spec.name.clone());
    }
    names
}

/// Puts each service before those that it depends on, to which it may write while it stops.
fn in_stop_order(mut rest: Vec<Member>) -> Vec<Vec<Member>> {
    let mut steps = Vec::new();
    while !rest.is_empty() {
        let needed: BTreeSet<_> =
            rest.iter().flat_map(Member::dependencies).map(str::to_owned).collect();
        let free: Vec<_> =
            rest.extract_if(.., |member| !needed.contains(&member.spec.name)).collect();
        // Services from different versions of a file can depend on each other.
        steps.push(if free.is_empty() { std::mem::take(&mut rest) } else { free });
    }
    steps
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::service_spec::scale;

    fn member(name: &str, needs: &str) -> Member {
        let labels = [(stack::DEPENDS_ON.to_owned(), needs.to_owned())].into();
        Member {
            id: format!("id-{name}"),
            spec: v1::ServiceSpec { name: name.to_owned(), labels, ..Default::default() },
        }
    }

    fn command_of(service: &str) -> Member {
        let mut command = member(&format!("{service}-run"), "");
        command.spec.container.get_or_insert_default().one_off = format!("id-{service}");
        command
    }

    fn names(text: &str) -> BTreeSet<String> {
        text.split_whitespace().map(str::to_owned).collect()
    }

    fn files() -> Selection {
        Selection::Files { active: names("web db"), inactive: names("tool") }
    }

    fn order(plan: &Plan) -> String {
        let steps = plan.steps.iter().map(|step| {
            Vec::from_iter(step.iter().map(|member| member.spec.name.as_str())).join(" ")
        });
        Vec::from_iter(steps).join(", ")
    }

    #[test]
    fn selects_what_compose_selects() {
        for (selection, named, removes_orphans, expected) in [
            (files(), "", false, "web, db"),
            (files(), "", true, "web docs, db"),
            (files(), "db", false, "db"),
            (files(), "tool", false, "tool"),
            (files(), "web", true, "web docs"),
            (Selection::Whole, "", false, "web tool docs, db"),
            (Selection::Whole, "db", false, "web, db"),
            (Selection::Whole, "typo", true, ""),
        ] {
            let members = vec![
                member("db", ""),
                member("web", "db:service_healthy"),
                member("tool", ""),
                member("docs", ""),
            ];
            let plan = Plan::new(members, &selection, &names(named), removes_orphans);
            assert_eq!(order(&plan), expected);
            assert_eq!(plan.ends_project, plan.removed().count() == 4);
        }
    }

    #[test]
    fn tool_without_replicas_stays_only_while_a_command_runs() {
        for (busy, expected) in [("tool", "web"), ("web", "web web-run tool")] {
            let mut tool = member("tool", "");
            scale(&mut tool.spec, 0).unwrap();
            let members = vec![member("web", ""), tool, command_of(busy)];
            assert_eq!(order(&Plan::new(members, &files(), &names(""), true)), expected);
        }
    }

    #[test]
    fn cycle_stops_in_one_step() {
        let members = vec![member("a", "b"), member("b", "a"), member("c", "a")];
        assert_eq!(order(&Plan::new(members, &Selection::Whole, &names(""), false)), "c, a b");
    }
}
