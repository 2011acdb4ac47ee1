//! `weft compose down`.

mod plan;
mod volumes;

use std::collections::BTreeSet;

use weft_client::{Client, call, request_id};
use weft_proto::v1;

use self::plan::{Member, Plan};
use super::{
    life_cycle,
    mounts::mounts_of,
    project::Source,
    selection::{self, Selection, no_such_service},
};
use crate::{
    args::{
        compose::{DownArgs, RmArgs},
        stack::StackRmArgs,
    },
    commands::{
        Context,
        notices::warn,
        stack::{remove, services_of},
        terminal, unnamed_volumes,
    },
    error::Result,
    stack_file::compose_name,
};

const WHAT: &str = "compose down";

/// `weft compose rm`: removes the services that have no running task.
pub(super) async fn remove_stopped(
    client: &Client,
    source: &Source,
    args: &RmArgs,
    context: &mut Context<'_>,
) -> Result {
    let project = source.name()?;
    let mut named = BTreeSet::new();
    for spec in selection::selected(client, source, &args.services, context).await? {
        // A job with a schedule is at work between its runs too.
        let mut is_idle = spec.schedule.is_none();
        let commands = super::run::one_offs(client, std::slice::from_ref(&spec.name)).await?;
        for name in commands.iter().chain([&spec.name]) {
            is_idle &= !life_cycle::tasks(client, name).await?.iter().any(life_cycle::is_active);
        }
        if args.stop || is_idle {
            named.insert(spec.name);
        }
    }
    if named.is_empty() {
        return context.line("No stopped containers");
    }
    let question = format!("Going to remove {}", Vec::from_iter(named.iter().cloned()).join(", "));
    if !args.force && !terminal::confirm(context, &question)? {
        return Ok(());
    }
    let files = args.volumes.then(|| source.load(&args.services, &mut Vec::new())).transpose()?;
    let members = services_of(client, "compose rm", &project).await?.into_iter().map(Member::from);
    let selection = Selection::Files { active: named.clone(), inactive: BTreeSet::new() };
    let plan = Plan::new(members.collect(), &selection, &named, false);
    carry_out(client, &project, &plan, context).await?;
    let Some(project) = &files else { return Ok(()) };
    let choice = volumes::Choice {
        project,
        selection: &selection,
        named: &named,
        plan: &plan,
        only_unnamed: true,
    };
    volumes::delete(client, &choice, context).await
}

pub(super) async fn run(
    client: &Client,
    source: &Source,
    args: &DownArgs,
    context: &mut Context<'_>,
) -> Result {
    // Only the files tell whether a volume with the project's label has since become external.
    let files = args.volumes.then(|| source.load(&args.services, &mut Vec::new())).transpose()?;
    let selection = Selection::of(source, context)?;
    let project = source.name()?;
    let mut named = BTreeSet::new();
    for key in &args.services {
        let name = compose_name(&project, key);
        if selection.is_orphan(&name) {
            return Err(no_such_service(WHAT, key));
        }
        named.insert(name);
    }
    let members =
        Vec::from_iter(services_of(client, WHAT, &project).await?.into_iter().map(Member::from));
    for name in named.iter().filter(|name| members.iter().all(|member| member.spec.name != **name))
    {
        warn(&format!("{name} is not deployed"), context)?;
    }
    let plan = Plan::new(
        members,
        &selection,
        &named,
        args.remove_orphans || source.is_set("COMPOSE_REMOVE_ORPHANS"),
    );
    for member in plan.staying.iter().filter(|member| named.is_empty() && member.parent().is_none())
    {
        let why = match selection.is_inactive(&member.spec.name) {
            true => "its profile is not active; see --profile",
            false => "the files lack it; see --remove-orphans",
        };
        warn(&format!("{} stays, because {why}", member.spec.name), context)?;
    }
    carry_out(client, &project, &plan, context).await?;
    match files {
        Some(project) => {
            let choice = volumes::Choice {
                project: &project,
                selection: &selection,
                named: &named,
                plan: &plan,
                only_unnamed: false,
            };
            volumes::delete(client, &choice, context).await
        }
        None => Ok(()),
    }
}

/// Stops the services if one with a path of its host is not marked as part of a project. That tells
/// the managers that they belong to a project, and must return to their nodes.
async fn adopt(client: &Client, plan: &Plan) -> Result {
    let specs =
        || plan.removed().filter(|member| member.parent().is_none()).map(|member| &member.spec);
    let mut mounts = specs().filter(|spec| !spec.in_project).flat_map(mounts_of);
    if mounts.any(|mount| mount.r#type == "bind" || mount.volume_options.contains_key("device")) {
        let services = specs().map(|spec| spec.name.clone()).collect();
        let request = v1::StopServicesRequest { services, request_id: request_id() };
        call!(client, WHAT, stacks.stop(request))?;
    }
    Ok(())
}

async fn carry_out(
    client: &Client,
    project: &str,
    plan: &Plan,
    context: &mut Context<'_>,
) -> Result {
    for member in &plan.staying {
        for name in member
            .dependencies()
            .filter(|name| plan.removed().any(|other| other.spec.name == *name))
        {
            warn(
                &format!(
                    "{name} will return with another address; restart {} then, if it looks up names only once",
                    member.spec.name
                ),
                context,
            )?;
        }
    }
    let client = &client.in_new_batch();
    adopt(client, plan).await?;
    for (position, step) in plan.steps.iter().enumerate() {
        if plan.ends_project && position + 1 == plan.steps.len() {
            // The last services go with the stack.
            break;
        }
        let ids = Vec::from_iter(step.iter().map(|member| member.id.clone()));
        unnamed_volumes::of_services(client, ids.clone(), context).await?;
        remove::finish(client, project, ids, context).await?;
    }
    if plan.ends_project {
        let args = StackRmArgs { stacks: vec![project.to_owned()], detach: false };
        return remove::stacks(client, &args, context).await;
    }
    // The managers keep the objects that are in use. An empty list would remove the whole stack.
    let used = Vec::from_iter(plan.removed().flat_map(Member::used_objects));
    if !used.is_empty() {
        remove::finish(client, project, used, context).await?;
    }
    Ok(())
}
