//! `weft compose up`.

use std::collections::BTreeSet;

use weft_client::{Client, call};
use weft_docker_types::{json::service::replicas, text::escape::one_line};
use weft_model::stack;
use weft_proto::v1;

use super::{defaults, mounts, no_such_service, project::Source};
use crate::{
    args::{
        compose::{Pull, UpArgs},
        rollout::WaitArgs,
        stack::{DeployFlags, ResolveImage},
    },
    commands::{
        Context, leader,
        notices::warn,
        service_spec,
        stack::{build, deploy, files::with_warnings},
    },
    error::{CliError, Result},
    stack_file::{Deployment, Purpose, compose_name},
};

const WHAT: &str = "compose up";

/// Deploys a project, except for the services that are to be left `alone`.
pub(super) async fn run(
    client: &Client,
    source: &Source,
    args: &UpArgs,
    alone: &[String],
    context: &mut Context<'_>,
) -> Result {
    leader::check_release(client, WHAT, "0.4.0").await?;
    let (flags, before) = (&flags(args), deploy::services(client, WHAT).await?);
    let present = Vec::from_iter(before.values().filter_map(|it| it.spec.as_ref()));
    let bindings = call!(client, WHAT, bindings.list(v1::ListBindingsRequest {}))?.bindings;
    let mounted = || present.iter().flat_map(|spec| defaults::mounts_of(spec));
    let bound = bindings.into_iter().map(|binding| binding.name);
    let volumes = mounts::Volumes {
        all: bound.chain(mounted().map(|mount| mount.source.clone())).collect(),
        read: mounted().filter(|mount| mount.read_only).map(|mount| mount.source.clone()).collect(),
    };
    let (name, mut deployment, mut plan) = with_warnings(context, |warnings| {
        let project = source.load(&args.services, warnings)?;
        let mut deployment = project
            .convert(if args.no_build { Purpose::Deploy } else { Purpose::Build }, warnings)?;
        let plan = mounts::replace(&project, &volumes, &mut deployment.request, warnings)?;
        deployment.request.left_out =
            project.active().into_iter().chain(project.inactive()).collect();
        Ok((project.name, deployment, plan))
    })?;
    let present =
        Vec::from_iter(present.into_iter().filter(|it| stack::name(&it.labels) == Some(&name)));
    if args.remove_orphans {
        check_no_profile_is_lost(&deployment, &present)?;
        deployment.request.prune.clone_from(&name);
    } else if args.services.is_empty() {
        let orphans = present
            .iter()
            .filter(|it| deployment.request.services.iter().all(|spec| spec.name != it.name));
        for orphan in orphans.filter(|it| {
            replicas(it) != Some(0) && it.container.iter().all(|it| it.one_off.is_empty())
        }) {
            warn(
                &format!(
                    "{} stays, although the files or active profiles lack it; see --remove-orphans",
                    orphan.name
                ),
                context,
            )?;
        }
    }
    let serving = defaults::Serving::of(&deployment.request.services);
    select(&name, args, alone, &mut deployment)?;
    build::build(client, args.builder, flags, &mut deployment, context).await?;
    deploy::pin_images(client, &mut deployment, &before, flags, context).await?;
    let own = call!(client, WHAT, cluster.info(v1::InfoRequest {}))?;
    let own = Some(&own).filter(|_| !client.stands_in());
    deployment.request.host_node_id = own.map(|own| own.node_id.clone()).unwrap_or_default();
    let is_upgraded = leader::all_nodes_run(client, WHAT, "0.5.0").await?;
    for spec in &mut deployment.request.services {
        let old = present.iter().copied().find(|it| it.name == spec.name);
        let declared = match deployment.declared.get(&spec.name) {
            Some(paths) => paths.clone(),
            None => defaults::declared_volumes(client, spec, old, context).await?,
        };
        plan.extend(defaults::name_volumes(&name, spec, old, declared));
        if !is_upgraded {
            plan.extend(
                defaults::keep_with_host(spec, &present, own.map(|own| &*own.hostname))
                    .transpose()?,
            );
        }
        serving.release_safely(spec);
    }
    defaults::keep_owners_with_sidecars(&mut deployment.request.services);
    plan.iter()
        .filter(|_| args.plan || !args.quiet)
        .try_for_each(|line| context.line(&one_line(line)))?;
    deploy::send(client, WHAT, deployment, before, flags, context)
        .await?
        .wait(client, WHAT, flags, context)
        .await
}

fn flags(args: &UpArgs) -> DeployFlags {
    DeployFlags {
        plan: args.plan,
        with_registry_auth: args.with_registry_auth,
        resolve_image: match args.pull {
            Pull::Always => ResolveImage::Always,
            Pull::Missing => ResolveImage::Changed,
            Pull::Never => ResolveImage::Never,
        },
        pause_after: args.pause_after,
        wait: WaitArgs { detach: args.no_wait, quiet: args.quiet },
    }
}

/// To Compose, a service of a profile that is not active is no orphan.
fn check_no_profile_is_lost(deployment: &Deployment, present: &[&v1::ServiceSpec]) -> Result {
    let lost = deployment.request.left_out.iter().find(|&name| {
        present.iter().any(|it| it.name == *name && replicas(it) != Some(0))
            && deployment.request.services.iter().all(|it| it.name != *name)
    });
    lost.map_or(Ok(()), |name| {
        let why = format!("would remove {name}, whose profile is not active");
        Err(CliError::refused("--remove-orphans", why)
            .or_hint(format!("add its --profile, or: weft service rm {name}")))
    })
}

/// Scales the services, and drops those that the command does not ask for.
fn select(project: &str, args: &UpArgs, alone: &[String], deployment: &mut Deployment) -> Result {
    let v1::DeployStackRequest { services, secrets, recreate, .. } = &mut deployment.request;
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
        let wanted =
            if args.no_deps { named } else { defaults::with_dependencies(services, named) };
        services.retain(|it| wanted.contains(&it.name) && !alone.contains(&it.name));
    }
    // A new content would be rolled out to the services that are left out.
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
    deployment.builds.retain(|name, _| services.iter().any(|it| it.name == *name));
    Ok(())
}
