//! Decides a deployment: compares each object with the one of its name in the cluster.

use std::{collections::BTreeSet, sync::Arc};

use tonic::{Code, Status};
use weft_manager_controller::{
    crowding, hold, hosts,
    ids::IdSource,
    inherit, members,
    route_moves::{self, Fate},
    volumes::notices,
};
use weft_model::{
    Command, Network, Service, State, Time,
    command::UpdateKind,
    spec::{NetworkSpec, PoolSpec, PublishMode, Reservations},
    stack,
};
use weft_proto::{
    convert::{
        self,
        status::{hinted, invalid},
    },
    v1::{
        self,
        StackAction::{Create, Update},
    },
    well_known::FieldMask,
};

use super::{Draft, change, routes::Heir, unknown_fields};
use crate::{
    admit::Origin,
    api::{
        by_hand,
        networks::{self, Allocated},
        owner::{EXTERNAL, check_owner},
        plan, route_certificates, routes, services,
    },
    store::MAX_PROPOSAL_BYTES,
};

impl Draft {
    pub(super) fn deploy(
        &mut self,
        request: &v1::DeployStackRequest,
        origin: &Origin,
        ids: &mut dyn IdSource,
        allocated: &Allocated,
    ) -> Result<(), Status> {
        let names = names(request)?;
        let one_offs = self.state.services().filter(|it| it.spec.container.one_off.is_some());
        let one_offs = Vec::from_iter(one_offs.map(|it| it.id.to_string()));
        let obsolete = |object: &v1::StackChange| {
            let is_left_out = object.kind == "service" && request.left_out.contains(&object.name);
            !request.prune.is_empty()
                && !is_left_out
                && !one_offs.contains(&object.id)
                && !names.contains(&key(&object.kind, &object.name))
        };
        let unknown_fields::Completed { specs, notices: mut adapted } =
            unknown_fields::keep(&self.state, request)
                .map_err(|error| convert::status::invalid(&error))?;
        if let Some(project) = request
            .services
            .iter()
            .find(|spec| spec.in_project)
            .and_then(|spec| stack::name(&spec.labels))
        {
            self.adopt_hosts(project)?;
        }
        let fate = |holder: &Service| {
            let (name, stack) = (&holder.spec.name, stack::name(&holder.spec.labels));
            if names.contains(&key("service", name)) {
                if request.no_recreate { Fate::Untouched } else { Fate::Updated }
            } else if stack == Some(&request.prune) && !request.left_out.contains(name) {
                Fate::Removed
            } else {
                Fate::Untouched
            }
        };
        self.move_routes(&Vec::from_iter(specs.iter().map(heir)), &fate)?;
        // A renamed service needs the ports of its predecessor.
        self.remove(&request.prune, |object| object.kind == "service" && obsolete(object))?;
        for wire in ordered_networks(request) {
            self.network(wire, ids, allocated).map_err(about("network", &wire.name))?;
        }
        // The services of the request get new contents together with their other changes.
        let is_deployed = |user: &Service| names.contains(&key("service", &user.spec.name));
        for wire in &request.secrets {
            self.secret(wire, request, is_deployed, ids)
                .map_err(about(kind_of(wire), &wire.name))?;
        }
        self.check_size()?;
        let before = self.state.clone();
        self.services(&specs, request, services::Source::File(origin), ids)?;
        self.bind_hosts(request)?;
        self.start_deployed(&before, request)?;
        self.stage(&before, request)?;
        let mut terms = route_certificates::terms(&before);
        let mut firewalls = routes::firewalls(&before);
        // Only now, because services may share a volume.
        for change in self.changes.iter_mut().filter(|change| change.kind == "service") {
            if let Some(service) = change.id.parse().ok().and_then(|id| self.state.service(id)) {
                change.notices = notices::of_service(&self.state, service);
                change.notices.extend(hosts::notices::of_service(&self.state, service));
                if before.service(service.id).is_some_and(|old| old.started != service.started) {
                    change.notices.extend(inherit::notices(&self.state, service));
                }
                change.notices.extend(members::notices(&self.state, service));
                change.notices.extend(crowding::notice(&self.state, service));
                change
                    .notices
                    .extend(weft_model::access::unmatched_rules(&self.state, &service.spec));
                change.notices.extend(
                    service.spec.new_limits(before.service(service.id).map(|old| &*old.spec)),
                );
                change.notices.extend(weft_manager_controller::plain::notice(&self.state, service));
                change
                    .notices
                    .extend(weft_manager_controller::affinity::notices(&self.state, service));
                change.notices.extend(adapted.remove(&change.name).into_iter().flatten());
                let ports = &service.spec.ports;
                change.notices.extend(convert::port::passed_firewalls(&self.state, ports));
                change.notices.extend(terms.take_if(|_| route_certificates::are_ordered(service)));
                change.notices.extend(firewalls.take_if(|_| !service.spec.routes.is_empty()));
            }
        }
        // Otherwise a client that meant to remove a setting would only print "No changes".
        for (name, notices) in adapted {
            if let Some(service) = self.state.service_named(&name).filter(|_| !notices.is_empty()) {
                let (id, note) =
                    (service.id.to_string(), "no change; keeps newer settings".to_owned());
                self.changes.push(v1::StackChange {
                    id,
                    note,
                    notices,
                    ..change(Update, "service", &name)
                });
            }
        }
        self.remove(&request.prune, obsolete)?;
        if request.refuse_if_stuck && !request.plan {
            self.refuse_if_stuck(&before)?;
        }
        Ok(())
    }

    /// Limits the updates to their canaries, and runs failed jobs again if others wait for them.
    fn stage(&mut self, before: &State, request: &v1::DeployStackRequest) -> Result<(), Status> {
        let state = self.state.clone();
        for service in request.services.iter().filter_map(|it| state.service_named(&it.name)) {
            let is_changed = !request.no_recreate && before.service(service.id) != Some(service);
            if let Some(pause) =
                services::pause_after(service, request.pause_after).filter(|_| is_changed)
            {
                self.apply_silently(pause)?;
            }
            if service.spec.mode.is_job()
                && service.spec.name != request.run_of
                && hold::failure(&state, service).is_some()
                && hold::is_awaited(&state, service)
            {
                let note = "runs again after its failure".to_owned();
                self.apply(
                    Command::RunJob { id: service.id, due: None },
                    v1::StackChange { note, ..change(Update, "service", &service.spec.name) },
                )?;
            }
        }
        Ok(())
    }

    pub(super) fn note_certificates(&mut self, now: Time) {
        for change in self.changes.iter_mut().filter(|change| change.kind == "service") {
            if let Some(service) = self.state.service_named(&change.name) {
                change.notices.extend(route_certificates::notices(&self.state, service, now));
            }
        }
    }

    /// Refuses a deployment with an update that cannot begin.
    fn refuse_if_stuck(&self, before: &State) -> Result<(), Status> {
        let changed = before.changed_services(&self.state);
        let occupies = |service: &Service| {
            service.spec.reservations != Reservations::default()
                || service.spec.ports.iter().any(|port| port.mode == PublishMode::Host)
        };
        let occupying: Vec<_> =
            changed.iter().filter_map(|pair| pair.old).filter(|old| occupies(old)).collect();
        for (old, new) in changed.iter().filter_map(|pair| pair.both()) {
            // The change of another service may make room.
            if !occupies(new) || occupying.iter().all(|other| other.id == old.id) {
                plan::refuse_if_stuck(&self.state, old)
                    .map_err(about("service", &old.spec.name))?;
            }
        }
        Ok(())
    }

    /// Names the usual cause of a log entry that is too large.
    fn check_size(&self) -> Result<(), Status> {
        let sizes = self.commands.iter().map(|command| match command {
            Command::CreateSecret { data, .. } | Command::UpdateSecret { data: Some(data), .. } => {
                data.bytes().len()
            }
            _ => 0,
        });
        let size: usize = sizes.sum();
        if size < MAX_PROPOSAL_BYTES {
            return Ok(());
        }
        let message = format!(
            "the changed secrets and configs have {size} bytes, limit {MAX_PROPOSAL_BYTES}"
        );
        let hint = "store the largest ones first: weft config create|update STACK_NAME FILE";
        Err(hinted(Code::InvalidArgument, message, Some(hint)))
    }

    fn network(
        &mut self,
        wire: &v1::NetworkSpec,
        ids: &mut dyn IdSource,
        allocated: &Allocated,
    ) -> Result<(), Status> {
        let spec = convert::network::spec_of(wire).map_err(|error| invalid(&error))?;
        spec.check().map_err(|error| invalid(&error))?;
        let present = self.state.networks().find(|one| one.spec.name == spec.name).cloned();
        let Some(present) = present else {
            let command = networks::create(&self.state, &spec, ids, allocated)?;
            return self.apply(command, change(Create, "network", &spec.name));
        };
        check_owner(&present.spec.labels, &spec.labels, EXTERNAL)?;
        network_difference(&present, &spec).map_or(Ok(()), |key| Err(immutable(key)))
    }

    fn services(
        &mut self,
        all: &[v1::ServiceSpec],
        request: &v1::DeployStackRequest,
        source: services::Source<'_>,
        ids: &mut dyn IdSource,
    ) -> Result<(), Status> {
        let mut all: Vec<_> = all.iter().collect();
        // Given addresses and ports come before those that are chosen.
        all.sort_by_key(|wire| {
            (
                wire.container.iter().all(|it| it.addresses.is_empty()),
                wire.ports.iter().any(|port| port.published_port == 0),
            )
        });
        let mut deploy = |wire: &v1::ServiceSpec| self.service(wire, source, request, ids);
        // A service gets a second try, because a later one may give up the port that it needs.
        all.retain(|wire| deploy(wire).is_err());
        all.iter().try_for_each(|wire| deploy(wire).map_err(about("service", &wire.name)))
    }

    fn service(
        &mut self,
        wire: &v1::ServiceSpec,
        source: services::Source<'_>,
        deployment: &v1::DeployStackRequest,
        ids: &mut dyn IdSource,
    ) -> Result<(), Status> {
        let present =
            self.state.service_named(&wire.name).filter(|one| one.spec.name == wire.name).cloned();
        let Some(present) = present else {
            let command = services::create(&self.state, wire, source, ids)?;
            return self.apply(command, change(Create, "service", &wire.name));
        };
        check_owner(&present.spec.labels, &wire.labels, "choose another name")?;
        let force = deployment.recreate.contains(&wire.name);
        let mut wire = wire.clone();
        wire.routes.extend(route_moves::leaving(&self.state, &present).map(convert::route::spec));
        let request = v1::UpdateServiceRequest { force, ..replacement(wire.clone()) };
        if self.is_same_file_for_user(&present, &request, source) {
            return Ok(());
        }
        let mut command = services::requested_update(&self.state, &present, &request, source)?;
        let mut change = change(Update, "service", &wire.name);
        if let Command::UpdateService { spec, kind, .. } = &mut command {
            Arc::make_mut(spec).deployed.clear();
            // A service without replicas has nothing to keep.
            if deployment.no_recreate && present.spec.mode.replicas() != Some(0) {
                return self.keep(&present, spec, deployment);
            }
            if *kind == UpdateKind::Resume {
                change.note = "resumes its paused update".to_owned();
            } else if *spec == present.spec {
                // An update without changes would lose the previous spec, and with it the rollback.
                return Ok(());
            }
            // The file has taken over the changes that were made by hand.
            if *kind != UpdateKind::Resume && spec.differs_only_in_deployed(&present.spec) {
                return self.apply_silently(command).map(drop);
            }
            change.fields = plan::changes(&self.state, &present.spec, spec);
            change.undone = by_hand::undone(&self.state, &present.spec, spec, &change.fields);
            let is_scheduled = spec.schedule.is_some() || present.spec.schedule.is_some();
            // Running tasks get a changed check.
            let mut compared = std::sync::Arc::clone(spec);
            std::sync::Arc::make_mut(&mut compared)
                .primary_check
                .clone_from(&present.spec.primary_check);
            if !is_scheduled && !compared.makes_same_tasks(&present.spec) {
                change.note = "replaces its tasks".to_owned();
            }
        }
        self.apply(command, change)
    }

    /// Returns whether a user repeats an administrator's service, and it differs only in being part of a
    /// project. The user may not change its tasks, so it stays as it is.
    fn is_same_file_for_user(
        &self,
        present: &Service,
        request: &v1::UpdateServiceRequest,
        source: services::Source<'_>,
    ) -> bool {
        if self.state.grant().is_none() || present.spec.container.is_confined() {
            return false;
        }
        let unlimited = self.state.clone().without_grant();
        let Ok(Command::UpdateService { spec, .. }) =
            services::requested_update(&unlimited, present, request, source)
        else {
            return false;
        };
        !spec.makes_same_tasks(&present.spec)
            && hosts::project::differ_only_in_project(&present.spec, &spec)
    }
}

/// Given subnets come first, so that none of them is chosen for another network.
fn ordered_networks(request: &v1::DeployStackRequest) -> Vec<&v1::NetworkSpec> {
    let mut networks: Vec<_> = request.networks.iter().collect();
    networks.sort_by_key(|wire| wire.ipam.is_empty());
    networks
}

/// Returns the networks in the order of their creation. The decision reports the invalid ones.
pub(super) fn valid_networks(request: &v1::DeployStackRequest) -> Vec<NetworkSpec> {
    let specs = ordered_networks(request).into_iter().map(convert::network::spec_of);
    specs.flatten().filter(|spec| spec.check().is_ok()).collect()
}

/// The decision reports invalid routes and ports.
fn heir(wire: &v1::ServiceSpec) -> Heir<'_> {
    Heir {
        name: &wire.name,
        routes: convert::route::specs_of(&wire.routes).unwrap_or_default(),
        published_ports: wire
            .ports
            .iter()
            .flat_map(|port| port.published_port.try_into())
            .collect(),
    }
}

/// Returns the update that replaces a whole spec.
fn replacement(spec: v1::ServiceSpec) -> v1::UpdateServiceRequest {
    // `*` alone would keep these settings when their keys are removed from the file.
    let paths = ["*", "named_ports", "prefer_near", "routes", "schedule"];
    let update_mask = Some(FieldMask { paths: paths.map(str::to_owned).into() });
    v1::UpdateServiceRequest {
        spec: Some(spec),
        update_mask,
        schema_level: convert::level::LEVEL,
        ..Default::default()
    }
}

pub(super) fn kind_of(secret: &v1::SecretSpec) -> &'static str {
    if secret.kind() == v1::SecretKind::Config { "config" } else { "secret" }
}

fn key(kind: &str, name: &str) -> String {
    format!("{kind} {name}")
}

/// Returns the keys of all objects in a request.
fn names(request: &v1::DeployStackRequest) -> Result<BTreeSet<String>, Status> {
    let networks = request.networks.iter().map(|wire| ("network", &wire.name));
    let secrets = request.secrets.iter().map(|wire| (kind_of(wire), &wire.name));
    let services = request.services.iter().map(|wire| ("service", &wire.name));
    let mut names = BTreeSet::new();
    for (kind, name) in networks.chain(secrets).chain(services) {
        if !names.insert(key(kind, name)) {
            return Err(about(kind, name)(Status::invalid_argument("is given twice")));
        }
    }
    Ok(names)
}

/// Puts the object in front of the message of an error.
pub(super) fn about(kind: &str, name: &str) -> impl Fn(Status) -> Status {
    move |status| convert::details::with_subject(&status, format!("{kind} {name:.100}"))
}

pub(super) fn immutable(key: &str) -> Status {
    let hint = "give it another `name`, and deploy with --prune";
    hinted(Code::FailedPrecondition, format!("`{key}` cannot be changed"), Some(hint))
}

/// Returns the key of the first setting in which a network does not do what is wanted.
fn network_difference(network: &Network, wanted: &NetworkSpec) -> Option<&'static str> {
    let has = |pool: &PoolSpec| {
        network.subnets.iter().any(|subnet| {
            pool.subnet.is_none_or(|cidr| cidr == subnet.cidr)
                && pool.gateway.is_none_or(|gateway| gateway == subnet.gateway)
                && pool.range.is_none_or(|range| range == subnet.range)
                && pool.auxiliary == subnet.auxiliary
        })
    };
    let options = |spec: &NetworkSpec| {
        let mut others = spec.options.clone();
        others.remove("encrypted");
        (spec.encrypted().unwrap_or(network.encrypted), others)
    };
    let present = &network.spec;
    let same = [
        ("driver", (present.driver, &present.plugin) == (wanted.driver, &wanted.plugin)),
        ("driver_opts", options(present) == options(wanted)),
        ("internal", present.internal == wanted.internal),
        ("attachable", present.attachable == wanted.attachable),
        ("enable_ipv6", present.wants_ipv6() == wanted.wants_ipv6()),
        ("ipam", wanted.pools.iter().all(has) && present.ipam_driver == wanted.ipam_driver),
    ];
    same.into_iter().find(|(_, same)| !same).map(|(key, _)| key)
}
