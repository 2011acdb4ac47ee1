//! Makes the job for a one-off command from the spec of a service.

use std::{collections::BTreeMap, sync::Arc};

use tonic::Status;
use weft_manager_controller::{hold, ids::IdSource, templates};
use weft_model::{
    Command, Service, ServiceId, State,
    spec::{
        AfterExit, ContainerSpec, EndpointMode, Mode, Mount, NetworkUse, RestartCondition,
        RestartPolicy, ServiceSpec,
    },
    stack,
};
use weft_proto::{
    convert::{container, service::service as to_wire, status::invalid},
    v1,
};

use super::{
    Api,
    service_spec::{Source, parse_spec},
};
use crate::{admit::Origin, resolve, shared::named};

pub(super) async fn run(
    api: &Api,
    request: &v1::RunCommandRequest,
) -> Result<v1::RunServiceResponse, Status> {
    let choice = |state: &State, ids: &mut dyn IdSource| {
        let (service, id) =
            (resolve::service(state, &request.service)?, ServiceId::from_bytes(ids.bytes()));
        // A release that is held back may lack its migration.
        let serving = service.previous.as_ref().filter(|_| hold::is_held(state, &service));
        let given =
            request.spec.as_ref().map(|wire| given_spec(state, &service, wire)).transpose()?;
        let of = given.as_ref().or(serving).unwrap_or(&service.spec);
        let name = format!("{:.45}-run-{}", of.name, id.short());
        let mut spec = ServiceSpec {
            labels: of_stack(&of.labels),
            registry_auth: of.registry_auth.clone(),
            mode: Mode::ReplicatedJob { completions: 1, max_concurrent: 0 },
            networks: of
                .networks
                .iter()
                .map(|it| NetworkUse { network: it.network, aliases: Vec::new() })
                .collect(),
            endpoint_mode: EndpointMode::Dnsrr,
            restart: RestartPolicy {
                condition: RestartCondition::None,
                ..RestartPolicy::default()
            },
            placement: of.placement.clone(),
            rules: of.rules.clone(),
            default_network: of.default_network,
            in_project: given.is_some() && of.in_project,
            ..ServiceSpec::replicated(&name, 1, container_of(&service, &of.container, request)?)
        };
        // The command is like the job's next run.
        if given.is_none() && of.mode.is_job() {
            state.take_newest_secrets(&mut spec);
        }
        state.choose_default_network(&mut spec, Some(of));
        state.confine(&mut spec);
        Ok(Command::CreateService { id, spec: Arc::new(spec), vips: BTreeMap::new() })
    };
    let (id, state) = api
        .manager()?
        .having_images(&request.image_configs)
        .decide(named(request)?, choice)
        .await?;
    Ok(v1::RunServiceResponse { service: Some(to_wire(&state, &*resolve::service(&state, &id)?)) })
}

/// Returns the settings that the service would have after a deployment of `wire`.
fn given_spec(
    state: &State,
    service: &Service,
    wire: &v1::ServiceSpec,
) -> Result<Arc<ServiceSpec>, Status> {
    let present = &service.spec;
    if wire.name != present.name || stack::name(&wire.labels) != stack::name(&present.labels) {
        return Err(Status::invalid_argument(
            "the spec must have the name and the stack of the service",
        ));
    }
    let project = state.stack_services(stack::name(&present.labels).unwrap_or_default());
    let origin = Origin::Written(project.map(|member| member.spec.name.clone()).collect());
    let mut spec = parse_spec(state, wire, Source::File(&origin))?;
    if spec.container.image == present.container.image && spec.container.image_pin.is_none() {
        spec.container.image_pin.clone_from(&present.container.image_pin);
    }
    if wire.registry_credentials.is_none() {
        spec.registry_auth.clone_from(&present.registry_auth);
    }
    Ok(Arc::new(spec))
}

fn container_of(
    service: &Service,
    of: &ContainerSpec,
    request: &v1::RunCommandRequest,
) -> Result<ContainerSpec, Status> {
    let v1::RunCommandRequest { args, entrypoint, user, workdir, env, tty, stdin, .. } =
        request.clone();
    let health = Some(v1::Health { test: vec!["NONE".to_owned()], ..Default::default() });
    let unchecked = container::spec_of(&v1::ContainerSpec { health, ..container::spec(of) });
    let mut spec = ContainerSpec {
        one_off: Some(service.id),
        detached: request.detach.then_some(if request.remove {
            AfterExit::Remove
        } else {
            AfterExit::Keep
        }),
        health: unchecked.map_err(|error| invalid(&error))?.health,
        labels: of_stack(&of.labels),
        // Others would reach the command under the names and addresses of the service.
        hostname: String::new(),
        hostname_template: String::new(),
        addresses: Vec::new(),
        user: if user.is_empty() { of.user.clone() } else { user },
        workdir: if workdir.is_empty() { of.workdir.clone() } else { workdir },
        tty,
        open_stdin: stdin,
        ..of.clone()
    };
    if !args.is_empty() || !entrypoint.is_empty() {
        spec.args = args;
    }
    if !entrypoint.is_empty() {
        spec.entrypoint = entrypoint;
    }
    spec.env.retain(|old| env.iter().all(|new| new.split('=').next() != old.split('=').next()));
    spec.env.extend(env.iter().map(|pair| stack::literal(pair)));
    for mount in &mut spec.mounts {
        // It belongs to one container. The command could be a second database on the same files.
        // `service run` with a command of its own keeps it, as scripts for backups expect.
        if let Mount::Volume { name, labels, .. } = mount
            && (request.spec.is_some()
                || (request.args.is_empty() && request.entrypoint.is_empty()))
            && labels.remove(stack::UNNAMED).is_some()
        {
            name.clear();
        }
        if let Mount::Volume { name: source, .. } | Mount::Bind { source, .. } = mount
            && let Some(expanded) = templates::in_slot(source, service, 1)
        {
            *source = expanded;
        }
    }
    Ok(spec)
}

/// Other labels could make a proxy send requests to the command.
fn of_stack(labels: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    [stack::NAMESPACE, weft_model::team::CONFINED]
        .iter()
        .filter_map(|key| labels.clone().remove_entry(*key))
        .collect()
}
