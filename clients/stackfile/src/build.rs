//! The key `build`, as arguments that Docker, Podman and Buildah have in common.

use std::{collections::BTreeMap, path::Path};

use weft_compose::{Node, Result};
use weft_image::{name::ImageName, platform::Platform};

use super::{Converter, Purpose};

#[derive(Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Build {
    pub image: String,
    /// An absolute path or a URL.
    pub context: String,
    /// The text of a Dockerfile.
    pub inline: Option<String>,
    pub platforms: Vec<String>,
    pub flags: Vec<String>,
    /// Whether the builder has the image from an earlier command.
    pub is_done: bool,
    /// Names of the services whose images are contexts of this build.
    pub needs: Vec<String>,
    /// The values of secrets, which other users could read in a command line.
    pub environment: BTreeMap<String, String>,
}

impl Converter<'_> {
    /// Notes the build of the service `name`. Returns a name for its image if the file has none.
    pub(super) fn add_build(&mut self, name: &str, service: &Node) -> Result<Option<String>> {
        // Unlike `get`, this finds a key that is null because it is invalid.
        let Some((_, node)) = service.entries().find(|(key, _)| *key == "build") else {
            return Ok(None);
        };
        let given = service.get("image");
        let image = given.map_or_else(|| name.to_ascii_lowercase(), |it| it.text().to_owned());
        match (self.purpose, given) {
            (Purpose::Check, _) => return Ok(None),
            (Purpose::Build, _) => {
                if !ImageName::parse(&image).is_ok_and(|name| name.digest.is_none()) {
                    let error = given
                        .unwrap_or(node)
                        .diagnostic(format!("cannot build an image named {image:?}"));
                    return Err(error.hint("set `image` to NAME[:TAG]"));
                }
                let build = self.build(image.clone(), node)?;
                self.deployment.builds.insert(name.to_owned(), build);
            }
            (_, given) => {
                // A project is built unless the command says otherwise.
                if !self.project.is_compose {
                    self.ignore(node, "images are built only with --build");
                }
                self.deployment.unbuilt.extend(given.is_none().then(|| name.to_owned()));
            }
        }
        Ok(given.is_none().then_some(image))
    }

    fn build(&self, image: String, node: &Node) -> Result<Build> {
        if node.is_null() {
            return Err(node.diagnostic("is invalid").hint("correct what the warning names"));
        }
        let mut build = Build { image, context: context(node)?, ..Build::default() };
        for (key, value) in node.entries() {
            let pair = |(name, value): (&str, &Node)| format!("{name}={}", value.text());
            let (flag, values): (_, Vec<String>) = match key {
                "context" | "dockerfile_inline" | "platforms" => continue,
                "dockerfile" if node.get("dockerfile_inline").is_some() => {
                    return Err(value.diagnostic("cannot be used with `dockerfile_inline`"));
                }
                // The builders would look in the current directory.
                "dockerfile" if build.context.starts_with('/') && !value.text().is_empty() => (
                    "file",
                    vec![Path::new(&build.context).join(value.text()).display().to_string()],
                ),
                "dockerfile" => ("file", vec![value.text().into()]),
                "args" => {
                    ("build-arg", value.entries().filter_map(|it| self.argument(it)).collect())
                }
                "labels" => ("label", value.entries().map(pair).collect()),
                "additional_contexts" => {
                    let contexts = value.entries().map(|(name, context)| {
                        Ok(format!("{name}={}", self.further_context(context, &mut build)?))
                    });
                    ("build-context", contexts.collect::<Result<_>>()?)
                }
                "secrets" => {
                    let secrets = value.items().iter().map(|it| self.build_secret(it, &mut build));
                    ("secret", secrets.collect::<Result<_>>()?)
                }
                "extra_hosts" => {
                    ("add-host", value.texts().iter().map(|it| it.replacen('=', ":", 1)).collect())
                }
                "cache_from" | "cache_to" | "ssh" => (key, value.texts()),
                // To Podman, `--pull=false` means never.
                "no_cache" | "pull" if !value.is_true() => continue,
                _ => (key, vec![value.text().into()]),
            };
            let values = values.iter().filter(|value| !value.is_empty());
            build.flags.extend(values.map(|value| format!("--{}={value}", flag.replace('_', "-"))));
        }
        build.inline = node.get("dockerfile_inline").map(|text| text.text().to_owned());
        for item in node.items_of("platforms") {
            let platform =
                item.text().parse::<Platform>().map_err(|error| item.diagnostic(error))?;
            build.platforms.push(platform.to_string());
        }
        Ok(build)
    }

    fn further_context(&self, node: &Node, build: &mut Build) -> Result<String> {
        let Some(key) = node.text().strip_prefix("service:") else {
            return Ok(node.text().to_owned());
        };
        let service =
            self.definition("services", key).filter(|service| service.get("build").is_some());
        let service = service.ok_or_else(|| {
            node.diagnostic("names no active service with `build`").hint("add its --profile")
        })?;
        let name = self.name("services", key);
        let image = service
            .get("image")
            .map_or_else(|| name.to_ascii_lowercase(), |image| image.text().to_owned());
        build.needs.push(name);
        Ok(format!("docker-image://{image}"))
    }

    /// An argument without a value takes that of the variable, or else the Dockerfile's default.
    fn argument(&self, (name, value): (&str, &Node)) -> Option<String> {
        let value =
            if value.is_null() { self.project.variable(name, value)? } else { value.text() };
        Some(format!("{name}={value}"))
    }

    fn build_secret(&self, node: &Node, build: &mut Build) -> Result<String> {
        let source = node.require("source")?.text();
        let id = node.get("target").map_or(source, Node::text);
        let key = |key| self.definition("secrets", source)?.get(key);
        let from = if let Some(file) = key("file") {
            format!("src={}", file.text())
        } else if let Some(value) =
            key("environment").and_then(|name| self.project.variable(name.text(), name))
        {
            let variable = format!("WEFT_BUILD_SECRET_{}", build.environment.len());
            build.environment.insert(variable.clone(), value.to_owned());
            format!("env={variable}")
        } else {
            return Err(node.diagnostic(
                "needs a top-level secret with `file`, or with an `environment` that is set",
            ));
        };
        if id.contains(',') || from.contains(',') {
            return Err(node.diagnostic("builders accept no comma in the name or path of a secret"));
        }
        Ok(format!("id={id},{from}"))
    }
}

fn context(build: &Node) -> Result<String> {
    let Some(node) = build.get("context") else {
        let file =
            std::path::absolute(&*build.diagnostic("").file).map_err(|it| build.diagnostic(it))?;
        return Ok(file.parent().unwrap_or(&file).display().to_string());
    };
    let path = Path::new(node.text());
    if path.is_absolute() && !path.is_dir() {
        return Err(node.diagnostic(format!("{} is not a directory", path.display())));
    }
    Ok(node.text().to_owned())
}
