//! `weft compose build` and `pull`, whose images the next `up` takes.

use std::collections::BTreeMap;

use weft_client::{Client, call, request_id};
use weft_compose::Diagnostic;
use weft_model::spec::ROOTFS;
use weft_proto::v1;

use super::{
    project::{Project, Source},
    selection::no_such_service,
};
use crate::{
    args::{
        compose::{BuildArgs, PullArgs},
        stack::ResolveImage,
    },
    commands::{
        Context,
        image::{credentials, pin},
        notices::warn,
        stack::{build, deploy, files::with_warnings},
    },
    error::{CliError, Result},
    stack_file::{Deployment, Purpose, compose_name},
};

pub(super) async fn build(
    client: &Client,
    source: &Source,
    args: &BuildArgs,
    context: &mut Context<'_>,
) -> Result {
    const WHAT: &str = "compose build";
    let (mut deployment, named) = read(WHAT, source, &args.services, context)?;
    build::select(&mut deployment, named);
    if deployment.builds.is_empty() {
        return warn("no service has `build`", context);
    }
    for build in deployment.builds.values_mut() {
        build.flags.extend(args.build_arg.iter().map(|pair| format!("--build-arg={pair}")));
        build.flags.extend(args.no_cache.then(|| "--no-cache".to_owned()));
        build.flags.extend(args.pull.then(|| "--pull=true".to_owned()));
    }
    if !args.build_arg.is_empty() {
        warn("weft compose up builds again, without these arguments; give it --no-build", context)?;
    }
    let options = build::Options { builder: args.builder, quiet: args.quiet, plan: false };
    build::build(client, options, &mut deployment, context).await?;
    let v1::DeployStackRequest { services, image_configs, .. } = deployment.request;
    let pins =
        services.into_iter().filter_map(|spec| Some((spec.name, spec.container?.image_pin?)));
    store(client, WHAT, pins.collect(), image_configs).await
}

pub(super) async fn pull(
    client: &Client,
    source: &Source,
    args: &PullArgs,
    context: &mut Context<'_>,
) -> Result {
    const WHAT: &str = "compose pull";
    let (deployment, named) = read(WHAT, source, &args.services, context)?;
    let mut pins = BTreeMap::new();
    let mut failed = None;
    for spec in deployment.request.services.iter().filter(|spec| named.contains(&spec.name)) {
        let image = pin::image_of(spec);
        let is_local = image.starts_with(ROOTFS)
            || deployment.builds.values().any(|build| build.image == image);
        let is_kept = match deployment.policies.get(&spec.name) {
            Some(ResolveImage::Never) => true,
            // As in Compose, `latest` is never taken as present.
            Some(ResolveImage::Changed) => {
                image.rsplit_once(':').is_some_and(|(_, tag)| tag != "latest" && !tag.contains('/'))
            }
            Some(ResolveImage::Always) | None => false,
        };
        let outcome = if is_local || is_kept {
            "Skipped"
        } else {
            match look_up(client, &spec.name, image, context).await {
                Ok(pin) => _ = pins.insert(spec.name.clone(), pin),
                Err(error) if args.ignore_pull_failures => warn(&error.to_string(), context)?,
                Err(error) => context.go_on(&mut failed, error),
            }
            if pins.contains_key(&spec.name) { "Pulled" } else { "Failed" }
        };
        if !args.quiet {
            context.line(&format!("Image {image} {outcome}"))?;
        }
    }
    store(client, WHAT, pins, Vec::new()).await?;
    failed.map_or(Ok(()), Err)
}

async fn look_up(
    client: &Client,
    service: &str,
    image: &str,
    context: &mut Context<'_>,
) -> Result<v1::ImagePin> {
    let credentials = credentials::of_image(image, context);
    let request =
        v1::ResolveImageRequest { image: image.to_owned(), credentials, service: String::new() };
    let found = call!(client, service, service_images.resolve(request))?;
    let missing = || {
        let why = if found.warning.is_empty() { "it is in no registry" } else { &found.warning };
        CliError::refused(service, format!("cannot pull {image}: {why}"))
            .or_hint("check the name, or log in: weft login")
    };
    found.pin.clone().filter(|pin| !pin.digest.is_empty()).ok_or_else(missing)
}

/// Returns all active services, and the names of those that the command is about.
fn read(
    what: &str,
    source: &Source,
    keys: &[String],
    context: &mut Context<'_>,
) -> Result<(Deployment, Vec<String>)> {
    with_warnings(context, |warnings| {
        let project = source.load(keys, warnings)?;
        let mut deployment = project.convert(Purpose::Build, warnings)?;
        deployment.policies = policies(&project, warnings);
        let active = project.active();
        let find = |key: &String| {
            active
                .get(&compose_name(&project.name, key))
                .cloned()
                .ok_or_else(|| no_such_service(what, key))
        };
        let named = if keys.is_empty() {
            active.iter().cloned().collect()
        } else {
            keys.iter().map(find).collect::<Result<_>>()?
        };
        Ok((deployment, named))
    })
}

/// A service that is not deployed needs no pin: its first deployment looks the image up.
async fn store(
    client: &Client,
    what: &str,
    mut pins: BTreeMap<String, v1::ImagePin>,
    image_configs: Vec<Vec<u8>>,
) -> Result {
    let deployed = deploy::services(client, what).await?;
    pins.retain(|name, _| deployed.contains_key(name));
    let request = v1::SetNextImagesRequest { pins, image_configs, request_id: request_id() };
    call!(client, what, stacks.set_next_images(request))?;
    Ok(())
}

/// Returns the `pull_policy` of the services that have one, by their names.
pub(super) fn policies(
    project: &Project,
    warnings: &mut Vec<Diagnostic>,
) -> BTreeMap<String, ResolveImage> {
    let mut all = BTreeMap::new();
    for (key, service) in project.file.root.entries_of("services") {
        let Some(node) = service.get("pull_policy") else { continue };
        let policy = match node.text().to_ascii_lowercase().as_str() {
            "build" | "" => continue,
            "missing" | "if_not_present" => ResolveImage::Changed,
            "never" => ResolveImage::Never,
            "always" | "daily" | "weekly" | "refresh" => ResolveImage::Always,
            period if period.starts_with("every_") => ResolveImage::Always,
            _ => {
                warnings
                    .push(node.diagnostic("is ignored: expected always, missing, never or build"));
                continue;
            }
        };
        all.insert(compose_name(&project.name, key), policy);
    }
    all
}
