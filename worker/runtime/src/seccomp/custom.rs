//! Profiles of users, in Docker's JSON format.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;

use super::abi;
use super::program::{self, Action, Condition, Program};

/// The kernel's limit on the length of a filter.
const INSTRUCTIONS_MAX: usize = 4096;
const ARGUMENTS: u32 = 6;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Profile {
    default_action: String,
    default_errno_ret: Option<u16>,
    syscalls: Option<Vec<Rule>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Rule {
    name: Option<String>,
    names: Option<Vec<String>>,
    action: String,
    errno_ret: Option<u16>,
    args: Option<Vec<Argument>>,
    includes: Option<Scope>,
    excludes: Option<Scope>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Argument {
    #[serde(default)]
    index: u32,
    #[serde(default)]
    value: u64,
    #[serde(default)]
    value_two: u64,
    op: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Scope {
    caps: BTreeSet<String>,
    arches: BTreeSet<String>,
}

/// Compiles a profile for a process with these capabilities.
pub(crate) fn compile(text: &str, capabilities: &BTreeSet<String>) -> Result<Program, String> {
    let profile: Profile =
        weft_image::json::from_slice(text.as_bytes()).map_err(|error| error.to_string())?;
    let default = result(&profile.default_action, profile.default_errno_ret)?;
    let mut calls = BTreeMap::<&str, Vec<_>>::new();
    for rule in profile.syscalls.iter().flatten().filter(|rule| rule.applies(capabilities)) {
        let (result, alternatives) = (result(&rule.action, rule.errno_ret)?, rule.alternatives()?);
        for name in rule.names.iter().flatten().chain(&rule.name) {
            calls
                .entry(name)
                .or_default()
                .extend(alternatives.iter().map(|all| (all.clone(), result)));
        }
    }
    let action = |name: &str| Action::Rules(calls.get(name).cloned().unwrap_or_default(), default);
    let allows = matches!(default, libc::SECCOMP_RET_ALLOW | libc::SECCOMP_RET_LOG);
    let unknown =
        if allows { Action::Rules(Vec::new(), default) } else { Action::Errno(libc::ENOSYS) };
    let program =
        program::filter(abi::native().iter().map(|abi| (abi.audit, abi.table(action, &unknown))));
    if program.len() > INSTRUCTIONS_MAX {
        return Err(format!("the profile needs more than {INSTRUCTIONS_MAX} instructions"));
    }
    Ok(program)
}

impl Rule {
    fn applies(&self, capabilities: &BTreeSet<String>) -> bool {
        let arch = if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" };
        let included = |scope: &Scope| {
            scope.caps.is_subset(capabilities)
                && (scope.arches.is_empty() || scope.arches.contains(arch))
        };
        let excluded =
            |scope: &Scope| !scope.caps.is_disjoint(capabilities) || scope.arches.contains(arch);
        self.includes.as_ref().is_none_or(included) && !self.excludes.as_ref().is_some_and(excluded)
    }

    /// All conditions must hold, unless an argument has several: then any one is enough, as in runc.
    fn alternatives(&self) -> Result<Vec<Vec<Condition>>, String> {
        let all: Vec<_> = self.args.iter().flatten().map(condition).collect::<Result<_, _>>()?;
        let indexes: BTreeSet<_> = all.iter().map(|one| one.index).collect();
        Ok(if indexes.len() == all.len() {
            vec![all]
        } else {
            all.into_iter().map(|one| vec![one]).collect()
        })
    }
}

fn result(action: &str, errno: Option<u16>) -> Result<u32, String> {
    let errno = errno.map_or(libc::EPERM.unsigned_abs(), u32::from);
    Ok(match action {
        "SCMP_ACT_ALLOW" => libc::SECCOMP_RET_ALLOW,
        "SCMP_ACT_LOG" => libc::SECCOMP_RET_LOG,
        "SCMP_ACT_ERRNO" => libc::SECCOMP_RET_ERRNO | errno,
        "SCMP_ACT_TRACE" => libc::SECCOMP_RET_TRACE | errno,
        "SCMP_ACT_TRAP" => libc::SECCOMP_RET_TRAP,
        "SCMP_ACT_KILL" | "SCMP_ACT_KILL_THREAD" => libc::SECCOMP_RET_KILL_THREAD,
        "SCMP_ACT_KILL_PROCESS" => libc::SECCOMP_RET_KILL_PROCESS,
        other => return Err(format!("unsupported action {other:?}")),
    })
}

fn condition(argument: &Argument) -> Result<Condition, String> {
    let Argument { index, value, value_two, .. } = *argument;
    if index >= ARGUMENTS {
        return Err(format!("argument index {index} must be less than {ARGUMENTS}"));
    }
    let whole = |holds| Condition { index, mask: u64::MAX, value, holds };
    Ok(match argument.op.as_str() {
        "SCMP_CMP_LT" => whole([true, false, false]),
        "SCMP_CMP_LE" => whole([true, true, false]),
        "SCMP_CMP_EQ" => whole([false, true, false]),
        "SCMP_CMP_NE" => whole([true, false, true]),
        "SCMP_CMP_GE" => whole([false, true, true]),
        "SCMP_CMP_GT" => whole([false, false, true]),
        "SCMP_CMP_MASKED_EQ" => {
            Condition { index, mask: value, value: value_two & value, holds: [false, true, false] }
        }
        other => return Err(format!("unknown comparison {other:?}")),
    })
}
