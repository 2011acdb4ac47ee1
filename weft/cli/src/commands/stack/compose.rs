//! `weft compose ...`: a project of Compose as a stack of the same name.

mod archive;
mod cp;
mod down;
mod fill;
mod foreground;
mod former_name;
mod images;
pub mod info;
mod life_cycle;
mod mounts;
mod names;
mod predecessors;
mod project;
mod run;
mod selection;
mod up;

use weft_client::Client;
use weft_docker_types::json::task::Resolve;
use weft_proto::facts::task::is_wanted;

use self::{
    project::Source,
    selection::{deployed, selected},
};
use super::files::with_warnings;
use crate::{
    args::{
        compose::{
            ComposeArgs, ComposeCommand, ComposeConfigArgs, DownArgs, ForegroundFlags,
            ProjectFlags, UpArgs,
        },
        rollout::WaitArgs,
        service::{ServiceScaleArgs, TaskLogFlags},
    },
    commands::{Context, converge::failures, logs, service},
    error::{CliError, Result},
    stack_file::Purpose,
};

pub async fn run(client: &Client, args: ComposeArgs, context: &mut Context<'_>) -> Result {
    let mut source = Source::new(args.project);
    if !matches!(args.command, ComposeCommand::Ls { .. }) {
        former_name::keep(client, &mut source, context).await?;
    }
    let source = &source;
    match args.command {
        ComposeCommand::Config(args) if args.request => {
            Box::pin(up::print_request(client, source, &args, context)).await
        }
        ComposeCommand::Config(args) => config(&source.flags, &args, context),
        ComposeCommand::Up { args, foreground }
            if foreground != ForegroundFlags::default() && !args.plan =>
        {
            Box::pin(foreground::run(client, source, &args, &foreground, context)).await
        }
        ComposeCommand::Up { args, .. } => Box::pin(up::run(client, source, &args, context)).await,
        ComposeCommand::Create(args) => {
            Box::pin(up::run(client, source, &UpArgs { no_start: true, ..args }, context)).await
        }
        ComposeCommand::Scale { no_deps: _, counts } => {
            let keys = Vec::from_iter(counts.iter().map(|(key, _)| key.clone()));
            let names = deployed(client, source, &keys).await?.into_iter().map(|spec| spec.name);
            let scales = names.zip(counts.iter().map(|(_, count)| *count)).collect();
            let args = ServiceScaleArgs { scales, wait: WaitArgs { detach: false, quiet: false } };
            Box::pin(service::scale(client, &args, context)).await
        }
        ComposeCommand::Build(args) => {
            Box::pin(images::build(client, source, &args, context)).await
        }
        ComposeCommand::Pull(args) => Box::pin(images::pull(client, source, &args, context)).await,
        ComposeCommand::Rm(args) => {
            Box::pin(down::remove_stopped(client, source, &args, context)).await
        }
        ComposeCommand::Down(args) => Box::pin(down::run(client, source, &args, context)).await,
        ComposeCommand::Cp(args) => Box::pin(cp::run(client, source, &args, context)).await,
        ComposeCommand::Ls { all, list } => info::ls(client, all, &list, context).await,
        ComposeCommand::Version(args) => info::version(&args, context),
        ComposeCommand::Ps { all, list, services } => {
            let mut tasks = Vec::new();
            let names = Vec::from_iter(
                deployed(client, source, &services).await?.into_iter().map(|spec| spec.name),
            );
            if all {
                for job in run::one_offs(client, &names).await? {
                    // Its client may have removed it since.
                    tasks.extend(life_cycle::tasks(client, &job).await.unwrap_or_default());
                }
            }
            for name in &names {
                tasks.extend(life_cycle::tasks(client, name).await?);
            }
            let failures = failures::unrepaired(&tasks);
            tasks.retain(|task| {
                all || is_wanted(task) || failures.iter().any(|it| it.id == task.id)
            });
            service::print_tasks(client, tasks, &list, Resolve::unless(false), context).await?;
            context.out.flush()?;
            for task in failures.iter().filter(|_| !list.quiet && list.format.is_none()) {
                failures::print_last_lines(client, task, context).await?;
            }
            Ok(())
        }
        ComposeCommand::Logs { flags, no_log_prefix, services, index, .. } => {
            let names = Vec::from_iter(
                selected(client, source, &services, context).await?.into_iter().map(|spec| {
                    match index {
                        Some(slot) => format!("{}.{slot}", spec.name),
                        None => spec.name,
                    }
                }),
            );
            if names.is_empty() {
                return super::nothing_found(&source.name()?, context);
            }
            let flags = TaskLogFlags { raw: flags.raw || no_log_prefix, ..flags };
            logs::services(client, "compose logs", names, &flags, context).await
        }
        ComposeCommand::Stop { services } => {
            Box::pin(life_cycle::stop(client, source, &services, context)).await
        }
        ComposeCommand::Start { services } => {
            Box::pin(life_cycle::start(client, source, &services, context)).await
        }
        ComposeCommand::Restart { services } => {
            Box::pin(life_cycle::restart(client, source, &services, context)).await
        }
        ComposeCommand::Wait { down_project, services } => {
            let code = Box::pin(life_cycle::wait(client, source, &services, context)).await?;
            if down_project {
                let args = DownArgs { volumes: false, remove_orphans: false, services: Vec::new() };
                Box::pin(down::run(client, source, &args, context)).await?;
            }
            if code == 0 { Ok(()) } else { Err(CliError::Exit(code)) }
        }
        ComposeCommand::Exec { detach, index, line } => {
            Box::pin(run::exec(client, source, line, index, detach, context)).await
        }
        ComposeCommand::Run(args) => Box::pin(run::run(client, source, args, context)).await,
    }
}

pub fn config(flags: &ProjectFlags, args: &ComposeConfigArgs, context: &mut Context<'_>) -> Result {
    let project = with_warnings(context, |warnings| {
        let mut source = Source::new(flags.clone());
        source.skip_interpolation = args.no_interpolate;
        let project = source.load(&[], warnings)?;
        if !args.no_interpolate {
            project.convert(Purpose::Check, warnings)?;
        }
        Ok(project)
    })?;
    match (args.quiet, args.services) {
        (true, _) => Ok(()),
        (_, true) => {
            project.file.root.entries_of("services").try_for_each(|(key, _)| context.line(key))
        }
        _ => Ok(context.out.write_all(project.file.to_yaml().as_bytes())?),
    }
}
