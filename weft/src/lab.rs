//! `weft lab`: connects the crate of labs with the arguments, contexts and output of the command
//! line.

mod check;
mod list;
mod run;

use std::{
    fs,
    io::{self, Write as _},
    os::unix::process::CommandExt as _,
    path::{Path, PathBuf},
};

use weft_cli::{
    args::lab::{LabArgs, LabCommand},
    commands::contexts,
    error::{CliError, EXIT_DAEMON, Result},
};
use weft_docker_types::text::escape::one_line;
use weft_lab::{Directory, Lab, Started, State, file};

const DEFAULT_NAME: &str = "lab";
/// File in a lab's directory with the path of the file that has named the lab.
const ORIGIN: &str = "origin";
/// File in a lab's directory with the path of the file that has its context.
const CONTEXTS: &str = "contexts";

pub fn run(args: &LabArgs) -> Result {
    let open = || Lab::open(&name(args)?).map_err(failed);
    let change = || open()?.locked().map_err(failed);
    match &args.command {
        LabCommand::Up { no_context } => {
            up(args, if *no_context { None } else { contexts::file() })
        }
        LabCommand::Down => down(&name(args)?),
        LabCommand::Run { command } => match start(args, None) {
            Ok(started) => run::run(started, command).map_err(own_failure),
            Err(error) => Err(own_failure(error)),
        },
        LabCommand::Ls { quiet, format } => {
            let is_chosen = given(args)?.is_some() || args.file.is_some();
            let labs = if is_chosen { vec![open()?] } else { list::all()? };
            list::print(&labs, *quiet, format.as_deref())
        }
        LabCommand::Exec { node, command } => {
            let command = open().and_then(|lab| {
                lab.node(node).and_then(|node| node.command(command)).map_err(failed)
            });
            let error = command.map_err(own_failure)?.exec();
            Err(own_failure(CliError::io("lab exec", error)))
        }
        LabCommand::Cut { between: false, names, .. } => change()?.cut(names).map_err(failed),
        LabCommand::Cut { between: true, one_way, udp, names } => match &names[..] {
            [from, to] if from != to => {
                change()?.cut_between(from, to, *one_way, *udp).map_err(failed)
            }
            _ => Err(CliError::usage("--between", "it takes two different nodes")
                .or_hint("weft lab cut --between n1 n2")),
        },
        LabCommand::Readdress { node, address } => {
            let address = change()?.readdress(node, *address).map_err(failed)?;
            Ok(writeln!(io::stdout(), "{address}")?)
        }
        LabCommand::Heal { names } => heal(&mut change()?, names),
        LabCommand::Forget { sites } => change()?.forget(sites).map_err(failed),
        LabCommand::Stop { power: true, nodes } => {
            change()?.each(nodes, |node| node.power_off()).map_err(failed)
        }
        LabCommand::Stop { power: false, nodes } => {
            change()?.each(nodes, |node| node.stop()).map_err(failed)
        }
        LabCommand::Start { program, nodes } => boot(&change()?, nodes, program.as_deref()),
    }
}

/// Creates a lab that stays, with a context in the file `saved`.
fn up(args: &LabArgs, saved: Option<PathBuf>) -> Result {
    let (Started { lab, guardian }, stacks) = start_with_stacks(args, saved.as_deref())?;
    let mut text = summary(lab.plan.nodes.len(), &stacks);
    if let Some(saved) = saved {
        note(&lab, CONTEXTS, &saved)?;
        let host = lab.entry().map_err(failed)?.uri();
        match contexts::set_own(&saved, &lab.name, &description(&lab.name), Some(&host)) {
            Ok(()) => text += &format!(" Context {:?} is saved.", lab.name),
            Err(error) => warn(&format!("no context is saved: {error}")),
        }
    }
    guardian.dismiss().map_err(failed)?;
    Ok(writeln!(io::stdout(), "{text}")?)
}

fn start(args: &LabArgs, saved: Option<&Path>) -> Result<Started> {
    start_with_stacks(args, saved).map(|(started, _)| started)
}

/// Checks the file and creates its lab. Also returns the names of its stacks.
fn start_with_stacks(args: &LabArgs, saved: Option<&Path>) -> Result<(Started, Vec<String>)> {
    let (path, given) = (path(args), given(args)?);
    let file = check::all(&path)?;
    let name = given.clone().or(file.name.clone()).unwrap_or_else(|| DEFAULT_NAME.to_owned());
    Directory::parent().map_err(failed)?;
    if saved.is_some() && contexts::is_foreign(&name, &description(&name))? {
        let why = format!("a context {name:?} exists, and is not this lab's");
        let hint = "use another --name, or add --no-context";
        return Err(CliError::refused(format!("lab {name}"), why).or_hint(hint));
    }
    if Lab::open(&name).is_ok_and(|lab| lab.is_up()) {
        check_origin(&name, &path, "give this one a `name` in its file, or use --name")?;
    }
    let started = Lab::up(&name, &file).map_err(failed)?;
    if given.is_none() {
        note(&started.lab, ORIGIN, &std::path::absolute(path)?)?;
    }
    Ok((started, file.stacks.into_iter().map(|stack| stack.name).collect()))
}

fn summary(nodes: usize, stacks: &[String]) -> String {
    let nodes = if nodes == 1 { "1 node is".to_owned() } else { format!("{nodes} nodes are") };
    match stacks {
        [] => format!("{nodes} ready."),
        [stack] => format!("{nodes} ready, and {stack} runs."),
        [first @ .., last] => format!("{nodes} ready, and {} and {last} run.", first.join(", ")),
    }
}

fn down(name: &str) -> Result {
    let directory = Directory::find(name).map_err(failed)?;
    // The user of `down` may have another home than that of `up`.
    let saved = directory.as_ref().and_then(|it| noted(it, CONTEXTS)).or_else(contexts::file);
    directory.as_ref().map_or(Ok(()), Directory::remove).map_err(failed)?;
    if let Some(Err(error)) = saved.map(|it| contexts::set_own(&it, name, &description(name), None))
    {
        warn(&format!("the lab's context is not removed: {error}"));
    }
    let others = Directory::names().map_err(failed)?;
    if directory.is_none() && !others.is_empty() {
        warn(&format!("other labs are up; choose one with --name: {}", others.join(", ")));
    }
    let text = if directory.is_some() { "is removed" } else { "is not up" };
    Ok(writeln!(io::stdout(), "Lab {name:?} {text}.")?)
}

fn boot(lab: &Lab, nodes: &[String], program: Option<&Path>) -> Result {
    let program = program.map(std::path::absolute).transpose()?;
    if let Some(program) = &program {
        file::check_program(program).map_err(|why| CliError::usage("--program", why))?;
        for name in nodes {
            if lab.node(name).map_err(failed)?.state() == State::Running {
                let hint = format!("weft lab stop --name {} {name}", lab.name);
                return Err(
                    CliError::refused(format!("node {name}"), "it is running").or_hint(hint)
                );
            }
        }
    }
    let started = lab.each(nodes, |node| {
        program.as_deref().map_or(Ok(()), |program| node.set_program(program))?;
        node.start()
    });
    started.map_err(failed)
}

/// Returns the name of an existing lab. Its file may have been changed or removed since.
fn name(args: &LabArgs) -> Result<String> {
    if let Some(name) = given(args)? {
        return Ok(name);
    }
    let path = path(args);
    let origin = Some(std::path::absolute(&path)?);
    let mut started = Vec::new();
    for name in Directory::names().map_err(failed)? {
        if Directory::find(&name).map_err(failed)?.and_then(|it| noted(&it, ORIGIN)) == origin {
            started.push(name);
        }
    }
    if !started.is_empty() {
        return choose(&path, &started);
    }
    let named = if args.file.is_some() || path.exists() {
        check::name(&path).map_err(|error| error.or_hint("name the lab with --name"))?
    } else {
        None
    };
    let name = named.unwrap_or_else(|| DEFAULT_NAME.to_owned());
    if path.exists() {
        check_origin(&name, &path, &format!("to act on that lab, add --name {name}"))?;
    }
    Ok(name)
}

/// Returns the lab that is meant, given those that a file has started.
fn choose(path: &Path, started: &[String]) -> Result<String> {
    let named = check::name(path).ok().flatten();
    let named =
        named.filter(|name| started.contains(name) || check::is_named_by_variable(path, name));
    match (named, started) {
        (Some(name), _) => {
            check_origin(&name, path, &format!("to act on that lab, add --name {name}"))?;
            Ok(name)
        }
        (None, [only]) => Ok(only.clone()),
        (None, _) => {
            let why = format!("it has started several labs: {}", started.join(", "));
            Err(CliError::refused(path.display().to_string(), why)
                .or_hint("choose one with --name"))
        }
    }
}

/// Refuses a lab that another file has started, because two projects may use the same name.
fn check_origin(name: &str, path: &Path, hint: &str) -> Result {
    let origin = Directory::find(name).map_err(failed)?.and_then(|it| noted(&it, ORIGIN));
    match origin.and_then(|origin| fs::canonicalize(origin).ok()) {
        Some(other) if fs::canonicalize(path).ok().as_ref() != Some(&other) => {
            let why = format!("it is already up, from another file: {}", other.display());
            Err(CliError::refused(format!("lab {name}"), why).or_hint(hint))
        }
        _ => Ok(()),
    }
}

fn heal(lab: &mut Lab, names: &[String]) -> Result {
    lab.heal(names).map_err(failed)?;
    for node in lab.plan.nodes.iter().filter(|it| names.contains(&it.name) && lab.is_cut(it)) {
        let site = &lab.plan.site_of(node).name;
        warn(&format!("node {} stays cut off with its site {site}", node.name));
    }
    Ok(())
}

fn given(args: &LabArgs) -> Result<Option<String>> {
    let name = args.name.as_deref().filter(|name| !name.is_empty());
    name.map(file::lab_name).transpose().map_err(|why| CliError::usage("--name", why))
}

fn path(args: &LabArgs) -> PathBuf {
    let found = ["lab.yml", "lab.yaml"].into_iter().find(|name| Path::new(name).exists());
    args.file.clone().unwrap_or_else(|| found.unwrap_or("lab.yml").into())
}

/// Returns the description by which a context is known as that of a lab. It has the directory,
/// because labs in different places may have the same name.
fn description(name: &str) -> String {
    format!("Lab in {}", Directory::parent().unwrap_or_default().join(name).display())
}

fn note(lab: &Lab, name: &str, path: &Path) -> Result {
    let file = lab.directory().path().join(name);
    std::os::unix::fs::symlink(path, &file).map_err(|error| CliError::io(file.display(), error))
}

fn noted(directory: &Directory, name: &str) -> Option<PathBuf> {
    fs::read_link(directory.path().join(name)).ok()
}

fn warn(text: &str) {
    // A closed standard error cannot be reported.
    let _ = writeln!(io::stderr(), "warning: {}", one_line(text));
}

fn failed(weft_lab::Error { what, why, hint }: weft_lab::Error) -> CliError {
    weft_client::Error::Refused { what, why, hint }.into()
}

/// Gives an error of `exec` or `run` an exit code that is not mistaken for that of the command.
fn own_failure(error: CliError) -> CliError {
    error.report(&mut io::stderr().lock());
    if matches!(error, CliError::Exit(_)) { error } else { CliError::Exit(EXIT_DAEMON) }
}
