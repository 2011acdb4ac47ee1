//! `weft compose ...`: a project of Compose as a stack of the same name.

mod archive;
mod cp;
mod defaults;
mod down;
mod former_name;
pub mod info;
mod mounts;
mod project;
mod selection;
mod up;

use std::io::IsTerminal as _;

use weft_client::Client;
use weft_docker_types::json::{
    service::{is_job, replicas},
    task::{Resolve, is_wanted},
};
use weft_proto::v1;

use self::{project::Source, selection::Selection};
use super::{files::with_warnings, services_of};
use crate::{
    args::{
        compose::{CommandLine, ComposeArgs, ComposeCommand, ProjectFlags, UpArgs},
        container::ExecArgs,
        service::{OneOffFlags, TaskLogFlags},
    },
    commands::{Context, converge, exec, logs, one_off, service, stand_in},
    error::{CliError, Result},
    stack_file::{Purpose, compose_name},
};

pub async fn run(client: &Client, args: ComposeArgs, context: &mut Context<'_>) -> Result {
    let mut source = Source::new(args.project);
    if !matches!(args.command, ComposeCommand::Ls { .. }) {
        former_name::keep(client, &mut source, context).await?;
    }
    let source = &source;
    match args.command {
        ComposeCommand::Config { quiet, services } => {
            config(&source.flags, quiet, services, context)
        }
        ComposeCommand::Up(args) => Box::pin(up::run(client, source, &args, &[], context)).await,
        ComposeCommand::Down(args) => Box::pin(down::run(client, source, &args, context)).await,
        ComposeCommand::Cp(args) => Box::pin(cp::run(client, source, &args, context)).await,
        ComposeCommand::Ls { all, list } => info::ls(client, all, &list, context).await,
        ComposeCommand::Version(args) => info::version(&args, context),
        ComposeCommand::Ps { all, list, services } => {
            let mut tasks = Vec::new();
            for spec in deployed(client, source, &services).await? {
                let request = v1::ListTasksRequest { service: spec.name, ..Default::default() };
                tasks.extend(service::tasks(client, "compose ps", request).await?);
            }
            tasks.retain(|task| all || is_wanted(task));
            service::print_tasks(tasks, &list, Resolve::unless(false), context)
        }
        ComposeCommand::Logs { flags, no_log_prefix, services, .. } => {
            let names = Vec::from_iter(
                selected(client, source, &services, context).await?.into_iter().map(|it| it.name),
            );
            if names.is_empty() {
                return super::nothing_found(&source.name()?, context);
            }
            let flags = TaskLogFlags { raw: flags.raw || no_log_prefix, ..flags };
            logs::services(client, "compose logs", names, &flags, context).await
        }
        ComposeCommand::Restart { services } => {
            let mut targets = Vec::new();
            for spec in selected(client, source, &services, context).await? {
                if !is_job(&spec) || !services.is_empty() {
                    targets.push(
                        Box::pin(service::restart(client, "compose restart", &spec.name, context))
                            .await?,
                    );
                }
            }
            converge::wait(client, targets, false, context).await
        }
        ComposeCommand::Exec { detach, index, mut line } => {
            line.fill_variables(source);
            let ((key, command), tty) = (line.split(), line.has_terminal(context) && !detach);
            let OneOffFlags { env, user, workdir, entrypoint } = line.flags;
            if command.is_empty() || entrypoint.is_some() {
                return Err(CliError::usage(
                    "compose exec",
                    "takes a service and a command, and no --entrypoint",
                ));
            }
            let name = deployed(client, source, &[key]).await?.pop().unwrap_or_default().name;
            let container = match index {
                Some(slot) => format!("{name}.{slot}"),
                None => stand_in::task(client, &name).await.map_or(name, |task| task.id),
            };
            let args = ExecArgs {
                interactive: true,
                tty,
                detach,
                env,
                env_file: Vec::new(),
                workdir,
                user,
                container,
                command,
            };
            exec::exec(client, args, context).await
        }
        ComposeCommand::Run { no_deps, mut line, .. } => {
            line.fill_variables(source);
            run_once(client, source, no_deps, &line, context).await
        }
    }
}

/// Runs a one-off command. A service that is missing is first deployed without replicas.
async fn run_once(
    client: &Client,
    source: &Source,
    no_deps: bool,
    line: &CommandLine,
    context: &mut Context<'_>,
) -> Result {
    let ((key, args), tty) = (line.split(), line.has_terminal(context));
    let service = compose_name(&source.name()?, &key);
    // A service without replicas takes the present file; the others must not be released by the way.
    let mut running = deployed(client, source, &[]).await?;
    running.retain(|it| it.name != service || replicas(it) != Some(0));
    let running = Vec::from_iter(running.into_iter().map(|it| it.name));
    if !running.contains(&service) {
        let up = UpArgs {
            scale: vec![(key.clone(), 0)],
            services: vec![key],
            no_deps,
            ..UpArgs::default()
        };
        // Standard output belongs to the command.
        let (out, docker_config) = (&mut std::io::stderr(), context.docker_config.clone());
        let aside = &mut Context {
            out,
            err: context.err,
            terminal: context.terminal,
            now: context.now,
            docker_config,
            warnings: Default::default(),
        };
        Box::pin(up::run(client, source, &up, &running, aside)).await?;
    }
    let request = v1::RunCommandRequest { service, args, tty, stdin: true, ..Default::default() };
    one_off::run(client, request, &line.flags, context).await
}

pub fn config(
    flags: &ProjectFlags,
    quiet: bool,
    only_names: bool,
    context: &mut Context<'_>,
) -> Result {
    let project = with_warnings(context, |warnings| {
        let project = Source::new(flags.clone()).load(&[], warnings)?;
        project.convert(Purpose::Check, warnings).map(|_| project)
    })?;
    match (quiet, only_names) {
        (true, _) => Ok(()),
        (_, true) => {
            project.file.root.entries_of("services").try_for_each(|(key, _)| context.line(key))
        }
        _ => Ok(context.out.write_all(project.file.to_yaml().as_bytes())?),
    }
}

/// Returns the services with these keys, or without keys all of the project.
async fn deployed(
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

/// Like [`deployed`], but without keys it returns those of the files and active profiles.
async fn selected(
    client: &Client,
    source: &Source,
    keys: &[String],
    context: &mut Context<'_>,
) -> Result<Vec<v1::ServiceSpec>> {
    let mut services = deployed(client, source, keys).await?;
    if keys.is_empty() {
        let selection = Selection::of(source, context)?;
        services.retain(|spec| selection.has(&spec.name));
    }
    Ok(services)
}

/// Returns the error for a key that the files lack.
fn no_such_service(what: &str, key: &str) -> CliError {
    CliError::refused(what, format!("no such service: {key}"))
        .or_hint("weft compose config --services")
}

impl CommandLine {
    /// Gives each `--env NAME` that the environment lacks its value from the project.
    fn fill_variables(&mut self, source: &Source) {
        if self.flags.env.iter().all(|entry| entry.contains('=')) {
            return;
        }
        // A project whose name is given needs no files.
        let Ok(project) = source.load(&[], &mut Vec::new()) else { return };
        for entry in &mut self.flags.env {
            if let Some(value) = project.file.variables.get(entry) {
                *entry = format!("{entry}={value}");
            }
        }
    }

    /// Returns the key of the service, and the command.
    fn split(&self) -> (String, Vec<String>) {
        let mut words = self.words.iter().cloned();
        (words.next().unwrap_or_default(), words.skip_while(|word| word == "--").collect())
    }

    fn has_terminal(&self, context: &Context<'_>) -> bool {
        !self.no_tty && context.terminal.out && std::io::stdin().is_terminal()
    }
}
