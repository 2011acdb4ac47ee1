//! The flags with which a command asks for a step that is refused by default.

use clap::{Arg, ArgAction, ArgMatches, Command};
use weft_proto::convert::access::{OPEN_ACCESS, OVERWRITE_SECRETS, SHARE_VOLUMES};

struct Flag {
    /// Also its word in the API.
    name: &'static str,
    help: &'static str,
    commands: &'static [&'static str],
}

const FLAGS: [Flag; 3] = [
    Flag {
        name: SHARE_VOLUMES,
        help: "Let the new tasks write the data of a service that has had one writer",
        commands: &["compose scale", "service run", "service scale", "service update"],
    },
    Flag {
        name: OPEN_ACCESS,
        help: "Lift the rules, passwords and other restrictions that the change lacks",
        commands: &[
            "cluster update",
            "compose create",
            "compose down",
            "compose rm",
            "compose run",
            "compose up",
            "import swarm",
            "route create",
            "route rm",
            "service create",
            "service rm",
            "service rollback",
            "service update",
            "stack deploy",
            "stack rm",
            "stack rollback",
        ],
    },
    Flag {
        name: OVERWRITE_SECRETS,
        help: "Give secrets the contents of the files, also after weft secret update",
        commands: &["compose create", "compose up", "import swarm", "stack deploy"],
    },
];

pub fn add_to(weft: Command) -> Command {
    weft.mut_subcommands(|group| {
        let name = group.get_name().to_owned();
        group.mut_subcommands(|command| {
            let path = format!("{name} {}", command.get_name());
            let flags = FLAGS.iter().filter(|flag| flag.commands.contains(&path.as_str()));
            command.args(flags.map(|flag| {
                Arg::new(flag.name).long(flag.name).help(flag.help).action(ArgAction::SetTrue)
            }))
        })
    })
}

/// Returns the words of the flags that are given.
pub fn given(mut matches: &ArgMatches) -> Vec<&'static str> {
    while let Some((_, inner)) = matches.subcommand() {
        matches = inner;
    }
    let is_given = |name: &&str| matches!(matches.try_get_one(name), Ok(Some(true)));
    FLAGS.iter().map(|flag| flag.name).filter(is_given).collect()
}
