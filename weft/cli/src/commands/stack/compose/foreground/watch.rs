//! Follows the tasks of a deployment, and prints their logs and their ends.

use std::{collections::BTreeSet, time::Duration};

use tokio::sync::oneshot;
use weft_client::Client;
use weft_docker_types::text::escape::one_line;
use weft_operations::condition::end_reason;
use weft_proto::{
    facts::task::state_of,
    v1::{self, TaskState},
};

use super::{WHAT, exits};
use crate::{
    args::compose::ForegroundFlags,
    commands::{
        Context, converge,
        logs::follower::Follower,
        stack::{
            compose::life_cycle::{is_active, tasks},
            deploy,
        },
    },
    error::{CliError, Result},
};

const POLL: Duration = Duration::from_millis(200);

pub(super) struct Watch<'a> {
    client: &'a Client,
    /// Names of the services whose logs are printed.
    shown: BTreeSet<String>,
    /// Names of the services whose ends count.
    awaited: BTreeSet<String>,
    /// IDs of the tasks from before the deployment.
    earlier: BTreeSet<String>,
    /// IDs of the tasks whose logs have been opened.
    followed: BTreeSet<String>,
    /// IDs of the tasks whose ends are known.
    over: BTreeSet<String>,
    /// Tasks whose ends have yet to be printed.
    unreported: Vec<v1::Task>,
    /// The tasks of the awaited services, in the order of their ends.
    pub ended: Vec<v1::Task>,
    logs: Follower,
}

/// The state of the awaited services.
#[derive(Default)]
struct Progress {
    /// Whether a task runs, or will.
    goes_on: bool,
    /// Whether a service has not run yet.
    is_waiting: bool,
}

impl<'a> Watch<'a> {
    /// Must be called before the deployment is sent.
    pub(super) async fn new(
        client: &'a Client,
        shown: BTreeSet<String>,
        awaited: BTreeSet<String>,
        before: &deploy::Services,
    ) -> Result<Self> {
        let mut earlier = Vec::new();
        for name in &shown | &awaited {
            if before.contains_key(&name) {
                earlier.extend(tasks(client, &name).await?);
            }
        }
        Ok(Self {
            client,
            shown,
            awaited,
            over: earlier
                .iter()
                .filter(|task| !is_active(task))
                .map(|task| task.id.clone())
                .collect(),
            earlier: earlier.into_iter().map(|task| task.id).collect(),
            followed: BTreeSet::new(),
            unreported: Vec::new(),
            ended: Vec::new(),
            logs: Follower::default(),
        })
    }

    /// Returns when the services have ended, or are to be stopped. Fails with the error from
    /// `converged` if one of them cannot start.
    pub(super) async fn until_end(
        &mut self,
        flags: &ForegroundFlags,
        mut converged: oneshot::Receiver<Result>,
        context: &mut Context<'_>,
    ) -> Result {
        let mut is_settled = false;
        loop {
            let outcome = converged.try_recv().ok();
            is_settled |= outcome.is_some();
            let progress = self.look(context).await?;
            if exits::cause(flags, &self.ended).is_some() {
                return Ok(());
            }
            self.report(context).await?;
            outcome.filter(|_| progress.is_waiting).transpose()?;
            if is_settled && !progress.goes_on {
                return Ok(());
            }
            self.logs.print_for(POLL, context).await?;
        }
    }

    /// Prints the last lines of the tasks that have ended.
    pub(super) async fn finish(&mut self, context: &mut Context<'_>) -> Result {
        self.look(context).await?;
        self.report(context).await
    }

    async fn look(&mut self, context: &mut Context<'_>) -> Result<Progress> {
        let services = deploy::services(self.client, WHAT).await?;
        let mut progress = Progress::default();
        let known = self.ended.len();
        for name in &self.shown | &self.awaited {
            let service =
                services.get(&name).ok_or_else(|| CliError::refused(&name, "was removed"))?;
            let mut current = tasks(self.client, &name).await?;
            let is_live = current.iter().any(is_active);
            // The end of a task that this deployment replaces is no result.
            current.retain(|task| {
                task.spec_version >= service.spec_version || !self.earlier.contains(&task.id)
            });
            for task in &current {
                self.note(task, context).await?;
            }
            if let Some(spec) = service.spec.as_ref().filter(|_| self.awaited.contains(&name)) {
                let finished = converge::finished(spec, current.iter()).len();
                progress.goes_on |= is_live || (service.desired_tasks > 0 && finished == 0);
                progress.is_waiting |= service.desired_tasks > 0 && !current.iter().any(has_run);
            }
        }
        self.ended[known..].sort_by_key(converge::since);
        Ok(progress)
    }

    async fn note(&mut self, task: &v1::Task, context: &mut Context<'_>) -> Result {
        if self.over.contains(&task.id) {
            return Ok(());
        }
        if has_run(task)
            && self.shown.contains(&task.service_name)
            && self.followed.insert(task.id.clone())
        {
            let tail = self.earlier.contains(&task.id).then_some(0);
            self.logs.add(self.client, &task.id, tail, context).await?;
        }
        let was_cancelled = state_of(task) == TaskState::Shutdown && !has_run(task);
        if !is_active(task) && !was_cancelled {
            self.over.insert(task.id.clone());
            self.unreported.push(task.clone());
            self.ended.extend(self.awaited.contains(&task.service_name).then(|| task.clone()));
        }
        Ok(())
    }

    async fn report(&mut self, context: &mut Context<'_>) -> Result {
        self.unreported.sort_by_key(converge::since);
        for task in std::mem::take(&mut self.unreported) {
            self.logs.finish(&task.id, context).await?;
            context.line(&one_line(&match exits::code(&task) {
                Some(code) => format!("{} exited with code {code}", task.name),
                None => format!("{} ended: {}", task.name, end_reason(&task)),
            }))?;
        }
        Ok(())
    }
}

fn has_run(task: &v1::Task) -> bool {
    task.started_at.is_some()
        || exits::code(task).is_some()
        || state_of(task) == TaskState::Starting
}
