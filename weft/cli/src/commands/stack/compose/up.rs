//! `weft compose up`.

use std::{collections::BTreeSet, time::Duration};

use weft_client::{Client, call};
use weft_docker_types::text::escape::one_line;
use weft_model::stack;
use weft_proto::{
    facts::service::{replicas, with_dependencies},
    v1,
};

use super::{
    fill, images,
    mounts::{self, Replaced},
    predecessors,
    project::Source,
    selection::no_such_service,
};
use crate::{
    args::{
        compose::{ComposeConfigArgs, DataFlags, Pull, UpArgs},
        rollout::WaitArgs,
        stack::{DeployFlags, ResolveImage},
    },
    commands::{
        Context,
        notices::warn,
        service_spec,
        stack::{build, deploy, files::with_warnings, request},
    },
    error::{CliError, Result},
    stack_file::{Build, Deployment, Purpose, compose_name},
};

const WHAT: &str = "compose up";

pub(super) async fn run(
    client: &Client,
    source: &Source,
    args: &UpArgs,
    context: &mut Context<'_>,
) -> Result {
    let flags = &flags(args);
    let before = deploy::services(client, WHAT).await?;
    let deployment = Box::pin(prepare(client, source, args, &before, context)).await?;
    let deployed = deploy::send(client, WHAT, deployment, before, flags, context).await?;
    let converged = deployed.wait(client, WHAT, flags, context);
    let Some(seconds) = args.wait_timeout.filter(|seconds| *seconds > 0) else {
        return converged.await;
    };
    tokio::time::timeout(Duration::from_secs(seconds), converged).await.unwrap_or_else(|_| {
        Err(CliError::refused(WHAT, format!("application not healthy after {seconds}s"))
            .or_hint("weft compose ps"))
    })
}

pub(super) async fn print_request(
    client: &Client,
    source: &Source,
    config: &ComposeConfigArgs,
    context: &mut Context<'_>,
) -> Result {
    let args = UpArgs {
        only_request: true,
        no_build: true,
        quiet: true,
        remove_orphans: config.remove_orphans,
        with_registry_auth: config.with_registry_auth,
        data: DataFlags { copy_data: false, no_copy_data: config.no_copy_data },
        ..UpArgs::default()
    };
    // An answer at the terminal could make the command copy data.
    context.terminal.err = false;
    let before = deploy::services(client, WHAT).await?;
    let deployment = Box::pin(prepare(client, source, &args, &before, context)).await?;
    request::print(client, deployment, &before, &flags(&args), context).await
}

/// Returns the deployment of a command line, after sending its images and data.
pub(super) async fn prepare(
    client: &Client,
    source: &Source,
    args: &UpArgs,
    before: &deploy::Services,
    context: &mut Context<'_>,
) -> Result<Deployment> {
    let flags = &flags(args);
    let services = Vec::from_iter(before.values().filter_map(|service| service.spec.as_ref()));
    let bindings = call!(client, WHAT, bindings.list(v1::ListBindingsRequest {}))?.bindings;
    let present = mounts::Present::new(services, bindings);
    let mut is_named = false;
    let (name, mut deployment, Replaced { lines: mut plan, directories }) =
        with_warnings(context, |warnings| {
            let project = source.load(&args.services, warnings)?;
            is_named = project.is_named;
            let mut deployment = project
                .convert(if args.no_build { Purpose::Deploy } else { Purpose::Build }, warnings)?;
            let replaced = mounts::replace(&project, &present, &mut deployment.request, warnings)?;
            deployment.request.left_out =
                project.active().into_iter().chain(project.inactive()).collect();
            if args.pull == Pull::Policy {
                deployment.policies = images::policies(&project, warnings);
            }
            Ok((project.name, deployment, replaced))
        })?;
    let of_cluster = present;
    let present = Vec::from_iter(
        of_cluster.services.iter().copied().filter(|spec| stack::name(&spec.labels) == Some(&name)),
    );
    if args.remove_orphans {
        deployment.request.prune.clone_from(&name);
    } else if args.services.is_empty() && !source.is_set("COMPOSE_IGNORE_ORPHANS") {
        warn_of_orphans(&deployment, &present, context)?;
    }
    take_built_images(&mut deployment, before);
    select(&name, args, &mut deployment)?;
    for secret in &deployment.request.secrets {
        deployment.unreadable.remove(&(secret.kind(), secret.name.clone())).map_or(Ok(()), Err)?;
    }
    if args.only_request
        && let Some(service) = deployment.builds.keys().next()
    {
        return Err(CliError::refused(
            service,
            "the service has no image yet, and a request cannot build one",
        )
        .or_hint("give the service an `image` from a registry, or deploy with: weft compose up"));
    }
    predecessors::check_files(client, &directories, &deployment.request, &of_cluster).await?;
    for text in
        predecessors::check(&name, is_named, &directories, &deployment.request, &of_cluster)?
    {
        warn(&text, context)?;
    }
    let mut copied =
        fill::choose(client, directories, &deployment.request, args.data, args.plan, context)
            .await?;
    let options = build::Options { builder: args.builder, quiet: args.quiet, plan: args.plan };
    build::build(client, options, &mut deployment, context).await?;
    deployment.passes_logins = !args.only_request;
    plan.extend(deploy::complete(client, WHAT, &mut deployment, before, flags, context).await?);
    let own = call!(client, WHAT, cluster.info(v1::InfoRequest {}))?;
    let own = (!client.stands_in()).then_some(&own);
    deployment.request.host_node_id = own.map(|own| own.node_id.clone()).unwrap_or_default();
    plan.iter()
        .filter(|_| args.plan || !args.quiet)
        .try_for_each(|line| context.line(&one_line(line)))?;
    let moves_in = args.data.copy_data || !copied.is_empty();
    let options = fill::Options { flags: args.data, is_plan: args.plan, moves_in };
    copied.extend(
        fill::choose_from_docker(
            client,
            &name,
            &deployment.request,
            &of_cluster.volumes,
            options,
            context,
        )
        .await?,
    );
    if moves_in {
        let node = own.map(|own| own.hostname.as_str());
        for text in fill::left_behind::warnings(&deployment.request, before, node) {
            warn(&text, context)?;
        }
    }
    fill::copy(client, &copied, &deployment.request, context).await?;
    deployment.request.no_recreate = args.no_recreate;
    deployment.request.no_start = args.no_start;
    Ok(deployment)
}

fn warn_of_orphans(
    deployment: &Deployment,
    present: &[&v1::ServiceSpec],
    context: &mut Context<'_>,
) -> Result {
    for spec in present
        .iter()
        .filter(|spec| deployment.request.services.iter().all(|own| own.name != spec.name))
    {
        if replicas(spec) != Some(0)
            && spec.container.iter().all(|container| container.one_off.is_empty())
        {
            let why = match deployment.request.left_out.contains(&spec.name) {
                true => "its profile is not active",
                false => "the files lack it; see --remove-orphans",
            };
            warn(&format!("{} stays, although {why}", spec.name), context)?;
        }
    }
    Ok(())
}

/// With `--no-build`, a new service gets the image that `compose build` has left in the builder.
fn take_built_images(deployment: &mut Deployment, before: &deploy::Services) {
    for name in deployment.unbuilt.extract_if(.., |name| !before.contains_key(name)) {
        let build = Build { image: name.to_ascii_lowercase(), is_done: true, ..Build::default() };
        deployment.builds.insert(name, build);
    }
}

pub(super) fn flags(args: &UpArgs) -> DeployFlags {
    DeployFlags {
        plan: args.plan,
        with_registry_auth: args.with_registry_auth,
        resolve_image: match args.pull {
            Pull::Always => ResolveImage::Always,
            Pull::Policy | Pull::Missing => ResolveImage::Changed,
            Pull::Never => ResolveImage::Never,
        },
        pause_after: args.pause_after,
        wait: WaitArgs { detach: args.no_wait || args.no_start, quiet: args.quiet },
    }
}

/// Scales the services, and drops those that the command does not ask for.
fn select(project: &str, args: &UpArgs, deployment: &mut Deployment) -> Result {
    let v1::DeployStackRequest { services, recreate, .. } = &mut deployment.request;
    let position = |all: &[v1::ServiceSpec], key: &str| {
        let missing = || no_such_service(WHAT, key);
        all.iter().position(|it| it.name == compose_name(project, key)).ok_or_else(missing)
    };
    if services.is_empty() {
        return Err(CliError::refused(WHAT, "no service is active")
            .or_hint("add `services`, or --profile NAME"));
    }
    for (key, replicas) in &args.scale {
        let at = position(services, key)?;
        service_spec::scale(&mut services[at], *replicas)?;
    }
    let named = args.services.iter().map(|key| Ok(services[position(services, key)?].name.clone()));
    let named: BTreeSet<_> = named.collect::<Result<_>>()?;
    if args.force_recreate {
        // For a scheduled job, it would mean a run.
        let all =
            services.iter().filter(|spec| spec.schedule.is_none()).map(|spec| spec.name.clone());
        recreate.extend(all.filter(|name| named.is_empty() || named.contains(name)));
    }
    if !named.is_empty() {
        let wanted = if args.no_deps { named } else { with_dependencies(services, named) };
        services.retain(|it| wanted.contains(&it.name));
    }
    let names = services.iter().map(|spec| spec.name.clone()).collect();
    build::select(deployment, names);
    drop_unused_secrets(&mut deployment.request);
    Ok(())
}

/// A new content would be rolled out to the services that are left out.
fn drop_unused_secrets(request: &mut v1::DeployStackRequest) {
    let v1::DeployStackRequest { services, secrets, .. } = request;
    secrets.retain(|secret| {
        services.iter().any(|spec| {
            let mut files =
                spec.container.iter().flat_map(|it| it.secrets.iter().chain(&it.configs));
            files.any(|it| it.source == secret.name)
                || spec
                    .routes
                    .iter()
                    .any(|it| [&it.certificate, &it.basic_auth].contains(&&secret.name))
        })
    });
}
