//! `weft cluster reboot`.

use std::collections::{BTreeMap, BTreeSet};

use weft_client::{Client, Error, call, once, request_id};
use weft_install::{Server, health};
use weft_model::Node;
use weft_operations::{
    objects::{Objects, service_name},
    problems::is_present,
};
use weft_proto::v1::{self, Availability};

use super::{logins_of, open, progress, warn};
use crate::{
    args::servers::RebootArgs,
    commands::{Context, autolock, contexts, unnamed_volumes},
    error::{CliError, Result},
};

const WHAT: &str = "cluster reboot";
/// Label of a node that was paused before its drain, so that a later run pauses it again.
const PAUSED_LABEL: &str = "weft.rebooting.paused";

struct Reboot<'a> {
    args: &'a RebootArgs,
    servers: Vec<Server>,
    /// For when no server is a manager.
    outside: &'a Client,
    /// IDs of the services that were healthy at the start.
    healthy: BTreeSet<String>,
    /// The number of serving tasks that each other service had then.
    degraded: BTreeMap<String, u32>,
    unlock_key: Option<String>,
}

pub async fn run(client: &Client, args: &RebootArgs, context: &mut Context<'_>) -> Result {
    let all = read(client).await?;
    let logins = if args.hosts.is_empty() {
        logins_of(&all.nodes, "reboot", context)?
    } else {
        args.hosts.clone()
    };
    let (healthy, degraded): (Vec<_>, Vec<_>) =
        all.services.iter().partition(|service| trouble(&all, service).is_none());
    let mut reboot = Reboot {
        args,
        servers: Vec::new(),
        outside: client,
        healthy: healthy.iter().map(|service| service.id.clone()).collect(),
        degraded: degraded
            .iter()
            .map(|service| (service.id.clone(), service.running_tasks))
            .collect(),
        unlock_key: None,
    };
    open(&logins, &mut reboot.servers, context).await?;
    let mut order = Vec::new();
    for (index, server) in reboot.servers.iter().enumerate() {
        order.push((index, health::node_of(server, &all.nodes)?));
    }
    order.sort_by_key(|(_, node)| (!is_marked(node), node.manager.as_ref().map(|it| it.leader)));
    let has_manager = order.iter().any(|(_, node)| health::is_manager(node));
    if has_manager
        && !args.force
        && all.nodes.iter().filter(|it| health::is_manager(it)).count() < 3
    {
        let hint = "tasks keep running meanwhile; to accept that, add --force";
        return Err(CliError::refused(
            WHAT,
            "with fewer than three managers, the cluster has no quorum while one reboots",
        )
        .or_hint(hint));
    }
    reboot.check_nodes(&all)?;
    for (index, (_, node)) in order.iter().enumerate() {
        let plan = reboot.plan(node).await?;
        plan.interruptions.iter().for_each(|text| warn(text, context));
        unnamed_volumes::of_node(client, &node.id, context).await?;
        // The other nodes wait for the one at which the last run was interrupted.
        if index == 0 || !is_marked(order[0].1) {
            plan.waits
                .iter()
                .filter(|wait| !wait.hint.is_empty())
                .try_for_each(|wait| Err(refusal(node, wait)))?;
        }
    }
    if args.plan {
        return order.iter().try_for_each(|(_, node)| {
            context.line(&format!(
                "{} would reboot; running tasks: {}",
                node.hostname,
                all.running(&node.id)
            ))
        });
    }
    contexts::remember(&reboot.servers, None)?;
    if reboot.servers.iter().any(|it| it.info.cluster.as_ref().is_some_and(|it| it.autolock)) {
        reboot.unlock_key =
            Some(call!(client, WHAT, cluster.unlock_key(v1::UnlockKeyRequest::default()))?.key);
    }
    for (at, (index, node)) in order.iter().enumerate() {
        if let Err(error) = reboot.one(*index, context).await {
            let rest = Vec::from_iter(
                order[at..].iter().map(|(it, _)| reboot.servers[*it].login().to_string()),
            );
            warn(
                &format!(
                    "stopped at {}, which may stay drained; to go on: weft cluster reboot {}",
                    node.hostname,
                    rest.join(" ")
                ),
                context,
            );
            return Err(error);
        }
    }
    // The tasks that an interrupted run has moved are not known.
    let has_moved = |service: &v1::Service| {
        order.iter().any(|(_, node)| {
            is_marked(node) || all.tasks_of(&service.id).iter().any(|task| task.node_id == node.id)
        })
    };
    reboot.spread(has_moved, context).await?;
    context.line(&format!("Rebooted {} of {} nodes.", order.len(), all.nodes.len()))
}

async fn read(client: &Client) -> Result<Objects, Error> {
    Objects::read(client).await.map_err(|status| client.refused(WHAT, &status))
}

/// Returns whether an interrupted run has drained the node, so that this one activates it.
fn is_marked(node: &v1::Node) -> bool {
    has_label(node, Node::REBOOT_LABEL)
}

fn has_label(node: &v1::Node, key: &str) -> bool {
    node.spec.as_ref().is_some_and(|spec| spec.labels.contains_key(key))
}

/// Returns the availability that a node has apart from its reboot.
fn usual_availability(node: &v1::Node) -> Availability {
    match is_marked(node) {
        true if has_label(node, PAUSED_LABEL) => Availability::Pause,
        true => Availability::Active,
        false => node.spec.as_ref().map_or(Availability::Active, v1::NodeSpec::availability),
    }
}

/// Jobs come and go by themselves.
fn trouble(all: &Objects, service: &v1::Service) -> Option<Error> {
    let spec = service.spec.as_ref().filter(|it| !weft_proto::facts::service::is_job(it))?;
    // Waiting would not end the other causes.
    let is_about_tasks =
        |cause: &str| !["crashes", "limits", "recurring-readiness", "spread"].contains(&cause);
    let found = all.problems_of(&service.id).find(|problem| {
        problem.kind == "service"
            && is_about_tasks(&problem.cause)
            && (is_present(problem) || service.rebalancing)
    })?;
    let what = format!("service {}", spec.name);
    let why = found.text.trim_start_matches(&format!("{what}: ")).to_owned();
    Some(Error::refused(what, why).or_hint(found.hint.clone()))
}

impl Reboot<'_> {
    fn manager(&self) -> &Client {
        self.servers
            .iter()
            .filter(|it| it.info.is_manager)
            .find_map(|it| it.client().ok())
            .unwrap_or(self.outside)
    }

    fn check_nodes(&self, all: &Objects) -> Result<(), Error> {
        all.nodes.iter().filter(|_| !self.args.force).try_for_each(health::ready)
    }

    async fn until(&self, holds: impl Fn(&Objects) -> Result<(), Error>) -> Result {
        Ok(health::wait(WHAT, self.args.timeout, async || holds(&read(self.manager()).await?))
            .await?)
    }

    async fn plan(&self, node: &v1::Node) -> Result<v1::PlanDrainResponse, Error> {
        let request = v1::PlanDrainRequest { node: node.id.clone(), measure: false, reboot: true };
        call!(self.manager(), WHAT, moves.plan_drain(request))
    }

    /// Fails unless the managers let the node go.
    async fn check_leave(&self, node: &v1::Node) -> Result<(), Error> {
        self.check_nodes(&read(self.manager()).await?)?;
        let plan = self.plan(node).await?;
        if let Some(wait) = plan.waits.first() {
            return Err(refusal(node, wait));
        }
        match plan.tasks.first().filter(|_| plan.drained) {
            Some(task) => Err(Error::refused(format!("task {task}"), "it has not moved")
                .or_hint(format!("weft node ps {}", node.hostname))),
            None => Ok(()),
        }
    }

    /// Returns why a service is worse off than at the start.
    fn setback(&self, all: &Objects, service: &v1::Service) -> Option<Error> {
        if self.healthy.contains(&service.id) {
            return trouble(all, service);
        }
        let before = *self.degraded.get(&service.id)?;
        (service.running_tasks < before.min(service.desired_tasks)).then(|| {
            let name = service_name(service);
            let why =
                format!("{} of its tasks serve, and {before} did before", service.running_tasks);
            Error::refused(format!("service {name}"), why)
                .or_hint(format!("weft service ps {name}"))
        })
    }

    async fn recover(&self) -> Result {
        self.until(|all| {
            let setback = all.services.iter().find_map(|service| self.setback(all, service));
            setback.map_or_else(|| self.check_nodes(all), Err)
        })
        .await
    }

    /// Reads a node again, because an administrator may have changed it during the run.
    async fn present(&self, index: usize) -> Result<v1::Node> {
        let nodes = health::nodes(self.manager()).await?;
        Ok(health::node_of(&self.servers[index], &nodes)?.clone())
    }

    async fn set(&self, node: &v1::Node, availability: Availability) -> Result {
        let mut request = v1::UpdateNodeRequest {
            node: node.id.clone(),
            availability: Some(availability.into()),
            label_rm: vec![Node::REBOOT_LABEL.to_owned(), PAUSED_LABEL.to_owned()],
            request_id: request_id(),
            ..Default::default()
        };
        if availability == Availability::Drain {
            request.label_add.insert(Node::REBOOT_LABEL.to_owned(), Node::KEEP_DATA.to_owned());
            if usual_availability(node) == Availability::Pause {
                request.label_add.insert(PAUSED_LABEL.to_owned(), "true".to_owned());
            }
        }
        Ok(call!(self.manager(), WHAT, nodes.update(request)).map(drop)?)
    }

    async fn one(&mut self, index: usize, context: &mut Context<'_>) -> Result {
        let node = &self.present(index).await?;
        let usual = usual_availability(node);
        if usual != Availability::Drain {
            progress(&self.servers[index], "draining", context);
            self.set(node, Availability::Drain).await?;
        }
        health::wait(WHAT, self.args.timeout, async || self.check_leave(node).await).await?;
        let server = &mut self.servers[index];
        progress(server, "rebooting", context);
        server.reboot(self.args.timeout).await?;
        if server.info.locked {
            let (key, client) = (
                self.unlock_key.clone().map_or_else(|| autolock::read_key(context), Ok)?,
                server.client()?,
            );
            once!(client, server.name(), cluster.unlock(v1::UnlockRequest { key }))?;
        }
        let is_manager = health::is_manager(node);
        let joined = async || {
            server.ask().await?;
            let has_joined =
                server.info.session_error.is_empty() && server.info.is_manager == is_manager;
            if has_joined {
                Ok(())
            } else {
                Err(server.refused("it has not joined again").or_hint("run `weft doctor` there"))
            }
        };
        health::wait(WHAT, self.args.timeout, joined).await?;
        self.until(|all| health::ready(health::node_of(&self.servers[index], &all.nodes)?)).await?;
        // Another change of the availability has removed the mark, and stays in force.
        if is_marked(&self.present(index).await?) {
            self.set(node, usual).await?;
        }
        self.recover().await?;
        progress(&self.servers[index], "back", context);
        Ok(())
    }

    async fn spread(
        &self,
        has_moved: impl Fn(&v1::Service) -> bool,
        context: &mut Context<'_>,
    ) -> Result {
        for service in
            read(self.manager()).await?.services.iter().filter(|it| self.healthy.contains(&it.id))
        {
            let mode = service.spec.as_ref().and_then(|it| it.mode?.mode);
            if matches!(mode, Some(v1::service_mode::Mode::Replicated(it)) if it.replicas > 1)
                && has_moved(service)
            {
                let request = v1::RebalanceServiceRequest {
                    service: service.id.clone(),
                    plan: false,
                    volumes: false,
                    request_id: request_id(),
                };
                if let Err(error) =
                    call!(self.manager(), service_name(service), services.rebalance(request))
                {
                    warn(&error.to_string(), context);
                }
            }
        }
        self.recover().await
    }
}

fn refusal(node: &v1::Node, wait: &v1::Stuck) -> Error {
    let hint = if wait.hint.is_empty() { "weft top" } else { &wait.hint };
    Error::refused(format!("node {} cannot reboot", node.hostname), &wait.reason).or_hint(hint)
}
