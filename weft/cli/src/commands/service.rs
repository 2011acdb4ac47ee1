//! `weft service ...`

use tonic::Code;
use weft_client::{Client, call, pages, request_id, retry};
use weft_docker_types::{
    filter::lists::{self, ShownTask},
    json::{self as docker, Trunc, schedule::Runs, task::Resolve},
    row::{Columns, Row},
    text::escape::what,
};
use weft_model::spec::UnusedLog;
use weft_operations::condition;
use weft_proto::{convert::access::OPEN_ACCESS, v1, well_known::FieldMask};

use super::{
    Context,
    converge::{self, Goal, Target},
    details,
    image::pin::{self, ImageOptions},
    logs, network,
    notices::{self, each_with_notices, print_notices, warn},
    service_actions, service_plan, service_spec, service_stats, style, unnamed_volumes,
};
use crate::{
    args::{
        ListArgs,
        rollout::WaitArgs,
        service::{
            ServiceChanges, ServiceCommand, ServiceCreateArgs, ServiceInspectArgs, ServicePsArgs,
            ServiceRollbackArgs, ServiceScaleArgs, ServiceUpdateArgs,
        },
        target::OWN,
    },
    error::{CliError, Result},
    output::list,
};

/// Runs a service command. The futures that hold several specs are boxed, because each caller
/// would have copies of them on its stack.
pub async fn run(client: &Client, command: ServiceCommand, context: &mut Context<'_>) -> Result {
    match command {
        ServiceCommand::Create(args) => Box::pin(create(client, &args, context)).await,
        ServiceCommand::Ls(args) => ls(client, &args, context).await,
        ServiceCommand::Ps(args) => ps(client, &args, context).await,
        ServiceCommand::Inspect(args) => inspect_services(client, &args, context).await,
        ServiceCommand::Update(args) => Box::pin(update(client, &args, context)).await,
        ServiceCommand::Scale(args) => Box::pin(scale(client, &args, context)).await,
        ServiceCommand::Rollback(args) => Box::pin(rollback(client, &args, context)).await,
        ServiceCommand::Run(args) => Box::pin(service_actions::run(client, &args, context)).await,
        ServiceCommand::Rebalance(args) => {
            Box::pin(service_actions::rebalance(client, &args, context)).await
        }
        ServiceCommand::Logs(args) => {
            logs::services(
                client,
                &what("service logs", &args.target),
                vec![args.target.clone()],
                &args.flags,
                context,
            )
            .await
        }
        ServiceCommand::Stats(args) => service_stats::run(client, &args, context).await,
        ServiceCommand::Rm(args) => {
            unnamed_volumes::of_services(client, args.services.clone(), context).await?;
            let remove = async |name: &str| remove(client, name).await;
            each_with_notices(&args.services, remove, context).await
        }
    }
}

/// Generates a name for a service without one.
fn random_name() -> String {
    const LEFT: [&str; 16] = [
        "amber", "brave", "calm", "dry", "early", "fair", "glad", "high", "idle", "keen", "light",
        "mild", "neat", "old", "quiet", "warm",
    ];
    const RIGHT: [&str; 16] = [
        "bobbin", "braid", "cloth", "cotton", "fibre", "fleece", "heddle", "hemp", "knot", "lace",
        "linen", "loom", "reed", "silk", "thread", "wool",
    ];
    let random = rand::random::<u32>();
    let (left, right) = (LEFT[random as usize % 16], RIGHT[random as usize / 16 % 16]);
    format!("{left}_{right}_{:04x}", random >> 16)
}

async fn create(client: &Client, args: &ServiceCreateArgs, context: &mut Context<'_>) -> Result {
    let mut spec = service_spec::create(args, &random_name())?;
    let what = what("service create", &spec.name);
    warn_of_unused(&spec, context)?;
    let options = ImageOptions::of_new(pin::image_of(&spec), args.settings.pin, context);
    options.apply(&mut spec);
    let request = v1::CreateServiceRequest {
        spec: Some(spec),
        lookup: Some(options.lookup),
        deployed_with: Vec::new(),
        keep_rules: false,
        request_id: request_id(),
    };
    let answer = call!(client, &what, services.create(request))?;
    let service = answer.service.unwrap_or_default();
    context.line(&service.id)?;
    wait_converged(client, service, None, Goal::Converge, args.wait, context).await
}

/// Names the log settings that have no effect.
fn warn_of_unused(spec: &v1::ServiceSpec, context: &mut Context<'_>) -> Result {
    let logs = spec.container.iter().flat_map(|container| &container.log);
    logs.flat_map(|log| UnusedLog::among(&log.driver, &log.options).warnings())
        .try_for_each(|warning| warn(&warning, context))
}

/// Names the volumes without a name that the tasks of a service have.
async fn warn_of_unnamed(
    client: &Client,
    before: &v1::Service,
    context: &mut Context<'_>,
) -> Result {
    unnamed_volumes::of_services(client, vec![before.id.clone()], context).await?;
    notices::release(context)
}

/// Waits until the service has converged, unless `--detach` is given.
async fn wait_converged(
    client: &Client,
    service: v1::Service,
    before: Option<&v1::Service>,
    goal: Goal,
    wait: WaitArgs,
    context: &mut Context<'_>,
) -> Result {
    // Also flushes the results before progress is printed to standard error.
    print_notices(&service.notices, context)?;
    if wait.detach {
        return Ok(());
    }
    converge::wait(client, vec![Target::new(service, before, goal)], wait.quiet, context).await
}

async fn ls(client: &Client, args: &ListArgs, context: &mut Context<'_>) -> Result {
    print_services(client, all(client, "service ls").await?, args, context).await
}

/// Returns the table of services, with the further columns that some row has.
fn columns(rows: &[Row]) -> Columns {
    const ID: (&str, &str) = ("ID", "ID");
    const NAME: (&str, &str) = ("Name", "NAME");
    const MODE: (&str, &str) = ("Mode", "MODE");
    const REPLICAS: (&str, &str) = ("Replicas", "REPLICAS");
    const IMAGE: (&str, &str) = ("Image", "IMAGE");
    const PORTS: (&str, &str) = ("Ports", "PORTS");
    const LAST: (&str, &str) = ("LastRun", "LAST RUN");
    const NEXT: (&str, &str) = ("NextRun", "NEXT RUN");
    const UPDATE: (&str, &str) = ("Update", "UPDATE");
    let has = |(key, _): (&str, &str)| rows.iter().any(|row| row.table.contains_key(key));
    let shown = match (has(NEXT), has(UPDATE)) {
        (false, false) => docker::service::COLUMNS.shown,
        (false, true) => &[ID, NAME, MODE, REPLICAS, IMAGE, PORTS, UPDATE],
        (true, false) => &[ID, NAME, MODE, REPLICAS, IMAGE, PORTS, LAST, NEXT],
        (true, true) => &[ID, NAME, MODE, REPLICAS, IMAGE, PORTS, LAST, NEXT, UPDATE],
    };
    Columns { shown, ..docker::service::COLUMNS }
}

pub async fn print_services(
    client: &Client,
    mut services: Vec<v1::Service>,
    args: &ListArgs,
    context: &mut Context<'_>,
) -> Result {
    services.retain(lists::services(&args.filters)?);
    services.sort_by_key(|service| service.spec.as_ref().map(|spec| spec.name.clone()));
    let trunc = Trunc::unless(args.no_trunc);
    let is_table = !args.quiet && args.format.as_deref().is_none_or(|it| it.trim() == "table");
    let mut rows = Vec::new();
    for service in &services {
        let mut row = docker::service::row(service, trunc);
        if is_table && condition::unfinished_update(service).is_some() {
            let request =
                v1::ListTasksRequest { service: service.id.clone(), ..Default::default() };
            // The service may have been removed since it was listed.
            let tasks = tasks(client, "service ls", request).await.unwrap_or_default();
            let text =
                condition::update_progress(service, &Vec::from_iter(&tasks), (context.now)());
            row.table.insert("Update".to_owned(), text);
        }
        if let Some(runs) = Runs::local(service).filter(|_| is_table) {
            row.table.insert("LastRun".to_owned(), runs.last_text());
            row.table.insert("NextRun".to_owned(), runs.next);
        }
        rows.push(row);
    }
    list::print(columns(&rows), &rows, style(args), context.out)
}

pub async fn all(client: &Client, what: &str) -> Result<Vec<v1::Service>> {
    Ok(pages!(client, what, services, v1::ListServicesRequest::default())?)
}

/// Returns all tasks selected by a request.
pub async fn tasks(
    client: &Client,
    what: &str,
    request: v1::ListTasksRequest,
) -> Result<Vec<v1::Task>> {
    Ok(pages!(client, what, tasks, request)?)
}

async fn ps(client: &Client, args: &ServicePsArgs, context: &mut Context<'_>) -> Result {
    let (mut all, mut failed) = (Vec::new(), None);
    for name in &args.services {
        let request = v1::ListTasksRequest { service: name.clone(), ..Default::default() };
        match tasks(client, &what("service ps", name), request).await {
            Ok(tasks) => all.extend(tasks),
            Err(error) => context.go_on(&mut failed, error),
        }
    }
    if failed.is_none() || !all.is_empty() {
        print_tasks(client, all, &args.list, Resolve::unless(args.no_resolve), context).await?;
    }
    failed.map_or(Ok(()), Err)
}

pub async fn print_tasks(
    client: &Client,
    mut tasks: Vec<v1::Task>,
    args: &ListArgs,
    resolve: Resolve,
    context: &mut Context<'_>,
) -> Result {
    let (matches, filters) = lists::tasks(&args.filters, &["node"])?;
    let own = match filters.all("node").any(|node| node == OWN) {
        true => {
            let request = v1::GetNodeRequest { node: OWN.to_owned() };
            call!(client, "--filter node", nodes.get(request))?.node.map(|node| node.id)
        }
        false => None,
    };
    // A host name such as db1 may also be the start of another node's ID.
    let hosts =
        std::collections::BTreeSet::from_iter(tasks.iter().map(|it| it.node_hostname.clone()));
    tasks.retain(|task| {
        let desired_state = docker::task::desired(task.desired_state());
        matches(ShownTask { id: &task.id, name: &task.name, desired_state })
            && filters.any("node", |node| {
                task.node_hostname == node
                    || (node == OWN && own.as_ref() == Some(&task.node_id))
                    || (task.node_id.starts_with(node) && !hosts.contains(node))
            })
    });
    docker::task::sort(&mut tasks);
    let trunc = Trunc::unless(args.no_trunc);
    let rows = docker::task::rows(&tasks, (context.now)(), trunc, resolve);
    list::print(docker::task::COLUMNS, &rows, style(args), context.out)
}

/// Returns a service by name.
pub(super) async fn get(client: &Client, command: &str, name: &str) -> Result<v1::Service> {
    let request = v1::GetServiceRequest { service: name.to_owned() };
    Ok(call!(client, &what(command, name), services.get(request))?.service.unwrap_or_default())
}

async fn inspect_services(
    client: &Client,
    args: &ServiceInspectArgs,
    context: &mut Context<'_>,
) -> Result {
    if args.pretty {
        let networks = network::names(client).await;
        for name in &args.services {
            let mut service = get(client, "service inspect", name).await?;
            for usage in service.spec.iter_mut().flat_map(|spec| &mut spec.networks) {
                usage.network = networks.get(&usage.network).unwrap_or(&usage.network).clone();
            }
            context.out.write_all(docker::pretty::service(&service).as_bytes())?;
        }
        return Ok(());
    }
    details::print(&args.services, args.format.as_deref(), context, async |name| {
        let service = get(client, "service inspect", name).await?;
        Ok(docker::service::Service::new(&service, docker::meta::View::Inspect))
    })
    .await
}

/// Maximum number of retries after concurrent changes.
const MAX_CONFLICTS: usize = 5;

/// Returns the request that replaces the whole spec of a service.
fn update_request(
    before: &v1::Service,
    spec: v1::ServiceSpec,
    force: bool,
) -> v1::UpdateServiceRequest {
    // `*` alone does not clear these fields, and a manager that lacks them refuses their paths.
    let old = before.spec.as_ref();
    let paths = [
        ("*", true),
        ("named_ports", old.is_some_and(|old| old.named_ports != spec.named_ports)),
        ("schedule", old.is_some_and(|old| old.schedule != spec.schedule)),
        ("prefer_near", old.is_some_and(|old| old.prefer_near != spec.prefer_near)),
    ];
    let paths = paths.into_iter().filter(|(_, named)| *named).map(|(path, _)| path.to_owned());
    v1::UpdateServiceRequest {
        service: before.id.clone(),
        version: before.meta.as_ref().map_or(0, |meta| meta.version),
        spec: Some(spec),
        force,
        keep_files: false,
        refuse_if_stuck: false,
        keep_limits: false,
        lookup: None,
        deployed_with: Vec::new(),
        pause_after: 0,
        schema_level: weft_proto::convert::level::LEVEL,
        update_mask: Some(FieldMask { paths: paths.collect() }),
        request_id: request_id(),
    }
}

/// See [`v1::UpdateServiceRequest`].
#[derive(Default)]
struct Options {
    force: bool,
    keep_files: bool,
    refuse_if_stuck: bool,
    pause_after: u32,
    lookup: Option<v1::ImageLookup>,
}

/// Reads a service, changes its spec and writes it back, retrying if it was changed concurrently.
/// Returns the service before and after the change.
async fn change(
    client: &Client,
    command: &str,
    name: &str,
    Options { force, keep_files, refuse_if_stuck, pause_after, lookup }: Options,
    change: impl Fn(&mut v1::ServiceSpec) -> Result,
    context: &mut Context<'_>,
) -> Result<(v1::Service, v1::Service)> {
    let mut conflicts = 0;
    loop {
        let before = get(client, command, name).await?;
        let mut spec = before.spec.clone().unwrap_or_default();
        change(&mut spec)?;
        if conflicts == 0 {
            warn_of_unnamed(client, &before, context).await?;
        }
        let request = v1::UpdateServiceRequest {
            keep_files,
            refuse_if_stuck,
            pause_after,
            lookup: lookup.clone(),
            ..update_request(&before, spec, force)
        };
        let result = retry!(client, services.update(request)).await;
        match result {
            Ok(answer) => return Ok((before, answer.service.unwrap_or_default())),
            Err(status) if status.code() == Code::Aborted && conflicts < MAX_CONFLICTS => {
                conflicts += 1;
            }
            Err(status) => return Err(client.refused(&what(command, name), &status).into()),
        }
    }
}

/// Restarts the tasks of a service with their files.
pub(super) async fn restart(
    client: &Client,
    command: &str,
    name: &str,
    context: &mut Context<'_>,
) -> Result {
    let options =
        Options { force: true, keep_files: true, refuse_if_stuck: true, ..Options::default() };
    change(client, command, name, options, |_| Ok(()), context).await.map(drop)
}

async fn update(client: &Client, args: &ServiceUpdateArgs, context: &mut Context<'_>) -> Result {
    if args.rollback {
        if args.plan {
            return Err(CliError::usage("--rollback", "cannot be combined with --plan"));
        }
        if args.changes != ServiceChanges::default() {
            return Err(CliError::usage("--rollback", "cannot be combined with other changes"));
        }
        let args = ServiceRollbackArgs {
            service: args.service.clone(),
            restrictions: Default::default(),
            wait: args.wait,
        };
        return rollback(client, &args, context).await;
    }
    let changes = &args.changes;
    let names = if changes.network_rm.is_empty() && changes.network_add.is_empty() {
        std::collections::HashMap::new()
    } else {
        network::names(client).await
    };
    let id_of =
        |name: &str| names.iter().find(|(_, known)| *known == name).map(|(id, _)| id.clone());
    // These flags say what becomes of the rules.
    let client = &client.allowing(changes.edits_rules().then_some(OPEN_ACCESS));
    notices::hold(context);
    let pinned = pin_update(client, args, context).await?;
    let mut given = v1::ServiceSpec::default();
    changes.settings.log.apply(given.container.insert(v1::ContainerSpec::default()));
    warn_of_unused(&given, context)?;
    if args.plan {
        let before = get(client, "service update", &args.service).await?;
        let mut spec = before.spec.clone().unwrap_or_default();
        pinned.apply(&mut spec);
        service_spec::update(&mut spec, changes, id_of)?;
        warn_of_unnamed(client, &before, context).await?;
        let lookup = Some(pinned.lookup);
        let request =
            v1::UpdateServiceRequest { lookup, ..update_request(&before, spec, changes.force) };
        return service_plan::print(client, &args.service, request, context).await;
    }
    // A command that waits would only fail later, and leave the update begun.
    let options = Options {
        force: changes.force,
        keep_files: false,
        refuse_if_stuck: !args.wait.detach,
        pause_after: args.pause_after.unwrap_or(0),
        lookup: Some(pinned.lookup.clone()),
    };
    let edit = |spec: &mut _| {
        pinned.apply(spec);
        service_spec::update(spec, changes, id_of)
    };
    let (before, after) =
        change(client, "service update", &args.service, options, edit, context).await?;
    context.line(&args.service)?;
    let goal = if changes.force && after.runs.is_some() { Goal::Run } else { Goal::Converge };
    wait_converged(client, after, Some(&before), goal, args.wait, context).await
}

/// Only `--image` pins anew, so that no other change moves a service to a new version.
async fn pin_update(
    client: &Client,
    args: &ServiceUpdateArgs,
    context: &mut Context<'_>,
) -> Result<ImageOptions> {
    let flags = args.changes.settings.pin;
    Ok(match &args.changes.image {
        Some(image) => ImageOptions::of_new(image, flags, context),
        None if flags.with_registry_auth => {
            let spec = get(client, "service update", &args.service).await?.spec.unwrap_or_default();
            ImageOptions::of_present(pin::image_of(&spec), flags, context)
        }
        None => ImageOptions::default(),
    })
}

pub(super) async fn scale(
    client: &Client,
    args: &ServiceScaleArgs,
    context: &mut Context<'_>,
) -> Result {
    let mut scaled = Vec::new();
    let mut failed = None;
    for (name, replicas) in &args.scales {
        let edit = |spec: &mut _| service_spec::scale(spec, *replicas);
        match change(client, "service scale", name, Options::default(), edit, context).await {
            Ok((before, after)) => {
                context.line(&format!("{name} scaled to {replicas}"))?;
                print_notices(&after.notices, context)?;
                scaled.retain(|earlier: &Target| earlier.id() != after.id);
                scaled.push(Target::new(after, Some(&before), Goal::Converge));
            }
            Err(error) => context.go_on(&mut failed, error),
        }
    }
    if !args.wait.detach
        && let Err(error) = converge::wait(client, scaled, args.wait.quiet, context).await
    {
        context.go_on(&mut failed, error);
    }
    failed.map_or(Ok(()), Err)
}

async fn rollback(
    client: &Client,
    args: &ServiceRollbackArgs,
    context: &mut Context<'_>,
) -> Result {
    let before = get(client, "service rollback", &args.service).await?;
    if before.previous_spec.is_some() {
        warn_of_unnamed(client, &before, context).await?;
    }
    let request = v1::RollbackServiceRequest {
        service: before.id.clone(),
        keep_restrictions: args.restrictions.keep_restrictions,
        refuse_if_opens: false,
        request_id: request_id(),
    };
    let allowed = &super::guards::for_rollback(client, args.restrictions);
    let answer =
        call!(allowed, &what("service rollback", &args.service), services.rollback(request))?;
    context.line(&args.service)?;
    let after = answer.service.unwrap_or_default();
    wait_converged(client, after, Some(&before), Goal::Rollback, args.wait, context).await
}

async fn remove(client: &Client, name: &str) -> Result<Vec<String>> {
    let request = v1::RemoveServiceRequest {
        service: name.to_owned(),
        keep_routes: false,
        refuse_if_routed: false,
        request_id: request_id(),
    };
    Ok(call!(client, &what("service rm", name), services.remove(request))?.notices)
}
