//! `stack deploy --build`: has the images built, sends them, and pins the services to them.

use std::collections::BTreeMap;

use weft_client::Client;
use weft_image::{archive::Packed, config::ImageConfig, json, name::ImageName, platform::Platform};

use weft_proto::v1;

use crate::{
    args::image::Tool,
    commands::{
        Context,
        image::{
            destination::Destination,
            tool::{Builder, scratch},
        },
    },
    error::{CliError, Result},
    stack_file::{Build, Deployment},
};

#[derive(Clone, Copy)]
pub(super) struct Options {
    pub builder: Option<Tool>,
    pub quiet: bool,
    /// Whether no image is sent.
    pub plan: bool,
}

pub(super) async fn build(
    client: &Client,
    Options { builder, quiet, plan }: Options,
    deployment: &mut Deployment,
    context: &mut Context<'_>,
) -> Result {
    if deployment.builds.is_empty() {
        return Ok(());
    }
    let tool = choose(builder).await?;
    let mut to = Destination::of(client, "stack deploy", quiet).await?;
    to.built = true;
    // Nothing is sent before all builds have succeeded.
    let mut built = BTreeMap::<&Build, (&String, Vec<Packed>)>::new();
    for (service, build) in in_order(&deployment.builds)? {
        if !built.contains_key(build) {
            let what = format!("build {service}");
            let images = images(tool, build, &to, quiet).await;
            let images = images.map_err(|error| CliError::refused(&what, error))?;
            to.check(&what, &Vec::from_iter(images.iter().map(|it| it.platform.clone())), context)?;
            built.insert(build, (service, images));
        }
    }
    if !plan {
        for (service, images) in built.values() {
            for image in images {
                let sent = to.send(&format!("send {service}"), image, context).await?;
                context.line(&format!("{service}: built; {sent}"))?;
            }
        }
    }
    for spec in &mut deployment.request.services {
        let container = spec.container.get_or_insert_default();
        // A service without `build` may use the image of another.
        let name = ImageName::parse(&container.image).ok();
        let shared =
            || deployment.builds.values().find(|it| ImageName::parse(&it.image).ok() == name);
        let Some(build) = deployment.builds.get(&spec.name).or_else(shared) else { continue };
        // With --plan, no node gets the image.
        for config in
            built[build].1.iter().flat_map(|it| json::from_slice::<ImageConfig>(&it.config))
        {
            let lookup = deployment.request.lookups.entry(spec.name.clone()).or_default();
            lookup.volumes.get_or_insert_default().paths.extend(config.config.volumes.into_keys());
        }
        let ids = built[build].1.iter().map(|it| (it.platform.to_string(), it.id().to_string()));
        let (image, platforms) = (container.image.clone(), ids.collect());
        container.image_pin = Some(v1::ImagePin { image, digest: String::new(), platforms });
    }
    let images = built.values().flat_map(|(_, images)| images);
    deployment.request.image_configs = images.map(|image| image.config.clone()).collect();
    Ok(())
}

/// Drops the builds that the services with these names do not need.
pub(super) fn select(deployment: &mut Deployment, mut names: Vec<String>) {
    let mut all = std::mem::take(&mut deployment.builds);
    while let Some(name) = names.pop() {
        if let Some(build) = all.remove(&name) {
            names.extend_from_slice(&build.needs);
            deployment.builds.insert(name, build);
        }
    }
}

/// Puts each build after those whose images it needs.
fn in_order(builds: &BTreeMap<String, Build>) -> Result<Vec<(&String, &Build)>> {
    let mut rest = Vec::from_iter(builds);
    let mut ordered = Vec::new();
    while let Some((first, _)) = rest.first() {
        let free = rest
            .iter()
            .position(|(_, build)| rest.iter().all(|(other, _)| !build.needs.contains(other)));
        let free = free.ok_or_else(|| {
            CliError::refused(format!("build {first}"), "the `additional_contexts` form a cycle")
        })?;
        ordered.push(rest.remove(free));
    }
    Ok(ordered)
}

pub(super) async fn choose(wanted: Option<Tool>) -> Result<Builder> {
    let mut answers = Vec::new();
    for tool in Tool::ALL.into_iter().filter(|tool| wanted.is_none_or(|wanted| wanted == *tool)) {
        match tool.identify().await {
            Ok(tool) => return Ok(tool),
            Err(error) => answers.push(error.to_string()),
        }
    }
    let why = format!("no program can build images ({})", answers.join("; "));
    Err(CliError::refused("--build", why)
        .or_hint("install Docker, Podman or Buildah on this machine"))
}

/// Returns an image for each platform. A name refers to one image, so only the first gets it.
async fn images(
    tool: Builder,
    build: &Build,
    to: &Destination<'_>,
    quiet: bool,
) -> Result<Vec<Packed>, Box<dyn std::error::Error + Send + Sync>> {
    let of_nodes = to.platform();
    let mut platforms = Vec::from_iter(build.platforms.iter().cloned().map(Some));
    if platforms.is_empty() {
        // With this flag, Podman and Buildah ask the registry for every base image.
        platforms.push((!Platform::host().is_met_by(&of_nodes)).then(|| of_nodes.to_string()));
    }
    let (mut images, mut names) = (Vec::new(), vec![ImageName::parse(&build.image)?]);
    for platform in platforms {
        let made = match build.is_done {
            true => tool.find(&build.image).await,
            false => tool.build(build, platform.as_deref(), quiet).await,
        };
        let id = made.map_err(|error| match &platform {
            Some(platform) => format!("for {platform}: {error}"),
            None => error.to_string(),
        })?;
        let image = Packed::all_in(tool.save(&id).await?, &of_nodes, scratch)?.pop();
        let image = image.ok_or("no image was saved")?;
        // The cache of some releases of Buildah and Podman ignores the platform.
        if let Some(wanted) = platform
            && !wanted.parse::<Platform>()?.is_met_by(&image.platform)
        {
            let why = format!("{} has built for {}, not for {wanted}", tool.name(), image.platform);
            return Err(format!("{why}; check the base image, or set `no_cache: true`").into());
        }
        images.push(Packed { names: std::mem::take(&mut names), ..image });
    }
    Ok(images)
}
