//! The services of a deployed project that the files and profiles of a command select.

use std::collections::BTreeSet;

use super::project::Source;
use crate::{
    commands::{Context, notices::warn},
    error::Result,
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
