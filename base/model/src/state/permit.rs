//! The commands that a grant allows. Both the old and the new object must be within it, which covers
//! masks, rollbacks and plans.

use std::collections::BTreeMap;

use super::{
    State,
    confine::of_network,
    limits::{PIDS_MAX, mount_of},
    not_found,
};
use crate::{
    command::Command,
    id::ServiceId,
    rejected::Rejected,
    secret::Secret,
    spec::{Driver, Mode, Mount, Route, RouteTls, ServicePort, ServiceSpec},
    stack,
    team::{GRANTED, Grant, Right},
};

type Labels = BTreeMap<String, String>;
type Verdict<T = ()> = Result<T, Rejected>;

fn refusal(what: impl Into<String>, flag: &str) -> Rejected {
    let hint = match flag {
        "" => "only an administrator may".to_owned(),
        flag => format!("an administrator can allow it: weft user update NAME {flag}"),
    };
    Rejected::NotGranted { what: what.into(), hint }
}

fn require(holds: bool, what: &str, flag: &str) -> Verdict {
    if holds { Ok(()) } else { Err(refusal(what, flag)) }
}

fn volumes(spec: &ServiceSpec) -> impl Iterator<Item = String> {
    spec.container
        .mounts
        .iter()
        .filter_map(|it| if let Mount::Volume { name, .. } = it { Some(name) } else { None })
        .filter(|it| !it.is_empty())
        .map(|name| with_service_name(name, spec))
}

/// Expands the start of a name such as `{{.Service.Name}}-{{.Task.Slot}}`, which decides its stack.
fn with_service_name(volume: &str, spec: &ServiceSpec) -> String {
    crate::fields::expand(volume, |field| (field == ".Service.Name").then(|| spec.name.clone()))
}

struct Judge<'a> {
    state: &'a State,
    grant: &'a Grant,
}

impl State {
    pub(super) fn permit(&self, command: &Command) -> Verdict {
        let Some(grant) = self.grant() else { return Ok(()) };
        let judge = Judge { state: self, grant };
        let secret = |id| self.secret(id).ok_or_else(|| not_found("secret", id));
        match command {
            Command::Transaction => Ok(()),
            Command::CreateService { spec, .. } => {
                judge.new_object(&spec.name, &spec.labels)?;
                judge.spec(spec, spec.container.one_off.map(|id| judge.service(id)).transpose()?)
            }
            Command::UpdateService { id, spec, .. } => {
                let present = judge.service(*id)?;
                require(
                    present.container.one_off == spec.container.one_off,
                    "change a one-off command",
                    "",
                )?;
                judge.spec(spec, Some(present))
            }
            Command::SetNextImage { id, pin: pin @ Some(_) } => {
                let mut spec = judge.service(*id)?.clone();
                spec.container.image_pin.clone_from(pin);
                judge.image(judge.deploys(stack::name(&spec.labels))?, &spec)
            }
            Command::RemoveService { id }
            | Command::SetStopped { id, .. }
            | Command::SetNextImage { id, pin: None }
            | Command::RemoveServiceKeepRoutes { id }
            | Command::PauseAfter { id, .. }
            | Command::RunJob { id, .. }
            | Command::Rebalance { id, .. } => judge.service(*id).map(drop),
            Command::RecordRelease { stack, .. } | Command::ForgetReleases { stack } => {
                judge.deploys(Some(stack)).map(drop)
            }
            // The service that gets the route is judged with its spec.
            Command::MoveRoute { moving, .. } => {
                let from = self.service_named(&moving.from);
                judge.service(from.ok_or_else(|| not_found("service", &moving.from))?.id).map(drop)
            }
            Command::RemoveVacantRoute { name } => {
                judge.deploys(self.route(name)?.0.stack).map(drop)
            }
            Command::CreateNetwork { spec, .. } => {
                judge.new_object(&spec.name, &spec.labels)?;
                of_network(spec).map_or(Ok(()), |what| Err(refusal(what, "")))
            }
            Command::RemoveNetwork { id } => judge
                .deploys(self.network(*id).and_then(|it| stack::name(&it.spec.labels)))
                .map(drop),
            Command::CreateSecret { spec, .. } => judge.new_object(&spec.name, &spec.labels),
            Command::UpdateSecret { id, labels, .. } => {
                judge.secret(secret(*id)?)?;
                require(
                    stack::name(labels) == stack::name(&secret(*id)?.spec.labels),
                    "move an object to another stack",
                    "",
                )
            }
            Command::RemoveSecret { id } => judge.secret(secret(*id)?),
            _ => Err(refusal("change the cluster", "")),
        }
    }
}

impl<'a> Judge<'a> {
    fn deploys<'s>(&self, stack: Option<&'s str>) -> Verdict<&'s str> {
        let stack = stack.ok_or_else(|| Rejected::NotGranted {
            what: "change an object outside of a stack".to_owned(),
            hint: format!(
                "ask an administrator, or create it with --label {}=STACK",
                stack::NAMESPACE
            ),
        })?;
        require(self.grant.deploy.contains(stack), "change this stack", "--deploy STACK")
            .map(|()| stack)
    }

    fn new_object(&self, name: &str, labels: &Labels) -> Verdict {
        let stack = self.deploys(stack::name(labels))?;
        require(
            self.state.owner_by_name(name, self.grant) == Some(stack),
            &format!("use a name that does not begin with {stack}_"),
            "",
        )
    }

    /// A new image, config or command in a privileged service would be root.
    fn service(&self, id: ServiceId) -> Verdict<&'a ServiceSpec> {
        let service = self.state.service(id).ok_or_else(|| not_found("service", id))?;
        self.deploys(stack::name(&service.spec.labels))?;
        match service.specs_in_use().find_map(|it| it.container.privilege()) {
            Some(what) => {
                Err(refusal(format!("change {}, because it may {what}", service.spec.name), ""))
            }
            None => Ok(&service.spec),
        }
    }

    fn secret(&self, secret: &Secret) -> Verdict {
        self.deploys(stack::name(&secret.spec.labels))?;
        let mut users = self
            .state
            .services()
            .filter(|it| it.specs_in_use().any(|spec| secret.is_used_by(spec)));
        users.try_for_each(|user| {
            let is_own = self.grant.allows(Right::Deploy, stack::name(&user.spec.labels));
            let (kind, name) = (secret.spec.kind.word(), &secret.spec.name);
            require(is_own, &format!("change {kind} {name}, which another stack uses"), "")?;
            self.service(user.id).map(drop)
        })
    }

    /// Checks a spec against the grant. Settings that the `present` spec has already need none.
    fn spec(&self, spec: &ServiceSpec, present: Option<&ServiceSpec>) -> Verdict {
        let ServiceSpec {
            labels,
            container,
            ports,
            routes,
            placement,
            reservations,
            // The checks below take the whole spec for these.
            name: _,
            mode: _,
            networks: _,
            // A confined task reaches no node whatever its rules say.
            rules: _,
            registry_auth: _,
            schedule: _,
            endpoint_mode: _,
            drain_timeout: _,
            named_ports: _,
            prefer_near: _,
            restart: _,
            rollback: _,
            update: _,
            max_errors_ppm: _,
            job_timeout: _,
            readiness: _,
            member_of: _,
            primary_check: _,
            primary_alias: _,
            default_network: _,
            in_project: _,
            force_update: _,
            recreated: _,
            unused_log: _,
            host_lines: _,
            unsent: _,
            rivals: _,
            deployed: _,
        } = spec;
        let (stack, grant) = (self.deploys(stack::name(labels))?, self.grant);
        require(
            present.is_none_or(|it| stack::name(&it.labels) == Some(stack)),
            "move an object to another stack",
            "",
        )?;
        container.privilege().map_or(Ok(()), |what| Err(refusal(what, "")))?;
        let mut confined = spec.clone();
        self.state.confine(&mut confined);
        require(confined == *spec, "run a service without the limits of users", "")?;
        if let Some(lost) =
            grant.revoked.iter().find(|lost| self.state.beyond(grant, spec).contains(*lost))
        {
            return Err(Rejected::NotGranted {
                what: format!("use {lost} any more"),
                hint: "remove it from the service, or ask an administrator".to_owned(),
            });
        }
        let had = |same: &dyn Fn(&ServiceSpec) -> bool| present.is_some_and(same);
        let memory = container.limits.memory.max(reservations.memory);
        require(
            memory <= grant.max_memory || had(&|it| memory <= it.container.limits.memory),
            "use that much memory",
            "--max-memory SIZE",
        )?;
        require(
            container.limits.pids <= PIDS_MAX
                || had(&|it| it.container.limits.pids == container.limits.pids),
            "raise limits",
            "",
        )?;
        require(
            container.gpus.is_empty()
                || grant.gpus
                || had(&|it| it.container.gpus == container.gpus),
            "use GPUs",
            "--gpus",
        )?;
        for ServicePort { published, protocol, .. } in ports {
            let is_kept = had(&|it| {
                it.ports.iter().any(|it| (it.published, it.protocol) == (*published, *protocol))
            });
            require(
                is_kept || grant.ports.contains(published),
                &format!("publish port {published}"),
                &format!("--port {published}"),
            )?;
        }
        for Route { host, path, .. } in routes {
            let is_granted = grant.routes_host(host);
            let is_kept =
                had(&|it| it.routes.iter().any(|it| (&it.host, &it.path) == (host, path)));
            require(is_granted || is_kept, &format!("route {host}"), &format!("--route {host}"))?;
        }
        // The reason why a task waits would tell of that service.
        for name in
            placement.affinities().map(|it| it.1).chain(stack::dependencies(labels).map(|it| it.0))
        {
            let is_own = grant.allows(Right::Read, self.state.owner_by_name(name, grant))
                || self.state.service_named(name).is_none();
            require(is_own, "refer to a service of another stack", "--read STACK")?;
        }
        self.tasks(stack, spec, present)?;
        self.image(stack, spec)?;
        self.references(stack, spec, present)
    }

    fn tasks(&self, stack: &str, spec: &ServiceSpec, present: Option<&ServiceSpec>) -> Verdict {
        let count = |spec: &ServiceSpec| match spec.mode {
            Mode::ReplicatedJob { max_concurrent: most @ 1.., completions } => {
                most.min(completions) as usize
            }
            mode => mode.replicas().map_or(self.state.nodes().count(), |it| it.max(1) as usize),
        };
        let others = self
            .state
            .services()
            .map(|it| &*it.spec)
            .filter(|it| stack::name(&it.labels) == Some(stack) && it.name != spec.name);
        let fits = others.chain([spec]).map(count).sum::<usize>() <= self.grant.max_tasks as usize;
        require(
            fits || present.is_some_and(|it| it.name == spec.name && count(spec) <= count(it)),
            "run that many tasks",
            "--max-tasks N",
        )
    }

    /// Nodes would run any of their images by its tag or ID.
    fn image(&self, stack: &str, spec: &ServiceSpec) -> Verdict {
        let container = &spec.container;
        if self.state.stored_specs(stack).any(|it| {
            (&it.container.image, &it.container.image_pin)
                == (&container.image, &container.image_pin)
        }) {
            return Ok(());
        }
        let Some(pin) = container.image_pin.as_ref().filter(|it| !it.platforms.is_empty()) else {
            let hint = "push it to a registry, or deploy with --build".to_owned();
            return Err(Rejected::NotGranted {
                what: "use an image that no registry has confirmed".to_owned(),
                hint,
            });
        };
        let mut others =
            self.state.services().map(|it| &it.spec).chain(self.state.released_specs());
        let is_private = others.any(|other| {
            let theirs = other.container.image_pin.iter().filter(|it| {
                it.digest.is_empty()
                    || other.registry_auth.is_some() && spec.registry_auth.is_none()
            });
            !self.grant.allows(Right::Deploy, stack::name(&other.labels))
                && theirs.flat_map(|it| it.platforms.values()).any(|id| {
                    pin.platforms.values().any(|own| own == id) && !self.grant.images.contains(id)
                })
        });
        if is_private {
            return Err(Rejected::NotGranted {
                what: format!("use image {}, which is private to another stack", container.image),
                hint: "deploy with --build, or log in to its registry and add --with-registry-auth"
                    .to_owned(),
            });
        }
        Ok(())
    }

    fn references(
        &self,
        stack: &str,
        spec: &ServiceSpec,
        present: Option<&ServiceSpec>,
    ) -> Verdict {
        let (state, grant, container) = (self.state, self.grant, &spec.container);
        let owns = |labels| grant.allows(Right::Deploy, stack::name(labels));
        for network in spec.networks.iter().filter_map(|it| state.network(it.network)) {
            let (name, is_own) = (&network.spec.name, owns(&network.spec.labels));
            let is_kept =
                present.is_some_and(|it| it.networks.iter().any(|it| it.network == network.id));
            require(
                is_own || is_kept || grant.uses("network", name),
                &format!("use network {name}"),
                &format!("--use network/{name}"),
            )?;
            require(
                network.spec.driver == Driver::Overlay,
                "use networks other than overlays",
                "",
            )?;
            let has_hostname = container.is_confined()
                && !(container.hostname.is_empty() && container.hostname_template.is_empty());
            require(
                is_own || !has_hostname,
                "set a host name on the network of another stack",
                "",
            )?;
        }
        let is_routed = |name: &String| {
            spec.routes.iter().any(|it| {
                it.basic_auth == *name || matches!(&it.tls, RouteTls::Secret(own) if own == name)
            })
        };
        for secret in state.secrets.values().filter(|it| {
            !owns(&it.spec.labels) && (it.is_used_by(spec) || is_routed(&it.spec.name))
        }) {
            // A route may keep its certificate, but the key must not move into the container.
            let is_mounted = |spec: &ServiceSpec| {
                spec.container
                    .secrets
                    .iter()
                    .any(|it| it.version.is_some_and(|it| it.id == secret.id))
            };
            let is_kept = present
                .is_some_and(|it| secret.is_used_by(it) && (is_mounted(it) || !is_mounted(spec)));
            let (kind, name) = (secret.spec.kind.word(), &secret.spec.name);
            require(
                is_kept || grant.uses(kind, name),
                &format!("use {kind} {name}"),
                &format!("--use {kind}/{name}"),
            )?;
        }
        // The node compares the label of the volume, after templates are expanded.
        for mount in container.mounts.iter().filter(|_| container.is_confined()) {
            let Mount::Volume { name, labels, access, .. } = mount else { continue };
            let is_kept = present.is_some_and(|present| {
                present.container.is_confined() && mount_of(present, name, *access).is_some()
            });
            if name.is_empty() || is_kept || grant.uses("volume", name) {
                continue;
            }
            let flag = &format!("--use volume/{name}");
            let name = &with_service_name(name, spec);
            match state.reported_owner(name) {
                Some(owner) if owner == stack && name.starts_with(&format!("{stack}_")) => {}
                Some(owner) if !owner.is_empty() || !labels.contains_key(GRANTED) => {
                    return Err(refusal(
                        format!("use volume {name}, which was not created for {stack}"),
                        flag,
                    ));
                }
                _ => require(
                    state.owner_by_name(name, grant) == Some(stack),
                    &format!("use volume {name}, whose name is not one of the stack {stack}"),
                    flag,
                )?,
            }
            let mut users =
                state.services().filter(|other| volumes(&other.spec).any(|theirs| theirs == *name));
            require(
                users.all(|other| self.service(other.id).is_ok()),
                &format!(
                    "use volume {name}, which a service of an administrator or another stack mounts"
                ),
                flag,
            )?;
        }
        Ok(())
    }
}
