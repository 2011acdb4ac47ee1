//! `weft service run` and `weft service rebalance`.

use weft_client::{Client, call, request_id};
use weft_docker_types::text::escape::{one_line, what};
use weft_proto::v1;

use super::{
    Context,
    converge::{self, Goal, Target},
};
use crate::{
    args::service::{ServiceRebalanceArgs, ServiceRunArgs},
    error::Result,
};

pub(super) async fn run(
    client: &Client,
    args: &ServiceRunArgs,
    context: &mut Context<'_>,
) -> Result {
    if !args.command.is_empty() || args.one_off != Default::default() {
        let (service, stdin) = (args.service.clone(), args.interactive);
        let request = v1::RunCommandRequest {
            service,
            args: args.command.clone(),
            tty: args.tty,
            stdin,
            ..Default::default()
        };
        return super::one_off::run(client, request, &args.one_off, context).await;
    }
    let request = v1::RunServiceRequest { service: args.service.clone(), request_id: request_id() };
    let answer = call!(client, &what("service run", &args.service), services.run(request))?;
    context.line(&args.service)?;
    if args.wait.detach {
        return Ok(());
    }
    let target = Target::new(answer.service.unwrap_or_default(), None, Goal::Run);
    converge::wait(client, vec![target], args.wait.quiet, context).await
}

pub(super) async fn rebalance(
    client: &Client,
    args: &ServiceRebalanceArgs,
    context: &mut Context<'_>,
) -> Result {
    let (service, plan) = (args.service.clone(), args.plan);
    let what = what("service rebalance", &service);
    super::unnamed_volumes::of_services(client, vec![service.clone()], context).await?;
    let request = v1::RebalanceServiceRequest {
        service,
        plan,
        volumes: args.volumes,
        request_id: request_id(),
    };
    let answer = call!(client, &what, services.rebalance(request))?;
    let width = answer.moves.iter().map(|it| it.task_name.len()).max().unwrap_or(0);
    for it in &answer.moves {
        let nodes = one_line(&format!("{} -> {}", it.from_hostname, it.to_hostname));
        context.line(&format!("{:width$}  {nodes}", it.task_name))?;
    }
    for found in &answer.volume_moves {
        if plan || args.wait.detach {
            let tasks = found.tasks.join(", ");
            let volumes = found.volumes.join(", ");
            context.line(&one_line(&format!(
                "{tasks}  {} -> {}, with {volumes}",
                found.source, found.target
            )))?;
        } else {
            super::volume_move::follow(client, &what, &found.id, context).await?;
        }
    }
    context.out.flush()?;
    if answer.moves.is_empty() && answer.volume_moves.is_empty() {
        writeln!(context.err, "No task to move.")?;
    }
    match answer.bound_tasks {
        _ if !answer.volume_moves.is_empty() => {}
        0 => {}
        1 => writeln!(context.err, "1 task stays with its volume.")?,
        count => writeln!(context.err, "{count} tasks stay with their volumes.")?,
    }
    let awaited = answer.service.filter(|it| it.rebalancing && !plan && !args.wait.detach);
    let target = awaited.map(|service| Target::new(service, None, Goal::Converge));
    converge::wait(client, Vec::from_iter(target), args.wait.quiet, context).await
}
