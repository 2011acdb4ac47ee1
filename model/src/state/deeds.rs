//! Commands in words, for the audit record. No value of a setting gets into them.

use std::collections::BTreeMap;

use super::State;
use crate::{
    command::{Command, UpdateKind},
    secret::SecretSpec,
    spec::{ContainerSpec, ServiceSpec},
    stack,
    team::Deed,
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
        image image_pin image_id by_name init_declined one_off);
    let outer = changed!(old, new, ServiceSpec:
        labels registry_auth schedule networks endpoint_mode ports routes drain_timeout named_ports prefer_near rules restart
        placement reservations rollback update max_errors_ppm force_update;
        name container mode unused_log host_lines rivals deployed);
    let image = (&old.container.image, &old.container.image_pin)
        != (&new.container.image, &new.container.image_pin);
    let others = [image.then_some("image"), (old.mode != new.mode).then_some("replicas")];
    Vec::from_iter(others.into_iter().flatten().chain(inner).chain(outer)).join(", ")
}

impl State {
    /// Describes a command that is about to be applied to this state.
    pub fn deed(&self, command: &Command) -> Option<Deed> {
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
            Command::RemoveService { id } => service("service rm", *id)?,
            Command::RunJob { id, .. } => service("service run", *id)?,
            Command::Rebalance { id, .. } => service("service rebalance", *id)?,
            Command::CreateSecret { spec, .. } => secret("create", spec),
            Command::UpdateSecret { id, .. } => secret("update", &self.secret(*id)?.spec),
            Command::RemoveSecret { id } => secret("rm", &self.secret(*id)?.spec),
            Command::CreateNetwork { spec, .. } | Command::CreatePluginNetwork { spec, .. } => {
                owned("network create", &spec.name, &spec.labels)
            }
            Command::RemoveNetwork { id } => {
                self.network(*id).map(|it| owned("network rm", &it.spec.name, &it.spec.labels))?
            }
            Command::UpdateNode { id, .. } | Command::RotateKey { id, .. } => {
                node("node update", *id)
            }
            Command::RemoveNode { id, .. } | Command::NodeCleared { id } => node("node rm", *id),
            Command::CreatePolicy { policy, .. } => plain("policy create", &policy.name),
            Command::RemovePolicy { name } => plain("policy rm", name),
            Command::BindVolume { name, .. } => plain("volume bind", name),
            Command::UnbindVolume { name, .. } => plain("volume forget", name),
            Command::StartMove { spec, .. } => node("volume move", spec.target),
            Command::FailMove { id, .. } => plain("volume move --cancel", &id.short()),
            Command::AddDevice { external, .. } => plain("device add", &external.name),
            Command::MoveDevice { id, .. } => plain("device update", &self.external(*id)?.name),
            Command::RemoveDevice { id } => plain("device rm", &self.external(*id)?.name),
            Command::NoteOrder { host, .. } => plain("route retry", host),
            Command::NoteClient { certificate } => plain("cluster client-cert", &certificate.name),
            Command::RevokeClient { serials } => {
                plain("cluster client-cert --revoke", &self.client(serials.first()?)?.name)
            }
            Command::RotateToken { .. }
            | Command::MintToken { .. }
            | Command::RevokeToken { .. } => plain("cluster join-token", ""),
            Command::RotateRoot { .. } => plain("cluster ca --rotate", ""),
            Command::PutUser { user } => plain(
                if self.user(&user.name).is_ok() { "user update" } else { "user add" },
                &user.name,
            ),
            Command::RemoveUser { name } => plain("user rm", name),
            Command::AddAlert { receiver } => plain("alert add", &receiver.name),
            Command::RemoveAlert { name } => plain("alert rm", name),
            _ => plain("cluster update", ""),
        })
    }
}
