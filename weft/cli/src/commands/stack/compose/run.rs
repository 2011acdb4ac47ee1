//! `weft compose run` and `exec`.

use std::{io::IsTerminal as _, path::Path};

use weft_client::{Client, call};
use weft_proto::{
    facts::{service::replicas, task::runs},
    v1,
};

use super::{life_cycle, project::Source, selection::deployed, up};
use crate::{
    args::{
        compose::{CommandLine, ComposeRunArgs, UpArgs},
        container::ExecArgs,
        service::OneOffFlags,
    },
    commands::{
        Context, exec,
        notices::warn,
        one_off, run_spec,
        stack::{build, deploy},
        stand_in,
    },
    error::{CliError, Result},
    stack_file::compose_name,
};

const WHAT: &str = "compose run";

/// Runs a one-off command with the settings of the files. No running service changes.
pub(super) async fn run(
    client: &Client,
    source: &Source,
    mut args: ComposeRunArgs,
    context: &mut Context<'_>,
) -> Result {
    args.line.flags.env = run_spec::environment(&args.env_from_file, &args.line.flags.env)?;
    args.line.fill_variables(source);
    let (key, command) = args.line.split();
    let mut request = v1::RunCommandRequest {
        service: compose_name(&source.name()?, &key),
        args: command,
        tty: args.line.has_terminal(context) && !args.detach,
        // As in Compose, a detached command that reads its input keeps running.
        stdin: true,
        detach: args.detach,
        remove: args.detach && args.rm,
        ..Default::default()
    };
    // Standard output belongs to the command.
    let aside = &mut Context {
        out: &mut std::io::stderr(),
        err: context.err,
        terminal: context.terminal,
        now: context.now,
        docker_config: context.docker_config.clone(),
        warnings: Default::default(),
    };
    Box::pin(prepare(client, source, &args, &mut request, aside)).await?;
    if let Some(spec) = request.spec.as_mut().filter(|_| !args.volume.is_empty()) {
        Box::pin(add_mounts(client, source, &args.volume, spec, context)).await?;
    }
    one_off::run(client, request, &args.line.flags, context).await
}

/// Adds the mounts of `--volume`, in place of those with the same targets.
async fn add_mounts(
    client: &Client,
    source: &Source,
    mounts: &[v1::Mount],
    spec: &mut v1::ServiceSpec,
    context: &mut Context<'_>,
) -> Result {
    let container = spec.container.get_or_insert_default();
    for mut mount in mounts.iter().cloned() {
        if mount.r#type == "volume" && !mount.source.is_empty() {
            source.load(&[], &mut Vec::new())?.apply_definition(&mut mount)?;
        }
        let target = Path::new(&mount.target);
        container.mounts.retain(|other| Path::new(&other.target) != target);
        container.configs.retain(|other| Path::new(&other.target) != target);
        container.mounts.push(mount);
    }
    let Some(bind) = mounts.iter().find(|mount| mount.r#type == "bind") else { return Ok(()) };
    let own = call!(client, WHAT, cluster.info(v1::InfoRequest {}))?;
    if client.stands_in() {
        return Err(CliError::refused(
            &bind.source,
            "is a path of the context's host, which is down or no manager",
        )
        .or_hint("weft compose cp"));
    }
    spec.placement
        .get_or_insert_default()
        .constraints
        .push(format!("node.hostname=={}", own.hostname));
    warn(
        &format!(
            "{} is a path of node {}, without the data of the project's volumes; the command must run there",
            bind.source, own.hostname
        ),
        context,
    )
}

/// Deploys what the command lacks, and adds its settings to the request.
async fn prepare(
    client: &Client,
    source: &Source,
    args: &ComposeRunArgs,
    request: &mut v1::RunCommandRequest,
    context: &mut Context<'_>,
) -> Result {
    let (key, _) = args.line.split();
    let before = deploy::services(client, WHAT).await?;
    let present =
        |name: &str| before.get(name)?.spec.as_ref().filter(|spec| replicas(spec) != Some(0));
    let own = present(&request.service);
    let files = source.load(std::slice::from_ref(&key), &mut Vec::new());
    let obstacle = match &files {
        Ok(project) => {
            (!project.active().contains(&request.service)).then(|| format!("the files lack {key}"))
        }
        Err(error) => Some(error.to_string()),
    };
    if let (Some(own), Some(obstacle)) = (own, obstacle) {
        request.spec = Some(own.clone());
        return warn(&format!("{obstacle}; using the deployed settings"), context);
    }
    let has_builds = files.is_ok_and(|project| {
        project.file.root.entries_of("services").any(|(_, service)| service.get("build").is_some())
    });
    let up = UpArgs {
        scale: Vec::from_iter(own.is_none().then(|| (key.clone(), 0))),
        services: vec![key],
        no_deps: args.no_deps,
        no_recreate: true,
        no_build: has_builds && own.is_some() && !args.build && build::choose(None).await.is_err(),
        pull: args.pull,
        data: args.data,
        quiet: own.is_some(),
        ..UpArgs::default()
    };
    let mut deployment = up::prepare(client, source, &up, &before, context).await?;
    request.spec =
        deployment.request.services.iter().find(|spec| spec.name == request.service).cloned();
    request.image_configs.clone_from(&deployment.request.image_configs);
    deployment.request.run_of.clone_from(&request.service);
    let flags = &up::flags(&up);
    let deployed = deploy::send(client, WHAT, deployment, before, flags, context).await?;
    deployed.only_needed().wait(client, WHAT, flags, context).await
}

pub(super) async fn exec(
    client: &Client,
    source: &Source,
    mut line: CommandLine,
    index: Option<u32>,
    detach: bool,
    context: &mut Context<'_>,
) -> Result {
    line.fill_variables(source);
    let (key, command) = line.split();
    let tty = line.has_terminal(context) && !detach;
    let OneOffFlags { env, user, workdir, entrypoint } = line.flags;
    if command.is_empty() || entrypoint.is_some() {
        return Err(CliError::usage(
            "compose exec",
            "takes a service and a command, and no --entrypoint",
        ));
    }
    let name =
        deployed(client, source, std::slice::from_ref(&key)).await?.pop().unwrap_or_default().name;
    let container = match index {
        Some(slot) => {
            if life_cycle::tasks(client, &name).await?.iter().all(|task| task.slot != slot) {
                let why = format!("service \"{key}\" is not running container #{slot}");
                return Err(CliError::refused("compose exec", why).or_hint("weft compose ps"));
            }
            format!("{name}.{slot}")
        }
        None => task_of(client, &name).await?.map_or(name, |task| task.id),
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

/// Returns a task of the service, or else that of one of its one-off commands.
async fn task_of(client: &Client, name: &str) -> Result<Option<v1::Task>> {
    if let Some(task) = stand_in::task(client, name).await {
        return Ok(Some(task));
    }
    for command in one_offs(client, &[name.to_owned()]).await? {
        if let Some(task) = stand_in::task(client, &command).await.filter(runs) {
            return Ok(Some(task));
        }
    }
    Ok(None)
}

/// Returns the names of the jobs of the one-off commands of services.
pub(super) async fn one_offs(client: &Client, names: &[String]) -> Result<Vec<String>> {
    let all = deploy::services(client, "compose").await?;
    let ids =
        Vec::from_iter(names.iter().filter_map(|name| all.get(name)).map(|service| &service.id));
    let specs = all.values().flat_map(|service| &service.spec);
    let own = specs
        .filter(|spec| spec.container.iter().any(|container| ids.contains(&&container.one_off)));
    Ok(own.map(|spec| spec.name.clone()).collect())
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
