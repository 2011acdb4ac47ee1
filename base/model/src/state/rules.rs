//! The rules that apply to each task.

use std::sync::Arc;

use super::State;
use crate::{
    id::ServiceId,
    object::Task,
    rejected::Rejected,
    spec::{
        Driver, Invalid, ServiceSpec,
        rules::{NetworkRules, Rule, RulePeer, RulePorts},
    },
};

impl State {
    /// Returns the rules that are enforced for a task.
    pub(crate) fn rules_of(&self, task: &Task) -> Option<Arc<NetworkRules>> {
        let mut rules = self.listed_rules(task);
        if self.leaves_only_by_ingress(task) {
            Arc::make_mut(rules.get_or_insert_default()).egress.get_or_insert_default();
        }
        if task.container.is_confined() {
            let ports =
                Vec::from_iter(task.container.listed(crate::team::NODE_PORTS).flat_map(str::parse));
            Arc::make_mut(rules.get_or_insert_default()).confine(&ports);
        }
        rules
    }

    /// Returns whether a task has only internal networks, but for the one that brings it visitors.
    fn leaves_only_by_ingress(&self, task: &Task) -> bool {
        let networks = || task.networks.iter().filter_map(|usage| self.network(usage.network));
        let mut own = networks().filter(|network| !network.spec.ingress).peekable();
        networks().any(|network| network.spec.ingress)
            && own.peek().is_some()
            && own.all(|network| network.spec.internal && network.spec.driver == Driver::Overlay)
    }

    /// Returns the rules of a namespace or machine that answers for a service. It has other ways out, so
    /// it gets no egress rules.
    pub(crate) fn rules_of_attachment(
        &self,
        service: &crate::Service,
    ) -> Option<Arc<NetworkRules>> {
        let rules = Some(&service.spec.rules).filter(|rules| rules.is_enforced())?;
        let mut accept = rules.accept.clone()?;
        accept.extend(self.device_rules(&service.spec.name));
        Some(Arc::new(NetworkRules { accept: Some(accept), ..NetworkRules::default() }))
    }

    fn listed_rules(&self, task: &Task) -> Option<Arc<NetworkRules>> {
        let Some(service) = self.service(task.service) else { return task.last_rules.clone() };
        let owner = service.spec.container.one_off.and_then(|id| self.service(id));
        let is_of_previous = match owner {
            Some(owner) => owner.specs_in_use().count() > 1,
            None => task.spec_version != service.spec_version,
        };
        let service = owner.unwrap_or(service);
        let spec = Some(&service.spec).filter(|it| it.rules.is_enforced())?;
        // The program that an update has yet to replace may need what the new one does not.
        let earlier = service
            .previous
            .as_ref()
            .filter(|it| is_of_previous && it.rules != spec.rules && !it.makes_same_tasks(spec));
        let mut rules =
            earlier.map_or_else(|| spec.rules.clone(), |it| it.rules.union(&spec.rules));
        if let Some(accept) = &mut rules.accept {
            accept.extend(self.device_rules(&task.service_name));
            accept.extend(self.rules_for_leavers(spec).cloned());
        }
        rules.is_enforced().then(|| Arc::new(rules))
    }

    /// Describes the dangers to the data and the rules of a service, each with a hint.
    pub fn hazards(&self, service: &crate::Service) -> Vec<(String, String)> {
        let mut all = self.volume_disputes(&service.spec);
        let is_stuck = || {
            service.update_in_progress().is_some()
                && self
                    .tasks_of(service.id)
                    .any(|task| task.stuck.as_ref().is_some_and(|stuck| !stuck.hint.is_empty()))
        };
        let paused = service.previous.as_ref().filter(|previous| {
            (service.is_paused() || is_stuck()) && !previous.makes_same_tasks(&service.spec)
        });
        let lacking = paused.into_iter().flat_map(|previous| {
            let is_free = service.spec.container.is_confined() && !previous.container.is_confined();
            let of_rules = crate::spec::guard::wider(&service.spec.rules, &previous.rules)
                .into_iter()
                .map(|(_, text)| text);
            of_rules.chain(is_free.then(|| "may exceed the limits of users".to_owned()))
        });
        for text in lacking {
            let old = self
                .tasks_of(service.id)
                .filter(|task| task.is_live() && task.spec_version != service.spec_version);
            let names = Vec::from_iter(old.map(|task| task.name())).join(", ");
            if !names.is_empty() {
                let hint =
                    "finish the update, or roll it back and change only the rules".to_owned();
                all.push((
                    format!(
                        "the new rules are not in force until the update goes on: {names} {text}"
                    ),
                    hint,
                ));
            }
        }
        all
    }

    /// Returns the permissions of devices for a service, as rules of that service.
    pub fn device_rules(&self, service: &str) -> Vec<Rule> {
        let mut rules = Vec::new();
        for external in self.externals() {
            let allowed = external.wanted_device().into_iter().flat_map(|it| &it.allow);
            for (_, ports) in allowed.filter(|(name, _)| name.eq_ignore_ascii_case(service)) {
                let each =
                    ports.iter().map(|&(protocol, port)| RulePorts::Range(protocol, port, port));
                let rule = |ports| Rule {
                    peer: RulePeer::Name(external.name.to_ascii_lowercase()),
                    ports,
                };
                rules.extend(each.chain(ports.is_empty().then_some(RulePorts::All)).map(rule));
            }
        }
        rules
    }

    /// Copies the rules of a service that is about to be removed to its tasks.
    pub(super) fn keep_rules(&mut self, service: ServiceId) {
        let kept = self.tasks_of(service).filter_map(|it| {
            Some(Task { last_rules: Some(self.listed_rules(it)?), ..Task::clone(it) })
        });
        for task in Vec::from_iter(kept) {
            self.tasks.insert_mut(task.id, Arc::new(task));
        }
    }

    pub(super) fn check_rules(&self, spec: &ServiceSpec) -> Result<(), Rejected> {
        let mut networks = spec.networks.iter().filter_map(|it| self.network(it.network));
        let unfiltered = networks.find(|it| it.spec.driver != Driver::Overlay);
        let Some((field, network)) = spec.rules.field().zip(unfiltered) else { return Ok(()) };
        let reason = format!("network {} cannot be filtered", network.spec.name);
        Err(Invalid::new(field, "", reason)
            .hint("a service with rules may only be on overlay networks")
            .into())
    }
}
