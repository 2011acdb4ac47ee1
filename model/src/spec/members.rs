//! Settings of a service whose tasks are the members of a database that replicates itself.

use super::{Field, Invalid, Mount, ServiceSpec, check_name};

impl ServiceSpec {
    /// Returns whether each slot has files of its own.
    pub fn has_data_by_slot(&self) -> bool {
        self.container.mounts.iter().any(|mount| match mount {
            Mount::Bind { source, .. } | Mount::Volume { name: source, .. } => names_slot(source),
            Mount::Tmpfs { .. } => false,
        })
    }

    /// Returns whether tasks know their slots, and so may give the first one a special role.
    pub fn has_identity_by_slot(&self) -> bool {
        self.container.env.iter().chain([&self.container.hostname]).any(|text| names_slot(text))
    }

    /// Returns whether the slots are members of a database.
    pub fn has_members(&self) -> bool {
        !self.mode.is_job() && (!self.member_of.is_empty() || self.has_data_by_slot())
    }

    pub(super) fn check_membership(&self) -> Result<(), Invalid> {
        if self.member_of.is_empty() {
            return Ok(());
        }
        if self.mode.is_job() {
            return Err(Invalid::new(Field::MemberOf, &self.member_of, "a job cannot be a member")
                .hint("use the mode replicated or global"));
        }
        check_name(Field::MemberOf, &self.member_of)
    }
}

fn names_slot(template: &str) -> bool {
    template.contains("{{") && template.contains(".Slot")
}
