//! Sends a deployment to the managers, and waits for its services.

use std::collections::BTreeMap;

use weft_client::{Client, request_id, retry};
use weft_docker_types::text::escape::one_line;
use weft_model::stack;
use weft_proto::v1::{self, LookupPolicy, StackAction};

use super::{print_made, remove, stack_of};
use crate::{
    args::stack::{DeployFlags, ResolveImage},
    commands::notices::{self, print_notices, warn},
    commands::{
        Context,
        converge::{self, Goal, Target},
        image::{credentials, pin},
        route, service, service_plan, unnamed_volumes,
    },
    error::{CliError, Result},
    stack_file::Deployment,
};

pub(super) type Services = BTreeMap<String, v1::Service>;

pub async fn deploy(
    client: &Client,
    what: &str,
    mut deployment: Deployment,
    flags: &DeployFlags,
    context: &mut Context<'_>,
) -> Result<Deployed> {
    let before = services(client, what).await?;
    complete(client, what, &mut deployment, &before, flags, context).await?;
    send(client, what, deployment, before, flags, context).await
}

/// Takes the request out of a deployment, completes all but its ID, and warns of data that it loses.
pub(super) async fn finish(
    client: &Client,
    deployment: &mut Deployment,
    before: &Services,
    flags: &DeployFlags,
    context: &mut Context<'_>,
) -> Result<v1::DeployStackRequest> {
    let mut request = std::mem::take(&mut deployment.request);
    let touched = before.iter().filter(|(name, service)| {
        request.services.iter().any(|spec| spec.name == **name)
            || stack_of(service) == Some(&request.prune)
    });
    let touched = touched.map(|(_, service)| service.id.clone()).collect();
    unnamed_volumes::of_services(client, touched, context).await?;
    notices::release(context)?;
    request.plan = flags.plan;
    request.pause_after = flags.pause_after.unwrap_or(0);
    request.schema_level = weft_proto::convert::level::LEVEL;
    request.refuse_if_stuck = !flags.wait.detach;
    Ok(request)
}

/// Like [`deploy`], with a deployment that is [complete].
pub(super) async fn send(
    client: &Client,
    what: &str,
    mut deployment: Deployment,
    before: Services,
    flags: &DeployFlags,
    context: &mut Context<'_>,
) -> Result<Deployed> {
    let mut request = finish(client, &mut deployment, &before, flags, context).await?;
    request.request_id = request_id();
    let answer = retry!(client, stacks.deploy(request.clone()));
    let answer = answer.await.map_err(|status| refused(client, what, &deployment, &status))?;
    let v1::DeployStackResponse { changes, places, wait, .. } = answer;
    for place in places.iter().filter(|_| flags.plan || !flags.wait.quiet) {
        context.line(&one_line(place))?;
    }
    let pruned =
        changes.iter().filter(|it| matches!(it.action(), StackAction::Remove | StackAction::InUse));
    let pruned = pruned.map(|change| change.id.clone()).collect();
    let in_use = match request.run_of.is_empty() {
        true => print_changes(changes, flags.plan, "file", context)?,
        false => print_made(changes, context)?,
    };
    Ok(Deployed { request, before, expected: wait.unwrap_or_default(), pruned, in_use })
}

/// Returns an error of the managers with the place in the files that it is about.
fn refused(
    client: &Client,
    what: &str,
    deployment: &Deployment,
    status: &tonic::Status,
) -> CliError {
    client.refused(deployment.origin(status).unwrap_or(what), status).into()
}

/// Returns the changes by hand that a deployment undoes, and why a service would not start.
fn warnings(change: &v1::StackChange, is_plan: bool, cause: &str) -> Vec<String> {
    let verb = if is_plan { "would undo" } else { "undoes" };
    let undone = change.undone.iter().map(|field| {
        format!(
            "the {cause} {verb} a change that was made by hand: {}",
            service_plan::change(field)
        )
    });
    let stuck =
        change.stuck.iter().map(|it| format!("would not start: {}; {}", it.reason, it.hint));
    undone.chain(stuck).map(|text| format!("{} {}: {text}", change.kind, change.name)).collect()
}

/// A deployment that the managers have accepted.
pub struct Deployed {
    request: v1::DeployStackRequest,
    before: Services,
    expected: v1::WaitDeploymentRequest,
    /// IDs of the objects that are removed, now or later.
    pruned: Vec<String>,
    /// Objects to prune when their tasks have stopped.
    in_use: Vec<v1::StackChange>,
}

impl Deployed {
    /// Limits the wait to the dependencies of `run` that start now, or must be healthy or complete.
    pub fn only_needed(mut self) -> Self {
        let v1::DeployStackRequest { services, run_of, .. } = &mut self.request;
        let conditional = Vec::from_iter(
            services
                .iter()
                .flat_map(|spec| stack::dependencies(&spec.labels))
                .filter(|(_, condition)| *condition != stack::Condition::Started)
                .map(|(name, _)| name.to_owned()),
        );
        services.retain(|spec| {
            let starts = self.before.get(&spec.name).is_none_or(|old| old.desired_tasks == 0);
            spec.name != *run_of && (starts || conditional.contains(&spec.name))
        });
        self
    }

    /// Waits until the services have converged, unless the flags say otherwise.
    pub async fn wait(
        self,
        client: &Client,
        what: &str,
        flags: &DeployFlags,
        context: &mut Context<'_>,
    ) -> Result {
        let Self { request, before, expected, pruned, mut in_use } = self;
        if flags.plan || flags.wait.detach {
            return remove::warn_in_use(&in_use, context);
        }
        let (mut after, mut ordered) = (services(client, what).await?, Vec::new());
        // The managers add the services that have got a new content of a secret or config.
        let others = expected.services.iter().filter(|_| request.run_of.is_empty());
        for name in request.services.iter().map(|spec| &spec.name).chain(others) {
            in_start_order(name, &mut after, &mut ordered);
        }
        let target = |(name, service)| {
            Target::new(service, before.get::<String>(&name), Goal::Converge).expecting(&expected)
        };
        let targets = ordered.into_iter().map(target).collect();
        converge::wait(client, targets, flags.wait.quiet, context).await?;
        if !pruned.is_empty() {
            in_use = remove::finish(client, &request.prune, pruned, context).await?;
        }
        remove::warn_in_use(&in_use, context)?;
        let routes = request.services.iter().flat_map(|spec| &spec.routes);
        route::print_readiness(client, what, routes, context).await
    }
}

pub(super) async fn services(client: &Client, what: &str) -> Result<Services> {
    let all = service::all(client, what).await?.into_iter();
    Ok(all.filter_map(|service| Some((service.spec.as_ref()?.name.clone(), service))).collect())
}

/// Moves a service to `ordered`, behind those that it depends on.
fn in_start_order(name: &str, rest: &mut Services, ordered: &mut Vec<(String, v1::Service)>) {
    let Some((name, service)) = rest.remove_entry(name) else { return };
    for (other, _) in service.spec.iter().flat_map(|spec| stack::dependencies(&spec.labels)) {
        in_start_order(other, rest, ordered);
    }
    ordered.push((name, service));
}

/// Lets the managers pin the images, and add the defaults of the file's kind. Returns a line for each
/// volume that has got a name.
pub(super) async fn complete(
    client: &Client,
    what: &str,
    deployment: &mut Deployment,
    before: &Services,
    flags: &DeployFlags,
    context: &mut Context<'_>,
) -> Result<Vec<String>> {
    let mut logins = BTreeMap::new();
    for spec in &mut deployment.request.services {
        let image = pin::image_of(spec).to_owned();
        let old = before.get(&spec.name).and_then(|old| old.spec.as_ref()).map(pin::image_of);
        // No registry is asked for a name that the user has not chosen.
        let is_unbuilt = deployment.unbuilt.contains(&spec.name);
        if is_unbuilt && old != Some(image.as_str()) {
            let error = CliError::refused(&spec.name, "the service has no image yet");
            return Err(error.or_hint("add --build, or give the service an `image`"));
        }
        let is_built = is_unbuilt || spec.container.iter().any(|it| it.image_pin.is_some());
        let lookup = deployment.request.lookups.entry(spec.name.clone()).or_default();
        lookup.set_policy(
            match deployment.policies.get(&spec.name).unwrap_or(&flags.resolve_image) {
                _ if is_built => LookupPolicy::Never,
                ResolveImage::Always => LookupPolicy::Always,
                ResolveImage::Changed => LookupPolicy::Unspecified,
                ResolveImage::Never => LookupPolicy::Never,
            },
        );
        if !is_built && !image.starts_with(weft_model::spec::ROOTFS) {
            let login =
                logins.entry(image).or_insert_with_key(|it| credentials::of_image(it, context));
            lookup.credentials.clone_from(login);
        }
        if flags.with_registry_auth {
            // An empty message removes what the service has.
            spec.registry_credentials = Some(lookup.credentials.clone().unwrap_or_default());
        } else if deployment.passes_logins {
            spec.registry_credentials.clone_from(&lookup.credentials);
        }
    }
    // The contents may be large, and no spec depends on them.
    let secrets = std::mem::take(&mut deployment.request.secrets);
    let answer = retry!(client, stacks.complete(deployment.request.clone())).await;
    let answer = answer.map_err(|status| refused(client, what, deployment, &status))?;
    deployment.request = v1::DeployStackRequest { secrets, ..answer.request.unwrap_or_default() };
    notices::warn_of_loss(answer.notices, context)?;
    Ok(answer.volumes)
}

fn print_planned(change: &v1::StackChange, context: &mut Context<'_>) -> Result {
    let sign = match change.action() {
        StackAction::Create => '+',
        StackAction::Update | StackAction::Unspecified => '~',
        StackAction::Remove | StackAction::InUse => '-',
    };
    let note = if change.note.is_empty() { String::new() } else { format!(" ({})", change.note) };
    context.line(&one_line(&format!("{sign} {} {}{note}", change.kind, change.name)))?;
    let mut fields = change.fields.iter().map(service_plan::change);
    fields.try_for_each(|field| context.line(&format!("    {}", one_line(&field))))
}

/// Prints what the `cause` changes, and returns the objects that are still in use.
pub(super) fn print_changes(
    changes: Vec<v1::StackChange>,
    is_plan: bool,
    cause: &str,
    context: &mut Context<'_>,
) -> Result<Vec<v1::StackChange>> {
    if changes.is_empty() {
        context.line("No changes")?;
    }
    let warnings: Vec<_> = changes.iter().flat_map(|it| warnings(it, is_plan, cause)).collect();
    let in_use = if is_plan {
        changes.iter().try_for_each(|change| print_planned(change, context))?;
        changes.iter().try_for_each(|change| print_notices(&change.notices, context))?;
        Vec::new()
    } else {
        print_made(changes, context)?
    };
    context.out.flush()?;
    warnings.iter().try_for_each(|warning| warn(warning, context))?;
    Ok(in_use)
}
