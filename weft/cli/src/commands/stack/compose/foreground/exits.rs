//! Derives the result of `up` from the tasks that have ended. Pure functions.

use weft_operations::condition::end_reason;
use weft_proto::v1;

use crate::{
    args::compose::ForegroundFlags,
    error::{CliError, Result},
};

pub(super) fn code(task: &v1::Task) -> Option<u8> {
    Some(u8::try_from(task.status.as_ref()?.exit_code?).unwrap_or(u8::MAX))
}

/// Returns the task whose end stops the services.
pub(super) fn cause<'a>(flags: &ForegroundFlags, ended: &'a [v1::Task]) -> Option<&'a v1::Task> {
    if flags.abort_on_container_failure {
        return ended.iter().find(|task| code(task) != Some(0));
    }
    ended.first().filter(|_| flags.abort_on_container_exit || flags.exit_code_from.is_some())
}

/// Returns the result of the first task of the `decisive` service, or else that of the cause.
pub(super) fn result(
    decisive: Option<&str>,
    cause: Option<&v1::Task>,
    ended: &[v1::Task],
) -> Result {
    let task = match (decisive, cause) {
        // Tests that have not run must not pass.
        (Some(name), _) => ended.iter().find(|task| task.service_name == name).ok_or_else(|| {
            CliError::refused(name, "has not run").or_hint(match cause {
                Some(_) => "to wait for this service alone, name it: weft compose up --exit-code-from SERVICE SERVICE",
                None => "to run a completed job again, add --force-recreate",
            })
        })?,
        (None, Some(task)) => task,
        (None, None) => return Ok(()),
    };
    match code(task) {
        Some(0) => Ok(()),
        Some(code) => Err(CliError::Exit(code)),
        None => Err(CliError::refused(&task.name, end_reason(task))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn task(service: &str, exit_code: Option<i32>) -> v1::Task {
        let status = Some(v1::TaskStatus { exit_code, ..Default::default() });
        v1::Task { service_name: service.to_owned(), status, ..Default::default() }
    }

    #[test]
    fn only_a_seen_exit_with_0_is_a_success() {
        let ended = [
            task("init", Some(0)),
            task("lost", None),
            task("test", Some(7)),
            task("test", Some(0)),
        ];
        for (decisive, expected) in
            [("init", Ok(())), ("lost", Err(1)), ("test", Err(7)), ("late", Err(1))]
        {
            let found = result(Some(decisive), ended.first(), &ended);
            assert_eq!(found.map_err(|error| error.exit_code()), expected, "{decisive}");
        }
        let flags = ForegroundFlags { abort_on_container_failure: true, ..Default::default() };
        assert_eq!(cause(&flags, &ended), Some(&ended[1]));
        assert_eq!(cause(&ForegroundFlags::default(), &ended), None);
    }
}
