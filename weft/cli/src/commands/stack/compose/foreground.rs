//! `weft compose up` in the foreground, as pipelines use it to run tests.

mod exits;
mod watch;

use tokio::signal::unix::{SignalKind, signal};
use weft_client::Client;

use self::watch::Watch;
use super::{life_cycle, project::Source, selection::no_such_service, up};
use crate::{
    args::compose::{ForegroundFlags, UpArgs},
    commands::{Context, stack::deploy},
    error::{CliError, Result},
    stack_file::compose_name,
};

const WHAT: &str = "compose up";
const INTERRUPTED: u8 = 130;

pub(super) async fn run(
    client: &Client,
    source: &Source,
    args: &UpArgs,
    flags: &ForegroundFlags,
    context: &mut Context<'_>,
) -> Result {
    let project = source.name()?;
    let name_of = |key: &String| compose_name(&project, key);
    let chosen = || flags.attach.iter().chain(&flags.exit_code_from);
    let active = source.load(&args.services, &mut Vec::new())?.active();
    if let Some(key) = chosen().find(|key| !active.contains(&name_of(key))) {
        return Err(no_such_service(WHAT, key));
    }
    let before = deploy::services(client, WHAT).await?;
    let deployment = Box::pin(up::prepare(client, source, args, &before, context)).await?;
    let all = Vec::from_iter(deployment.request.services.iter().map(|spec| spec.name.clone()));
    if let Some(key) = chosen().find(|key| !all.contains(&name_of(key))) {
        return Err(CliError::refused(WHAT, format!("does not start {key}"))
            .or_hint("add it to the services"));
    }
    let names_or = |keys: &[String], default: &[String]| match keys {
        [] => default.to_vec(),
        _ => keys.iter().map(name_of).collect(),
    };
    let named = names_or(&args.services, &all);
    let shown = names_or(&flags.attach, if flags.attach_dependencies { &all } else { &named });
    let decisive = flags.exit_code_from.as_ref().map(name_of);
    let awaited = names_or(&args.services, &shown).into_iter().chain(decisive.clone());
    let mut watch =
        Watch::new(client, shown.into_iter().collect(), awaited.collect(), &before).await?;

    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let deploy_flags = &up::flags(args);
    let deployed = deploy::send(client, WHAT, deployment, before, deploy_flags, context).await?;
    // Progress would get between the lines of the logs.
    let silent = &mut Context {
        out: &mut std::io::sink(),
        err: &mut std::io::sink(),
        terminal: Default::default(),
        now: context.now,
        docker_config: None,
        warnings: Default::default(),
    };
    let converged = Box::pin(deployed.wait(client, WHAT, deploy_flags, silent));
    let (outcome, converged_result) = tokio::sync::oneshot::channel();
    let report = async {
        // Fails if the watch has ended.
        _ = outcome.send(converged.await);
        std::future::pending::<()>().await;
    };
    let is_interrupted = tokio::select! {
        result = watch.until_end(flags, converged_result, context) => result.map(|()| false)?,
        () = report => false,
        _ = interrupt.recv() => true,
        _ = terminate.recv() => true,
    };
    let cause = exits::cause(flags, &watch.ended).cloned();
    if is_interrupted || cause.is_some() {
        tokio::select! {
            result = life_cycle::stop_services(client, &named, context) => result?,
            _ = interrupt.recv() => return Err(CliError::Exit(INTERRUPTED)),
            _ = terminate.recv() => return Err(CliError::Exit(INTERRUPTED)),
        }
    }
    watch.finish(context).await?;
    if is_interrupted {
        return Err(CliError::Exit(INTERRUPTED));
    }
    exits::result(decisive.as_deref(), cause.as_ref(), &watch.ended)
}
