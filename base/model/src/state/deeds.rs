//! Commands in words, for the audit record. They have no values of settings, except for rights.

use std::collections::BTreeMap;

use super::State;
use crate::{
    command::{Command, UpdateKind},
    object::ClusterSpec,
    secret::SecretSpec,
    spec::{ContainerSpec, ServiceSpec},
    stack,
    team::{Deed, Grant, User},
};

/// Lists the fields that differ. It does not compile if one is left out.
macro_rules! changed {
    ($old:expr, $new:expr, $kind:ident: $($field:ident)*; $($ignored:ident)*) => {{
        let $kind { $($field,)* $($ignored: _,)* } = $old;
        [$((*$field != $new.$field).then_some(stringify!($field))),*].into_iter().flatten()
    }};
}

fn fields(old: &ServiceSpec, new: &ServiceSpec) -> String {
    let inner = changed!(&old.container, new.container, ContainerSpec:
        args env hostname labels mounts secrets hosts host_gateway dns dns_search dns_options stop_grace limits workdir user
        stop_signal tty open_stdin cap_add cap_drop privileged sysctls read_only init health no_new_privileges
        seccomp_unconfined hostname_template host_network addresses network_of entrypoint shm_size cgroup log pid ipc gpus
        oom_score_adj system_paths_unconfined seccomp_profile apparmor_profile ulimits devices groups;
        image image_pin image_id by_name init_declined one_off detached);
    let outer = changed!(old, new, ServiceSpec:
        labels registry_auth schedule networks endpoint_mode ports routes drain_timeout named_ports prefer_near rules restart
        placement reservations rollback update max_errors_ppm job_timeout readiness member_of
        primary_check primary_alias default_network in_project force_update;
        name container mode unused_log host_lines unsent rivals deployed recreated);
    let image = (&old.container.image, &old.container.image_pin)
        != (&new.container.image, &new.container.image_pin);
    let others = [image.then_some("image"), (old.mode != new.mode).then_some("replicas")];
    Vec::from_iter(others.into_iter().flatten().chain(inner).chain(outer)).join(", ")
}

fn settings(old: &ClusterSpec, new: &ClusterSpec) -> String {
    let names = changed!(old, new, ClusterSpec:
        pools subnet_size data_path_port certificate_expiry task_history_limit encrypt_overlays
        wireguard_port key_rotation autolock swarm_tuning manual_ingress acme_directory acme_ca
        trusted_proxies proxy_protocol allow_faults encrypt_ingress daemon_grace_period;);
    Vec::from_iter(names).join(", ")
}

fn rights(user: &User) -> std::collections::BTreeSet<String> {
    let Some(Grant {
        read,
        deploy,
        exec,
        routes,
        ports,
        uses,
        gpus,
        managers,
        max_tasks,
        max_memory,
        images: _,
        revoked: _,
    }) = user.grant.as_deref()
    else {
        return ["admin".to_owned()].into();
    };
    let lists =
        [("read", read), ("deploy", deploy), ("exec", exec), ("route", routes), ("use", uses)];
    lists
        .into_iter()
        .flat_map(|(flag, values)| values.iter().map(move |value| format!("{flag} {value}")))
        .chain(ports.iter().map(|port| format!("port {port}")))
        .chain(gpus.then(|| "gpus".to_owned()))
        .chain(managers.then(|| "managers".to_owned()))
        .chain([format!("max-tasks {max_tasks}"), format!("max-memory {max_memory}")])
        .collect()
}

fn of_user(old: Option<&User>, new: &User) -> Deed {
    let action = match old {
        None => "user add",
        Some(old) if old.id != new.id => "user renew",
        Some(old) if old.token != new.token || old.login != new.login => "user login",
        Some(_) => "user update",
    };
    let had = old.map(rights).unwrap_or_default();
    let has = rights(new);
    let gained = has.difference(&had).map(|right| format!("+{right}"));
    let lost =
        had.difference(&has).filter(|_| new.grant.is_some()).map(|right| format!("-{right}"));
    let detail = Vec::from_iter(gained.chain(lost)).join(", ");
    Deed { action: action.to_owned(), object: new.name.clone(), stack: String::new(), detail }
}

impl State {
    /// Describes the commands of one entry of the log.
    pub fn deeds(&self, commands: &[Command]) -> Vec<Deed> {
        // The renewal of a user is its removal and its return.
        let commands = match commands {
            [.., Command::RemoveUser { .. }, renewal @ Command::PutUser { .. }] => {
                std::slice::from_ref(renewal)
            }
            all => all,
        };
        commands.iter().filter_map(|command| self.deed(command)).collect()
    }

    /// Describes a command that is about to be applied to this state.
    fn deed(&self, command: &Command) -> Option<Deed> {
        let plain = |action: &str, object: &str| Deed {
            action: action.to_owned(),
            object: object.to_owned(),
            ..Deed::default()
        };
        let owned = |action: &str, name: &str, labels: &BTreeMap<String, String>| Deed {
            stack: stack::name(labels).unwrap_or_default().to_owned(),
            ..plain(action, name)
        };
        let service =
            |action, id| self.service(id).map(|it| owned(action, &it.spec.name, &it.spec.labels));
        let secret = |verb, spec: &SecretSpec| {
            owned(&format!("{} {verb}", spec.kind.word()), &spec.name, &spec.labels)
        };
        let node = |action, id| {
            plain(
                action,
                &self.node(id).map_or_else(|| id.short(), |it| it.description.hostname.clone()),
            )
        };
        Some(match command {
            Command::Transaction
            | Command::PauseAfter { .. }
            | Command::RecordRelease { .. }
            | Command::MoveRoute { .. }
            | Command::ForgetReleases { .. } => return None,
            Command::CreateService { spec, .. } => match spec.container.one_off {
                Some(id) => service("service run", id)?,
                None => owned("service create", &spec.name, &spec.labels),
            },
            Command::UpdateService { id, spec, kind, .. } => {
                let action = if *kind == UpdateKind::Rollback {
                    "service rollback"
                } else {
                    "service update"
                };
                Deed { detail: fields(&self.service(*id)?.spec, spec), ..service(action, *id)? }
            }
            Command::RemoveService { id } | Command::RemoveServiceKeepRoutes { id } => {
                service("service rm", *id)?
            }
            Command::RemoveVacantRoute { name } => Deed {
                stack: self.route(name).ok()?.0.stack.unwrap_or_default().to_owned(),
                ..plain("route rm", name)
            },
            Command::RunJob { id, .. } => service("service run", *id)?,
            Command::SetStopped { id, stopped: true } => service("compose stop", *id)?,
            Command::SetStopped { id, stopped: false } => service("compose start", *id)?,
            Command::SetNextImage { id, .. } => {
                Deed { detail: "next image".to_owned(), ..service("service update", *id)? }
            }
            Command::Rebalance { id, .. } => service("service rebalance", *id)?,
            Command::CreateSecret { spec, .. } => secret("create", spec),
            Command::UpdateSecret { id, data, .. } => Deed {
                detail: if data.is_some() { "content" } else { "labels" }.to_owned(),
                ..secret("update", &self.secret(*id)?.spec)
            },
            Command::RemoveSecret { id } => secret("rm", &self.secret(*id)?.spec),
            Command::CreateNetwork { spec, .. } | Command::CreatePluginNetwork { spec, .. } => {
                owned("network create", &spec.name, &spec.labels)
            }
            Command::RemoveNetwork { id } => {
                self.network(*id).map(|it| owned("network rm", &it.spec.name, &it.spec.labels))?
            }
            Command::UpdateNode { id, spec, .. } => {
                let old = &self.node(*id)?.spec;
                let role = (old.role != spec.role).then(|| format!("role {:?}", spec.role));
                let availability = (old.availability != spec.availability)
                    .then(|| format!("availability {:?}", spec.availability));
                let labels = (old.labels != spec.labels).then(|| "labels".to_owned());
                let detail = Vec::from_iter([role, availability, labels].into_iter().flatten())
                    .join(", ")
                    .to_lowercase();
                Deed { detail, ..node("node update", *id) }
            }
            Command::RotateKey { id, .. } => {
                Deed { detail: "key".to_owned(), ..node("node update", *id) }
            }
            Command::RemoveNode { id, .. } | Command::NodeCleared { id } => node("node rm", *id),
            Command::CreatePolicy { policy, .. } => Deed {
                detail: format!("from {} to {}", policy.from, policy.to),
                ..plain("policy create", &policy.name)
            },
            Command::RemovePolicy { name } => plain("policy rm", name),
            Command::BindVolume { name, .. } => plain("volume bind", name),
            Command::BindHost { service, binding: None } => plain("volume forget", service),
            Command::BindHost { .. } => return None,
            Command::UnbindVolume { name, .. } => plain("volume forget", name),
            Command::StartMove { spec, .. } => node("volume move", spec.target),
            Command::FailMove { id, .. } => plain("volume move --cancel", &id.short()),
            Command::AddDevice { external, .. } => plain("device add", &external.name),
            Command::MoveDevice { id, .. } => plain("device update", &self.external(*id)?.name),
            Command::RemoveDevice { id } => plain("device rm", &self.external(*id)?.name),
            Command::NoteOrder { host, .. } => plain("route retry", host),
            Command::NoteClient { certificate } => Deed {
                detail: format!("+{:?}", certificate.client_role).to_lowercase(),
                ..plain("cluster client-cert", &certificate.name)
            },
            Command::RevokeClient { serials } => {
                plain("cluster client-cert --revoke", &self.client(serials.first()?)?.name)
            }
            Command::RotateToken { role, .. } => Deed {
                detail: "rotated".to_owned(),
                ..plain("cluster join-token", &format!("{role:?}").to_lowercase())
            },
            Command::MintToken { token } => Deed {
                detail: "created".to_owned(),
                ..plain("cluster join-token", &format!("{:?}", token.role).to_lowercase())
            },
            Command::RevokeToken { .. } => {
                Deed { detail: "revoked".to_owned(), ..plain("cluster join-token", "") }
            }
            Command::SaveBackupKey => plain("cluster backup-key", ""),
            Command::RotateRoot { .. } => plain("cluster ca --rotate", ""),
            Command::PutUser { user } => {
                of_user(self.user(&user.name).ok().map(|old| &**old), user)
            }
            Command::UpdateCluster { spec, .. } => Deed {
                detail: settings(&self.cluster()?.spec, spec),
                ..plain("cluster update", "")
            },
            Command::RemoveUser { name } => plain("user rm", name),
            Command::AddAlert { receiver } => plain("alert add", &receiver.name),
            Command::RemoveAlert { name } => plain("alert rm", name),
            _ => plain("cluster update", ""),
        })
    }
}
