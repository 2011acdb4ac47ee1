//! Decides the removal of a stack's objects.

use tonic::{Code, Status};
use weft_manager_controller::volumes::notices;
use weft_model::{
    Command, Desired, State, Task,
    secret::{BY_HAND_LABEL, SecretKind},
    spec::ServiceSpec,
    stack,
};
use weft_proto::{
    convert::status::hinted,
    v1::{StackAction, StackChange},
};

use super::{Draft, change};

impl Draft {
    /// Removes the selected objects of a stack, except for those in use.
    pub(super) fn remove(
        &mut self,
        stack: &str,
        selected: impl Fn(&StackChange) -> bool,
    ) -> Result<(), Status> {
        for (command, mut object) in objects(&self.state, stack) {
            if !selected(&object) {
                continue;
            }
            if let Some(notice) =
                policies(&self.state, &command).or_else(|| only_copy(&self.state, &command))
            {
                object.set_action(StackAction::Unspecified);
                object.note = "stays".to_owned();
                object.notices = vec![notice];
                // A client repeats the call while tasks stop.
                self.changes.extend((!self.commands.is_empty()).then_some(object));
                continue;
            }
            let users = users(&self.state, &command, &selected);
            if users.is_empty() {
                if let Command::RemoveService { id } = &command
                    && let Some(service) = self.state.service(*id)
                {
                    object.notices = notices::of_removed_service(service);
                }
                self.apply(command, object)?;
            } else {
                check_heirs(&self.state, &object)?;
                object.set_action(StackAction::InUse);
                object.note = match users.len() - 1 {
                    0 => format!("in use by {}", users[0]),
                    more => format!("in use by {} and {more} more", users[0]),
                };
                self.changes.push(object);
            }
        }
        Ok(())
    }
}

/// Returns the removal of each object of a stack, the services first.
fn objects(state: &State, stack: &str) -> Vec<(Command, StackChange)> {
    let mut all = Vec::new();
    let mut add = |kind, name: &str, id: String, labels: &_, command| {
        if stack::name(labels) == Some(stack) {
            all.push((command, StackChange { id, ..change(StackAction::Remove, kind, name) }));
        }
    };
    for (id, spec) in state.services().map(|service| (service.id, &service.spec)) {
        add("service", &spec.name, id.to_string(), &spec.labels, Command::RemoveService { id });
    }
    let secrets = state.secrets(SecretKind::Secret).chain(state.secrets(SecretKind::Config));
    for (id, spec) in secrets.map(|secret| (secret.id, &secret.spec)) {
        let command = Command::RemoveSecret { id };
        add(spec.kind.word(), &spec.name, id.to_string(), &spec.labels, command);
    }
    for (id, spec) in state.networks().map(|network| (network.id, &network.spec)) {
        add("network", &spec.name, id.to_string(), &spec.labels, Command::RemoveNetwork { id });
    }
    for vacant in state.vacant_routes().filter(|it| it.stack.as_deref() == Some(stack)) {
        let name = vacant.route.to_string();
        let object =
            StackChange { id: name.clone(), ..change(StackAction::Remove, "route", &name) };
        all.push((Command::RemoveVacantRoute { name }, object));
    }
    for kind in all.chunk_by_mut(|a, b| a.1.kind == b.1.kind) {
        kind.sort_by(|a, b| a.1.name.cmp(&b.1.name));
    }
    all
}

/// Returns the notice for a network that stays, so that its policies hold when the stack returns.
fn policies(state: &State, removal: &Command) -> Option<String> {
    let Command::RemoveNetwork { id } = removal else { return None };
    let network = state.network(*id)?;
    let policy = &network.policies.first()?.name;
    Some(format!(
        "network {} stays, with its policy {policy}; to end it: weft policy rm {policy}",
        network.spec.name
    ))
}

/// Returns the notice for a secret that stays, because no file has its content.
fn only_copy(state: &State, removal: &Command) -> Option<String> {
    let Command::RemoveSecret { id } = removal else { return None };
    let spec = &state.secret(*id)?.spec;
    spec.labels.contains_key(BY_HAND_LABEL).then(|| {
        let name = &spec.name;
        format!("secret {name} stays, with its content from weft secret update; to end it: weft secret rm {name}")
    })
}

/// Fails for a service that would wait in vain to hand its routes over.
fn check_heirs(state: &State, object: &StackChange) -> Result<(), Status> {
    let moves =
        state.route_moves().filter(|(_, it)| object.kind == "service" && it.from == object.name);
    for (route, moving) in moves {
        let to = &moving.to;
        if let Some(text) = state.service_named(to).and_then(|heir| moving.failure(route, heir)) {
            let hint = format!("deploy a release that works, or: weft service rm {to}");
            return Err(hinted(Code::FailedPrecondition, text, Some(&hint)));
        }
    }
    Ok(())
}

/// Returns what uses the object of a removal. A service that hands its routes to one that stays is in use.
fn users(
    state: &State,
    removal: &Command,
    selected: &impl Fn(&StackChange) -> bool,
) -> Vec<String> {
    if let Command::RemoveService { id } = removal {
        let name = state.service(*id).map(|service| &service.spec.name);
        let stays = |heir: &str| {
            state.service_named(heir).is_none_or(|heir| {
                !selected(&StackChange {
                    id: heir.id.to_string(),
                    ..change(StackAction::Remove, "service", &heir.spec.name)
                })
            })
        };
        let moves = state
            .route_moves()
            .filter(|(_, it)| it.removes && Some(&it.from) == name && stays(&it.to));
        return moves
            .map(|(route, it)| format!("route {route}, until {} is ready", it.to))
            .collect();
    }
    let uses = |spec: &ServiceSpec| match removal {
        Command::RemoveNetwork { id } => spec.networks.iter().any(|usage| usage.network == *id),
        Command::RemoveSecret { id } => state.secret(*id).is_some_and(|it| it.is_used_by(spec)),
        _ => false,
    };
    let services = state.services().filter(|service| service.specs_in_use().any(uses));
    let mut users: Vec<_> = services.map(|user| format!("service {}", user.spec.name)).collect();
    if let Command::RemoveNetwork { id } = removal
        && users.is_empty()
    {
        users = state.network_users(*id);
        if users.is_empty() && state.attachments_to(*id).next().is_some() {
            users.push("a task that is being replaced".to_owned());
        }
    }
    users
}

pub(super) fn stopping_tasks(state: &State, stack: &str) -> u32 {
    let is_about_to = |task: &Task| {
        state.route_moves().any(|(_, moving)| {
            let heir = state.service_named(&moving.to);
            moving.from == task.service_name
                && heir.is_some_and(|heir| moving.rejection_of(heir).is_none())
                && heir.is_some_and(|heir| state.tasks_of(heir.id).any(|it| it.is_ready()))
        })
    };
    let stopping = state.tasks().filter(|task| {
        (task.desired != Desired::Running || is_about_to(task))
            && !task.released
            && stack::name(&task.container.labels) == Some(stack)
            && task.node.and_then(|id| state.node(id)).is_some_and(|node| node.in_touch())
    });
    u32::try_from(stopping.count()).unwrap_or(u32::MAX)
}
