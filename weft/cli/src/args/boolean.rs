//! Boolean flags in Docker's syntax: `--rm`, `--rm=true`, `-d=false`, `-it=true`. Applied to the
//! whole command line, so `bool` options need no attributes of their own.

use std::any::TypeId;

use clap::{Arg, ArgAction, Command};
use weft_docker_types::values::boolean;

/// Makes the value optional for booleans that default to true or are unset. The help shows them as
/// `--init[=BOOL]`, but plain flags as `--rm`.
pub fn optional_values(command: Command) -> Command {
    each(command, &|arg| match arg.get_action() {
        ArgAction::Set if is_boolean(&arg) => with_value(arg),
        _ => arg,
    })
}

/// Accepts a value for plain flags, too. If a flag is repeated, the last value wins.
pub fn all_values(command: Command) -> Command {
    let command = each(command, &|arg| match arg.get_action() {
        ArgAction::SetTrue => with_value(arg.action(ArgAction::Set)).default_value("false"),
        _ => arg,
    });
    command.args_override_self(true)
}

fn each(command: Command, change: &impl Fn(Arg) -> Arg) -> Command {
    command.mut_args(change).mut_subcommands(|child| each(child, change))
}

fn is_boolean(arg: &Arg) -> bool {
    arg.get_value_parser().type_id() == TypeId::of::<bool>()
}

fn with_value(arg: Arg) -> Arg {
    arg.value_name("BOOL")
        .num_args(0..=1)
        .require_equals(true)
        .default_missing_value("true")
        .value_parser(boolean)
}
