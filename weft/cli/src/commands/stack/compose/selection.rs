//! The services of a deployed project that the files and profiles of a command select.

use std::collections::BTreeSet;

use weft_client::Client;
use weft_proto::v1;

use super::project::Source;
use crate::{
    commands::{Context, notices::warn, stack::services_of},
    error::{CliError, Result},
    stack_file::compose_name,
};

/// The sets have the names of services in the cluster.
pub(super) enum Selection {
    /// The project is known only by its name.
    Whole,
    Files {
        active: BTreeSet<String>,
        inactive: BTreeSet<String>,
    },
}

impl Selection {
    pub(super) fn of(source: &Source, context: &mut Context<'_>) -> Result<Self> {
        if source.flags.project_name.is_some() && source.flags.file.is_empty() {
            return Ok(Self::Whole);
        }
        match (source.load(&[], &mut Vec::new()), source.given_name()) {
            (Ok(project), _) => {
                Ok(Self::Files { active: project.active(), inactive: project.inactive() })
            }
            (Err(error), None) => Err(error),
            // A script that cleans up often lacks the files, or their variables.
            (Err(error), Some(name)) => {
                warn(&format!("{error}; using the project {name} as it is deployed"), context)?;
                Ok(Self::Whole)
            }
        }
    }

    pub(super) fn has(&self, service: &str) -> bool {
        match self {
            Self::Whole => true,
            Self::Files { active, .. } => active.contains(service),
        }
    }

    pub(super) fn is_inactive(&self, service: &str) -> bool {
        matches!(self, Self::Files { inactive, .. } if inactive.contains(service))
    }

    /// Returns whether no profile of the files has the service.
    pub(super) fn is_orphan(&self, service: &str) -> bool {
        !self.has(service) && !self.is_inactive(service)
    }
}

/// Returns the services with these keys, or without keys all of the project.
pub(super) async fn deployed(
    client: &Client,
    source: &Source,
    keys: &[String],
) -> Result<Vec<v1::ServiceSpec>> {
    let project = source.name()?;
    let all = services_of(client, "compose", &project).await?.into_iter().filter_map(|it| it.spec);
    let all = Vec::from_iter(all.filter(|it| it.container.iter().all(|it| it.one_off.is_empty())));
    let find = |key: &String| {
        let missing = || {
            CliError::refused(&project, format!("no such service: {key}"))
                .or_hint("weft compose ps")
        };
        all.iter().find(|it| it.name == compose_name(&project, key)).cloned().ok_or_else(missing)
    };
    if keys.is_empty() { Ok(all) } else { keys.iter().map(find).collect() }
}

/// Returns the deployed services with these keys, or else those of the files and active profiles.
pub(super) async fn selected(
    client: &Client,
    source: &Source,
    keys: &[String],
    context: &mut Context<'_>,
) -> Result<Vec<v1::ServiceSpec>> {
    let mut services = deployed(client, source, &[]).await?;
    if keys.is_empty() {
        let selection = Selection::of(source, context)?;
        services.retain(|spec| selection.has(&spec.name));
        return Ok(services);
    }
    let project = source.name()?;
    let mut named = Vec::new();
    for key in keys {
        let name = compose_name(&project, key);
        match services.iter().find(|spec| spec.name == name) {
            Some(spec) => named.push(spec.clone()),
            None if source
                .load(keys, &mut Vec::new())
                .is_ok_and(|files| files.active().contains(&name)) =>
            {
                warn(&format!("{name} is not deployed"), context)?
            }
            None => return Err(no_such_service(&project, key)),
        }
    }
    Ok(named)
}

/// Returns the error for a key that the files lack.
pub(super) fn no_such_service(what: &str, key: &str) -> CliError {
    CliError::refused(what, format!("no such service: {key}"))
        .or_hint("weft compose config --services")
}
