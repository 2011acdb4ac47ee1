//! Services.

use std::{collections::BTreeMap, net::IpAddr, sync::Arc};

use super::{Referent, Rule, State, expect_version, not_found, runs};
use crate::{
    command::{Applied, UpdateKind},
    id::{NetworkId, ServiceId},
    object::{JobRuns, Service, UpdateState, UpdateStatus},
    rejected::Rejected,
    spec::{EndpointMode, Field, Invalid, ServiceSpec},
    task_state::Desired,
};

type Vips = BTreeMap<NetworkId, Vec<IpAddr>>;

impl State {
    /// Returns the jobs that run one-off commands of a service.
    pub fn one_offs(&self, of: ServiceId) -> impl Iterator<Item = &Arc<Service>> {
        self.services.of(Referent::OneOff).filter(move |it| it.spec.container.one_off == Some(of))
    }

    pub(super) fn create_service(
        &mut self,
        id: ServiceId,
        spec: &Arc<ServiceSpec>,
        vips: &Vips,
    ) -> Result<Applied, Rejected> {
        self.require_cluster()?;
        self.check_service(None, spec)?;
        if self.services.contains_key(&id) {
            return Err(self.service_exists(id, &spec.name));
        }
        self.take_vips(spec, &Vips::new(), vips)?;
        let service = Service {
            id,
            meta: self.new_meta(),
            spec: Arc::clone(spec),
            previous: None,
            before_adjustment: None,
            spec_version: 1,
            vips: vips.clone(),
            update: None,
            runs: spec.schedule.as_ref().map(|_| JobRuns {
                handled: self.now,
                last: None,
                skipped: None,
            }),
            rebalance: BTreeMap::new(),
            stopped: false,
            started: None,
            next_image: None,
            slot_addresses: BTreeMap::new(),
        };
        self.services.insert_mut(id, Arc::new(service));
        self.fill_routes(spec);
        self.check_affinity(id)?;
        Ok(Applied::of(id))
    }

    pub(super) fn update_service(
        &mut self,
        id: ServiceId,
        expect: Option<u64>,
        spec: &Arc<ServiceSpec>,
        vips: &Vips,
        kind: UpdateKind,
    ) -> Result<Applied, Rejected> {
        let service = self.service(id).ok_or_else(|| not_found("service", id))?.clone();
        expect_version("service", &service.spec.name, expect, service.meta.version)?;
        self.check_service(Some(&service), spec)?;
        self.take_vips(spec, &service.vips, vips)?;
        let mut next = Service::clone(&service);
        next.meta.touch(self.now);
        next.keep_way_back(spec, kind);
        next.spec = Arc::clone(spec);
        next.vips = vips.clone();
        if !spec.has_members() && !service.has_members() {
            next.slot_addresses.clear();
        }
        let old = &service.spec.container;
        if old.image != spec.container.image || old.image_pin != spec.container.image_pin {
            next.next_image = None;
        }
        let replaces = !service.spec.makes_same_tasks(spec);
        if spec.mode.is_job() {
            runs::follow_update(&service, &mut next, kind, self.now);
        } else if replaces {
            next.spec_version = next.meta.version;
            next.rebalance.clear();
        }
        if replaces && kind == UpdateKind::Rollback {
            self.note_taken_back(&service, spec);
        }
        if service.spec.primary_check != spec.primary_check {
            self.pass_on_primary_check(&next);
        }
        if service.spec.routes != spec.routes {
            self.reroute_tasks(&next);
        }
        if service.spec.readiness != spec.readiness || service.spec.job_timeout != spec.job_timeout
        {
            let live = self.tasks_of(id).filter(|task| task.is_live());
            for task in Vec::from_iter(live.map(|task| task.id)) {
                self.change_task(task, |task| {
                    task.readiness = spec.readiness;
                    task.timeout = spec.job_timeout;
                });
            }
        }
        // Docker's client would take the old status for the result of this change.
        let is_rolled_back =
            |status: &mut UpdateStatus| status.state == UpdateState::RollbackCompleted;
        if self.follows(Rule::ChangeClearsRollback) && !service.spec.differs_only_in_deployed(spec)
        {
            next.update.take_if(is_rolled_back);
        }
        if replaces || kind == UpdateKind::Resume {
            let (state, message) = match kind {
                UpdateKind::Update
                | UpdateKind::Resume
                | UpdateKind::Supersede
                | UpdateKind::Amend
                | UpdateKind::Adjust => (UpdateState::Updating, "update in progress"),
                UpdateKind::Rollback => (UpdateState::RollbackStarted, "rollback in progress"),
            };
            let message = message.to_owned();
            let status = UpdateStatus {
                state,
                started: self.now,
                completed: None,
                message,
                pause_after: 0,
                not_rolled_back: String::new(),
            };
            // A job is not rolled out: it runs again.
            next.update = (!spec.mode.is_job()).then_some(status);
        }
        self.services.insert_mut(id, Arc::new(next));
        self.check_affinity(id)?;
        self.end_route_moves(&spec.name);
        self.fill_routes(spec);
        self.release_vips(&service.vips, vips);
        self.drop_unused_contents();
        Ok(Applied::of(id))
    }

    pub(super) fn set_update_status(
        &mut self,
        id: ServiceId,
        expect: Option<u64>,
        status: &UpdateStatus,
    ) -> Result<Applied, Rejected> {
        let applied = self.edit_service(id, |service| {
            expect_version("spec of service", &service.spec.name, expect, service.spec_version)?;
            service.update = Some(status.clone());
            if status.completed.is_some() {
                service.rebalance.clear();
            }
            Ok(())
        })?;
        if status.completed.is_some() && self.follows(Rule::RotationKeepsRelease) {
            self.drop_unused_contents();
        }
        Ok(applied)
    }

    pub(super) fn set_stopped(
        &mut self,
        id: ServiceId,
        stopped: bool,
    ) -> Result<Applied, Rejected> {
        let now = self.now;
        self.edit_service(id, |service| {
            service.stopped = stopped;
            if !stopped && service.runs.is_none() {
                service.started = Some(now);
                // The restart policy applies only to the ends of current tasks.
                service.spec_version = service.meta.version;
            }
            Ok(())
        })
    }

    /// Changes a service that must exist. `change` sees its new version.
    pub(super) fn edit_service(
        &mut self,
        id: ServiceId,
        change: impl FnOnce(&mut Service) -> Result<(), Rejected>,
    ) -> Result<Applied, Rejected> {
        let mut next = Service::clone(self.service(id).ok_or_else(|| not_found("service", id))?);
        next.meta.touch(self.now);
        change(&mut next)?;
        self.services.insert_mut(id, Arc::new(next));
        Ok(Applied::of(id))
    }

    pub(super) fn remove_service(&mut self, id: ServiceId) -> Result<Applied, Rejected> {
        let service = self.service(id).ok_or_else(|| not_found("service", id))?.clone();
        let tasks: Vec<_> = self.tasks_of(id).map(|task| task.id).collect();
        // Removed first, so that its tasks do not drain.
        self.keep_rules(id);
        self.note_removed(service.meta);
        self.services.remove_mut(&id);
        for task in tasks {
            self.stop(task, Desired::Remove)?;
        }
        self.clear_service_of_externals(id);
        self.end_route_moves(&service.spec.name);
        self.drop_unused_contents();
        self.release_vips(&service.vips, &Vips::new());
        Ok(Applied::of(id))
    }

    fn check_service(&self, present: Option<&Service>, spec: &ServiceSpec) -> Result<(), Rejected> {
        let own = present.map(|service| service.id);
        if let Some(other) = self.service_named(&spec.name).filter(|it| Some(it.id) != own) {
            return Err(self.service_exists(other.id, &spec.name));
        }
        self.check_secrets_of(spec)?;
        if let Some(present) = present {
            if present.spec.name != spec.name {
                let reason = "a service cannot be renamed";
                return Err(Invalid::new(Field::Name, &spec.name, reason).into());
            }
            let same =
                std::mem::discriminant(&present.spec.mode) == std::mem::discriminant(&spec.mode);
            if !same {
                let reason = "the mode of a service cannot be changed";
                let hint = format!(
                    "remove it first, which keeps its named volumes: weft service rm {}",
                    spec.name
                );
                return Err(Invalid::new(Field::Mode, "", reason).hint(hint).into());
            }
        }
        self.check_published(own, spec)?;
        self.check_routes(own, spec)?;
        self.check_rules(spec)?;
        self.check_fixed_addresses(own, spec)?;
        for usage in &spec.networks {
            self.network(usage.network)
                .ok_or_else(|| not_found("network", usage.network.short()))?;
            let names = || std::iter::once(&spec.name).chain(&usage.aliases);
            let taken = self.externals().find(|external| {
                external.network == usage.network
                    && names().any(|name| external.name.eq_ignore_ascii_case(name))
            });
            if let Some(external) = taken {
                let (kind, name) = (external.word().to_owned(), external.name.clone());
                return Err(Rejected::Exists { kind, name, id: external.id.short() });
            }
        }
        Ok(())
    }

    fn check_fixed_addresses(
        &self,
        own: Option<ServiceId>,
        spec: &ServiceSpec,
    ) -> Result<(), Rejected> {
        for address in &spec.container.addresses {
            let invalid = |reason: &str, hint| Invalid::new(Field::Ip, address, reason).hint(hint);
            let mut networks = spec.networks.iter().filter_map(|usage| self.network(usage.network));
            let network = networks.find(|it| {
                !self.has_ipam_driver(it.id)
                    && it.subnets.iter().any(|subnet| subnet.can_request(address))
            });
            let network = network.ok_or_else(|| {
                invalid(
                    "is no usable address on a network of the service",
                    "give the network a subnet that contains it",
                )
            })?;
            let mut users = self
                .services
                .of(Referent::FixedAddress(*address))
                .chain(self.services.of(Referent::Address(network.id, *address)));
            if let Some(other) = users.find(|it| Some(it.id) != own) {
                return Err(invalid(
                    &format!("belongs to service {}", other.spec.name),
                    "choose another one",
                )
                .into());
            }
        }
        Ok(())
    }

    fn service_exists(&self, id: ServiceId, name: &str) -> Rejected {
        Rejected::Exists { kind: "service".to_owned(), name: name.to_owned(), id: id.short() }
    }

    /// Takes the addresses of `vips` that are not in `present`. A VIP keeps its address for the
    /// life of the service.
    fn take_vips(
        &mut self,
        spec: &ServiceSpec,
        present: &Vips,
        vips: &Vips,
    ) -> Result<(), Rejected> {
        let wanted = |network: &NetworkId| {
            spec.endpoint_mode == EndpointMode::Vip
                && spec.networks.iter().any(|usage| usage.network == *network)
        };
        let complete = spec.networks.iter().all(|usage| {
            spec.endpoint_mode == EndpointMode::Dnsrr
                || vips.contains_key(&usage.network)
                || self.has_ipam_driver(usage.network)
        });
        if !complete || !vips.keys().all(wanted) {
            return Err(Rejected::Forbidden {
                what: format!("service {} is rejected", spec.name),
                why: "its virtual addresses do not match its networks".to_owned(),
                hint: String::new(),
            });
        }
        for (network, addresses) in vips {
            if present.get(network) != Some(addresses) {
                self.take_addresses(*network, addresses)?;
            }
        }
        Ok(())
    }

    fn release_vips(&mut self, before: &Vips, after: &Vips) {
        for (network, addresses) in before {
            if after.get(network) != Some(addresses) {
                self.release_addresses(*network, addresses);
            }
        }
    }

    /// Chooses virtual addresses for `spec`, and keeps those of `present`. Addresses of plugins
    /// follow later, by [`Command::SetVip`](crate::Command::SetVip).
    pub fn choose_vips(&self, spec: &ServiceSpec, present: &Vips) -> Result<Vips, Rejected> {
        if spec.endpoint_mode == EndpointMode::Dnsrr {
            return Ok(Vips::new());
        }
        spec.networks
            .iter()
            .filter(|it| present.contains_key(&it.network) || !self.has_ipam_driver(it.network))
            .map(|usage| {
                let addresses = match present.get(&usage.network) {
                    Some(addresses) => addresses.clone(),
                    None => self.choose_addresses(usage.network)?,
                };
                Ok((usage.network, addresses))
            })
            .collect()
    }
}

impl Service {
    /// Sets the targets of later rollbacks, before the spec changes to `new`.
    fn keep_way_back(&mut self, new: &ServiceSpec, kind: UpdateKind) {
        let old = Arc::clone(&self.spec);
        let is_change = !old.differs_only_in_deployed(new);
        let replaces = !old.makes_same_tasks(new);
        // Undoing an adjustment must not end the automatic rollback of the update around it.
        let undoes_adjustment = kind == UpdateKind::Rollback
            && !replaces
            && self.before_adjustment.is_some()
            && self.release_on_trial().is_some();
        match if undoes_adjustment { UpdateKind::Adjust } else { kind } {
            UpdateKind::Update | UpdateKind::Rollback if is_change => {
                self.previous = Some(old);
                self.before_adjustment = None;
            }
            kind @ (UpdateKind::Amend | UpdateKind::Adjust) if is_change => {
                if let Some(previous) = &mut self.previous {
                    Arc::make_mut(previous).amend(&old, new);
                }
                self.before_adjustment = (kind == UpdateKind::Adjust).then_some(old);
            }
            UpdateKind::Supersede if replaces => self.before_adjustment = None,
            _ => {}
        }
    }
}
