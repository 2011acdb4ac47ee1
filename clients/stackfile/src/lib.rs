//! Converts a stack file, which `weft_compose` has read, to the specs of the API.
//!
//! [`convert`] does that for one stack. [`Converter`] also checks files, and combines several stacks.

#![forbid(unsafe_code)]

mod build;
mod container;
mod deploy;
mod mounts;
mod networks;
mod secrets;
mod security;
mod service;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, str::FromStr};

use weft_compose::{Budget, Diagnostic, Node, Project, Result};
use weft_docker_types::{
    protobuf::{self, ProtoDuration},
    values,
};
use weft_model::{NetworkId, spec::Invalid, stack};
use weft_proto::{convert, v1};

pub use build::Build;
pub use security::secure;

/// Returns the request for `StackService.Deploy` that deploys a file as `stack`. Its images have no pins.
pub fn convert(
    project: &Project,
    stack: &str,
    warnings: &mut Vec<Diagnostic>,
) -> Result<v1::DeployStackRequest> {
    let mut deployment = Deployment::default();
    Converter {
        project,
        stack: Some(stack),
        purpose: Purpose::Deploy,
        deployment: &mut deployment,
        warnings,
    }
    .convert()?;
    Ok(v1::DeployStackRequest { schema_level: convert::level::LEVEL, ..deployment.request })
}

/// When the digest of an image is looked up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ResolveImage {
    Always,
    Changed,
    Never,
}

/// The objects of one or more stacks.
#[derive(Default)]
pub struct Deployment {
    pub request: v1::DeployStackRequest,
    /// By the name of the service.
    pub builds: BTreeMap<String, Build>,
    /// Services without an `image` that keep the one of their last build.
    pub unbuilt: Vec<String>,
    /// The secrets and configs of a project that have no content. They fail only a command that needs them.
    pub unreadable: BTreeMap<(v1::SecretKind, String), weft_compose::Diagnostic>,
    /// When images are looked up, by the names of the services that choose it themselves.
    pub policies: BTreeMap<String, ResolveImage>,
    /// Whether the nodes get the user's logins unasked, as in Compose.
    pub passes_logins: bool,
    /// The place in a file of each `KIND NAME`.
    origins: BTreeMap<String, String>,
    /// Counts the contents of files, and the settings that each mount copies from its volume.
    budget: Budget,
}

impl Deployment {
    /// Returns the place of the object that an error of the API is about.
    pub fn origin(&self, status: &tonic::Status) -> Option<&str> {
        self.origins.get(&convert::details::subject_of(status)?).map(String::as_str)
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// Checks the values. As in Docker, images and the files of secrets may still be missing.
    Check,
    Deploy,
    /// Deploys, and uses the `build` keys.
    Build,
    /// Also creates networks that no service of the file uses.
    Import,
}

/// Adds the objects of one project to a deployment.
pub struct Converter<'a> {
    pub project: &'a Project,
    /// `None`: the objects belong to no stack.
    pub stack: Option<&'a str>,
    pub purpose: Purpose,
    pub deployment: &'a mut Deployment,
    pub warnings: &'a mut Vec<Diagnostic>,
}

impl<'a> Converter<'a> {
    pub fn convert(self) -> Result<()> {
        self.convert_all().into_iter().next().map_or(Ok(()), Err)
    }

    /// Goes on after an error. Returns the first error of each service and of each other section.
    pub fn convert_all(mut self) -> Vec<Diagnostic> {
        let mut errors = Vec::new();
        for (key, node) in self.project.root.entries_of("services") {
            errors.extend(self.add_service(key, node).err());
        }
        let known = self.warnings.len();
        let others = [
            self.networks(),
            self.secrets("secret", v1::SecretKind::Secret),
            self.secrets("config", v1::SecretKind::Config),
        ];
        // Without all services, objects would be reported as unused.
        if !errors.is_empty() {
            self.warnings.truncate(known);
        }
        errors.extend(others.into_iter().filter_map(Result::err));
        errors
    }

    fn add_service(&mut self, key: &str, node: &Node) -> Result<()> {
        let spec = self.service(key, node)?;
        self.register("service", &spec.name, node)?;
        self.deployment.request.services.push(spec);
        Ok(())
    }

    fn register(&mut self, kind: &str, name: &str, node: &Node) -> Result<()> {
        let place = node.diagnostic("").location();
        match self.deployment.origins.insert(format!("{kind} {name}"), place) {
            Some(first) => Err(node.diagnostic(format!("{name} is also the name of {first}"))),
            None => Ok(()),
        }
    }

    fn definition(&self, section: &str, key: &str) -> Option<&'a Node> {
        self.project.root.get(section)?.get(key)
    }

    /// Returns the name in the cluster of an object of the file.
    fn name(&self, section: &str, key: &str) -> String {
        match (self.definition(section, key), self.stack) {
            (Some(node), _) if !node.text_of("name").is_empty() => node.text_of("name").to_owned(),
            (Some(node), _) if node.flag("external") => key.to_owned(),
            (_, Some(stack)) if section == "services" && self.project.is_compose => {
                compose_name(stack, key)
            }
            (_, Some(stack)) => format!("{stack}_{key}"),
            (_, None) => key.to_owned(),
        }
    }

    /// Returns the `labels` of `node`, and that of the stack.
    fn labels(&self, node: &Node) -> BTreeMap<String, String> {
        let mut labels = pairs(node, "labels");
        labels.extend(self.stack.map(|name| (stack::NAMESPACE.to_owned(), name.to_owned())));
        labels
    }

    /// Returns whether a definition only names an existing object, and ignores its settings if so.
    fn is_external(&mut self, node: &Node) -> bool {
        let external = node.flag("external");
        let is_used = |key| ["external", "name", mounts::SCOPE, mounts::SHARED].contains(&key);
        let settings = node.entries().filter(|(key, _)| external && !is_used(key));
        settings.for_each(|(_, setting)| self.ignore(setting, "the object is external"));
        external
    }

    fn ignore(&mut self, node: &Node, why: impl std::fmt::Display) {
        self.warnings.push(node.ignored(why));
    }
}

/// Returns the name of a service of Compose, whose key may have dots.
pub fn compose_name(project: &str, key: &str) -> String {
    format!("{project}_{}", key.replace('.', "-"))
}

type Parsed<T> = std::result::Result<T, String>;

fn pairs(node: &Node, key: &str) -> BTreeMap<String, String> {
    node.get(key).map(Node::pairs).unwrap_or_default()
}

fn number<T: FromStr>(text: &str) -> Parsed<T> {
    text.trim()
        .parse()
        .map_err(|_| format!("{:?} is not a number in the allowed range", format!("{text:.60}")))
}

fn duration(text: &str) -> Parsed<ProtoDuration> {
    values::duration(text.trim()).map(protobuf::duration)
}

/// Reports an error of the model at a key of the file instead of a flag.
fn invalid(node: &Node, error: Invalid) -> Diagnostic {
    let Invalid { field, value, reason, hint } = error;
    Diagnostic { hint, ..node.diagnostic(format!("invalid {} {value}: {reason}", field.key())) }
}

/// Checks what the managers can check without their state.
fn check(spec: &v1::ServiceSpec) -> std::result::Result<(), Invalid> {
    let mut count = 0_u8;
    let spec = convert::service::spec_of(spec, |_| {
        count = count.wrapping_add(1);
        Ok::<_, Invalid>(NetworkId::from_bytes([count; 32]))
    });
    spec?.check()
}
