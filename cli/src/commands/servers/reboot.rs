//! `weft cluster reboot`.

use std::collections::BTreeSet;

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

struct Reboot<'a> {
    args: &'a RebootArgs,
    servers: Vec<Server>,
    /// For when no server is a manager.
    outside: &'a Client,
    /// IDs of the services that were healthy at the start.
    healthy: BTreeSet<String>,
    unlock_key: Option<String>,
}

pub async fn run(client: &Client, args: &RebootArgs, context: &mut Context<'_>) -> Result {
    let all = read(client).await?;
    let logins = if args.hosts.is_empty() {
        logins_of(&all.nodes, "reboot", context)?
    } else {
        args.hosts.clone()
    };
    let healthy = all
        .services
        .iter()
        .filter(|it| trouble(&all, it).is_none())
        .map(|it| it.id.clone())
        .collect();
    let mut reboot =
        Reboot { args, servers: Vec::new(), outside: client, healthy, unlock_key: None };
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
        if !plan.moves.is_empty() {
            warn(
                &format!("a leader before 0.5.0 moves the volumes of {} away", node.hostname),
                context,
            );
        }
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
        if let Err(error) = reboot.one(*index, node, context).await {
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
    reboot.spread(context).await?;
    context.line(&format!("Rebooted {} of {} nodes.", order.len(), all.nodes.len()))
}

async fn read(client: &Client) -> Result<Objects, Error> {
    Objects::read(client).await.map_err(|status| client.refused(WHAT, &status))
}

/// Returns whether an interrupted run has drained the node, so that this one activates it.
fn is_marked(node: &v1::Node) -> bool {
    node.spec.as_ref().is_some_and(|it| it.labels.contains_key(Node::REBOOT_LABEL))
}

/// Jobs come and go by themselves.
fn trouble(all: &Objects, service: &v1::Service) -> Option<Error> {
    let spec = service.spec.as_ref().filter(|it| !weft_docker_types::json::service::is_job(it))?;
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

    async fn recover(&self) -> Result {
        let is_watched = |it: &&v1::Service| self.healthy.contains(&it.id);
        self.until(|all| {
            all.services
                .iter()
                .filter(is_watched)
                .find_map(|it| trouble(all, it))
                .map_or_else(|| self.check_nodes(all), Err)
        })
        .await
    }

    async fn set(&self, node: &v1::Node, availability: Availability) -> Result {
        let mut request = v1::UpdateNodeRequest {
            node: node.id.clone(),
            availability: Some(availability.into()),
            request_id: request_id(),
            ..Default::default()
        };
        match availability {
            Availability::Drain => request
                .label_add
                .extend([(Node::REBOOT_LABEL.to_owned(), Node::KEEP_DATA.to_owned())]),
            _ => request.label_rm.push(Node::REBOOT_LABEL.to_owned()),
        }
        Ok(call!(self.manager(), WHAT, nodes.update(request)).map(drop)?)
    }

    async fn one(&mut self, index: usize, node: &v1::Node, context: &mut Context<'_>) -> Result {
        // A node that an administrator has paused or drained stays so.
        let drains = is_marked(node)
            || node.spec.as_ref().is_some_and(|it| it.availability() == Availability::Active);
        if drains {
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
        if drains {
            self.set(node, Availability::Active).await?;
        }
        self.recover().await?;
        progress(&self.servers[index], "back", context);
        Ok(())
    }

    async fn spread(&self, context: &mut Context<'_>) -> Result {
        for service in
            read(self.manager()).await?.services.iter().filter(|it| self.healthy.contains(&it.id))
        {
            let mode = service.spec.as_ref().and_then(|it| it.mode?.mode);
            if matches!(mode, Some(v1::service_mode::Mode::Replicated(it)) if it.replicas > 1) {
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
