//! Settings of a service whose tasks are the members of a database that replicates itself.

use super::{EndpointMode, Field, HealthTest, Invalid, Mount, ServiceSpec, check_name};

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

    pub(super) fn check_primary(&self) -> Result<(), Invalid> {
        let invalid = |reason, hint| Err(Invalid::new(Field::PrimaryCmd, "", reason).hint(hint));
        let invalid_alias = |reason, hint| {
            Err(Invalid::new(Field::PrimaryAlias, &self.primary_alias, reason).hint(hint))
        };
        let command = match &self.primary_check {
            None if self.primary_alias.is_empty() => return Ok(()),
            None => {
                return invalid_alias(
                    "needs a check that finds the primary",
                    "add --primary-cmd, or x-weft-primary-cmd",
                );
            }
            Some(HealthTest::Shell(line)) => Some(line),
            Some(HealthTest::Exec(args)) => args.first(),
            Some(HealthTest::Off | HealthTest::Image) => None,
        };
        let mut aliases = self.networks.iter().flat_map(|usage| &usage.aliases);
        if command.is_none_or(|text| text.trim().is_empty()) {
            invalid("a command is required", "give one that exits with 0 only in the primary")
        } else if self.mode.is_job() {
            invalid("a job has no primary", "use the mode replicated or global")
        } else if self.endpoint_mode == EndpointMode::Dnsrr {
            invalid(
                "needs a virtual address",
                "use the endpoint mode vip; tasks.NAME lists all tasks",
            )
        } else if self.container.host_network || !self.container.network_of.is_empty() {
            invalid("the service has no address of its own", "use an overlay network")
        } else if !self.primary_alias.is_empty()
            && !aliases.any(|alias| alias.eq_ignore_ascii_case(&self.primary_alias))
        {
            invalid_alias(
                "is no alias of the service",
                "add it to the aliases on one of its networks",
            )
        } else {
            Ok(())
        }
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
