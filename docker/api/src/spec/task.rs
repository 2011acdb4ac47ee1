//! The `ContainerSpec` of a service.

use weft_docker_types::values;
use weft_proto::v1;

use super::parts;
use crate::fields::Fields;

/// Replaces all settings that Docker's spec has.
pub fn container(fields: &mut Fields<'_>, spec: &mut v1::ContainerSpec) {
    fields.only("Isolation", "default");
    let init = fields.optional("Init");
    // A change between false and null alone must not replace the tasks of an existing service.
    if spec.image.is_empty() || spec.init || init == Some(true) {
        (spec.init, spec.init_declined) = (init == Some(true), init == Some(false));
    }
    spec.image = fields.text("Image");
    spec.entrypoint = fields.words("Command");
    spec.args = fields.words("Args");
    spec.env = fields.words("Env");
    spec.labels = fields.get("Labels");
    spec.hostname = fields.text("Hostname");
    spec.workdir = fields.text("Dir");
    spec.user = fields.text("User");
    spec.groups = fields.words("Groups");
    spec.tty = fields.get("TTY");
    spec.open_stdin = fields.get("OpenStdin");
    spec.read_only = fields.get("ReadOnly");
    spec.stop_signal = fields.parsed("StopSignal", values::signal).unwrap_or(0);
    spec.stop_grace_period = fields.duration("StopGracePeriod");
    spec.health = parts::health(fields);
    spec.mounts = fields.list("Mounts", parts::mount);
    spec.hosts = fields.each("Hosts", hosts).concat();
    spec.sysctls = fields.get("Sysctls");
    spec.cap_add = fields.words("CapabilityAdd");
    spec.cap_drop = fields.words("CapabilityDrop");
    spec.ulimits = fields.list("Ulimits", parts::ulimit);
    spec.oom_score_adj = fields.get("OomScoreAdj");
    spec.secrets = fields.list("Secrets", |file| reference(file, "Secret", &spec.secrets));
    spec.configs = fields.list("Configs", |file| reference(file, "Config", &spec.configs));
    fields.within("DNSConfig", |dns| {
        spec.dns = dns.words("Nameservers");
        spec.dns_search = dns.words("Search");
        spec.dns_options = dns.words("Options");
    });
    fields.within("Privileges", |fields| privileges(fields, spec));
}

/// Clients before version 1.44 do not know these settings, so missing ones keep their values.
fn privileges(fields: &mut Fields<'_>, spec: &mut v1::ContainerSpec) {
    fields.object("AppArmor", |apparmor| {
        let is_disabled = apparmor.choice("Mode", &[("default", 0), ("disabled", 1)]) == 1;
        spec.apparmor_profile = if is_disabled { "unconfined" } else { "" }.to_owned();
    });
    // Containers have no SELinux label.
    fields.within("SELinuxContext", |context| context.only("Disable", true));
    spec.no_new_privileges = fields.optional("NoNewPrivileges").unwrap_or(spec.no_new_privileges);
    fields.object("Seccomp", |seccomp| {
        spec.seccomp_unconfined = seccomp.choice("Mode", &[("default", 0), ("unconfined", 1)]) == 1;
    });
}

/// Converts a line of hosts(5) to `NAME:ADDRESS` for each name.
fn hosts(line: &str) -> Result<Vec<String>, String> {
    match line.split_whitespace().collect::<Vec<_>>().split_first() {
        Some((address, names @ [_, ..])) => {
            Ok(names.iter().map(|name| format!("{name}:{address}")).collect())
        }
        _ => Err("expected an address and names".into()),
    }
}

fn reference(
    fields: &mut Fields<'_>,
    kind: &str,
    before: &[v1::SecretReference],
) -> v1::SecretReference {
    let (id, name) = (fields.text(&format!("{kind}ID")), fields.text(&format!("{kind}Name")));
    // A service that was rolled back stays with the older content.
    let content_version =
        before.iter().find(|old| old.id == id).map_or(0, |old| old.content_version);
    let number = |text: &str| text.parse().map_err(|_| "expected a number".to_owned());
    fields.within("File", |file| v1::SecretReference {
        source: if id.is_empty() { name } else { id },
        target: file.text("Name"),
        uid: file.parsed("UID", number).unwrap_or(0),
        gid: file.parsed("GID", number).unwrap_or(0),
        mode: file.optional("Mode"),
        content_version,
        ..Default::default()
    })
}
