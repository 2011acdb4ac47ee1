//! `weft compose stop`, `start`, `restart` and `wait`.

use std::time::Duration;

use weft_client::{Client, call, request_id};
use weft_proto::{
    facts::{service::is_job, task::state_of},
    v1,
};

use super::{mounts, project::Source, selection::selected};
use crate::{
    commands::{
        Context,
        converge::{self, Goal, Target},
        notices::warn,
        service,
        stack::deploy,
    },
    error::{CliError, Result},
    stack_file::{Deployment, Purpose},
};

const POLL: Duration = Duration::from_millis(100);

pub(super) async fn stop(
    client: &Client,
    source: &Source,
    keys: &[String],
    context: &mut Context<'_>,
) -> Result {
    let names = Vec::from_iter(
        selected(client, source, keys, context).await?.into_iter().map(|spec| spec.name),
    );
    stop_services(client, &names, context).await
}

/// Stops services, and waits until their tasks have ended.
pub(super) async fn stop_services(
    client: &Client,
    names: &[String],
    context: &mut Context<'_>,
) -> Result {
    const WHAT: &str = "compose stop";
    let request = v1::StopServicesRequest { services: names.to_vec(), request_id: request_id() };
    call!(client, WHAT, stacks.stop(request))?;
    for name in names {
        let unseen = loop {
            let mut active = tasks(client, name).await?;
            active.retain(|task| is_active(task) || task.node_down);
            if active.iter().all(|task| task.node_down) {
                break active;
            }
            let request = v1::GetServiceRequest { service: name.clone() };
            if !call!(client, WHAT, services.get(request))?.service.unwrap_or_default().stopped {
                return Err(CliError::refused(name, "was started again meanwhile"));
            }
            tokio::time::sleep(POLL).await;
        };
        for task in &unseen {
            warn(
                &format!("{} may still run: its node {} is down", task.name, task.node_hostname),
                context,
            )?;
        }
        if unseen.is_empty() {
            context.line(&format!("Stopped service {name}"))?;
        }
    }
    Ok(())
}

pub(super) async fn start(
    client: &Client,
    source: &Source,
    keys: &[String],
    context: &mut Context<'_>,
) -> Result {
    const WHAT: &str = "compose start";
    let names = Vec::from_iter(
        selected(client, source, keys, context).await?.into_iter().map(|spec| spec.name),
    );
    if names.is_empty() {
        return Err(CliError::refused(WHAT, "no service is deployed").or_hint("weft compose up"));
    }
    let before = deploy::services(client, WHAT).await?;
    warn_of_edits(client, source, keys, &names, &before, context).await?;
    let request = v1::StartServicesRequest {
        services: names.clone(),
        no_dependencies: false,
        request_id: request_id(),
    };
    call!(client, WHAT, stacks.start(request))?;
    converge(client, WHAT, &names, &before, context).await
}

pub(super) async fn restart(
    client: &Client,
    source: &Source,
    keys: &[String],
    context: &mut Context<'_>,
) -> Result {
    const WHAT: &str = "compose restart";
    let specs = selected(client, source, keys, context).await?.into_iter();
    let names = Vec::from_iter(
        specs.filter(|spec| !is_job(spec) || !keys.is_empty()).map(|spec| spec.name),
    );
    let before = deploy::services(client, WHAT).await?;
    warn_of_edits(client, source, keys, &names, &before, context).await?;
    let (stopped, others): (Vec<_>, Vec<_>) = names
        .iter()
        .cloned()
        .partition(|name| before.get(name).is_some_and(|service| service.stopped));
    if !stopped.is_empty() {
        let request = v1::StartServicesRequest {
            services: stopped,
            no_dependencies: true,
            request_id: request_id(),
        };
        call!(client, WHAT, stacks.start(request))?;
    }
    for name in &others {
        Box::pin(service::restart(client, WHAT, name, context)).await?;
    }
    converge(client, WHAT, &names, &before, context).await
}

/// In Compose, a container that starts again reads the files as they are now.
async fn warn_of_edits(
    client: &Client,
    source: &Source,
    keys: &[String],
    names: &[String],
    before: &deploy::Services,
    context: &mut Context<'_>,
) -> Result {
    // The command needs no files.
    for name in edited(client, source, keys, names, before).await.unwrap_or_default() {
        warn(
            &format!(
                "{name} keeps the files of its last deployment, although they were edited; send them with weft compose up"
            ),
            context,
        )?;
    }
    Ok(())
}

/// Returns the services whose secrets or configs differ from the files.
async fn edited(
    client: &Client,
    source: &Source,
    keys: &[String],
    names: &[String],
    before: &deploy::Services,
) -> Result<Vec<String>> {
    const WHAT: &str = "compose";
    let warnings = &mut Vec::new();
    let project = source.load(keys, warnings)?;
    let Deployment { mut request, unreadable, .. } = project.convert(Purpose::Deploy, warnings)?;
    let bindings = call!(client, WHAT, bindings.list(v1::ListBindingsRequest {}))?.bindings;
    let present =
        mounts::Present::new(before.values().flat_map(|service| &service.spec).collect(), bindings);
    mounts::replace(&project, &present, &mut request, warnings)?;
    request
        .secrets
        .retain(|secret| !unreadable.contains_key(&(secret.kind(), secret.name.clone())));
    let plan =
        v1::DeployStackRequest { secrets: request.secrets, plan: true, ..Default::default() };
    let changes = call!(client, WHAT, stacks.deploy(plan))?.changes;
    let is_edited = |spec: &&v1::ServiceSpec| {
        let mut files = spec
            .container
            .iter()
            .flat_map(|container| container.secrets.iter().chain(&container.configs));
        names.contains(&spec.name)
            && files.any(|file| changes.iter().any(|change| change.name == file.source))
    };
    Ok(present.services.into_iter().filter(is_edited).map(|spec| spec.name.clone()).collect())
}

async fn converge(
    client: &Client,
    what: &str,
    names: &[String],
    before: &deploy::Services,
    context: &mut Context<'_>,
) -> Result {
    let mut after = deploy::services(client, what).await?;
    let target =
        |name: &String| Some(Target::new(after.remove(name)?, before.get(name), Goal::Converge));
    converge::wait(client, names.iter().filter_map(target).collect(), false, context).await
}

/// Waits until the tasks of the services have ended. Returns the exit code of the last that failed.
pub(super) async fn wait(
    client: &Client,
    source: &Source,
    keys: &[String],
    context: &mut Context<'_>,
) -> Result<u8> {
    let mut result = 0;
    for spec in selected(client, source, keys, context).await? {
        let mut newest = tasks(client, &spec.name).await?;
        weft_docker_types::json::task::sort(&mut newest);
        newest.dedup_by(|one, other| one.name == other.name);
        for mut task in newest {
            while is_active(&task) {
                tokio::time::sleep(POLL).await;
                let request = v1::GetTaskRequest { task: task.id.clone() };
                task = call!(client, "compose wait", tasks.get(request))?.task.unwrap_or_default();
            }
            let Some(code) = task.status.as_ref().and_then(|status| status.exit_code) else {
                return Err(CliError::refused(
                    &task.name,
                    weft_operations::condition::end_reason(&task),
                ));
            };
            context.line(&format!("container \"{}\" exited with status code {code}", task.id))?;
            if code != 0 {
                result = u8::try_from(code).unwrap_or(u8::MAX);
            }
        }
    }
    Ok(result)
}

pub(super) async fn tasks(client: &Client, service: &str) -> Result<Vec<v1::Task>> {
    let request = v1::ListTasksRequest { service: service.to_owned(), ..Default::default() };
    service::tasks(client, "compose", request).await
}

pub(super) fn is_active(task: &v1::Task) -> bool {
    state_of(task) <= v1::TaskState::Running
}
