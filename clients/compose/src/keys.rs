//! Every key of a stack file, and what happens to it.

use crate::{
    BASE64, CONTENT, STANDALONE,
    schema::Shape::{self, *},
    short::{self, wrap},
};

const TEXTS: Shape = List(&Text);
/// A mapping of texts, or a list of `KEY=VALUE`.
pub const PAIRS: Shape = Short(short::pairs, &Named(&Text));
const WINDOWS: Shape = Ignored("it is for Windows containers");
const ADDRESS: Shape = Ignored("tasks get their addresses automatically; use the service's name");
const LINKS: Shape = Ignored("services on a common network find each other by name");
const UNSUPPORTED: Shape = Ignored("not supported");
const MODELS: Shape = Refused("run it as a service with an `image`");

pub const FILE: Shape = Object(&[
    ("version", Comment),
    ("name", Text),
    (STANDALONE, Boolean),
    ("include", List(&Short(|node, _| wrap(node, &["path"]), &INCLUDE))),
    ("services", Named(&SERVICE)),
    ("networks", Named(&Short(short::external, &NETWORK))),
    ("volumes", Named(&Short(short::external, &VOLUME))),
    ("secrets configs", Named(&Short(short::external, &SECRET))),
    ("models", MODELS),
]);

const INCLUDE: Shape = Object(&[("path env_file", List(&File)), ("project_directory", File)]);

const SERVICE: Shape = Object(&[
    ("image", Short(short::image, &Text)),
    ("hostname user working_dir stop_signal stop_grace_period restart", Text),
    ("network_mode pid ipc shm_size cpus cpuset mem_limit mem_reservation memswap_limit", Text),
    ("scale pids_limit cpu_shares cpu_quota cpu_period oom_score_adj", Integer),
    ("init read_only privileged tty stdin_open", Boolean),
    ("cap_add cap_drop dns dns_search dns_opt group_add security_opt tmpfs profiles", TEXTS),
    ("environment labels sysctls", PAIRS),
    ("command entrypoint", Short(short::command, &TEXTS)),
    ("extra_hosts", Short(short::hosts, &TEXTS)),
    ("devices", List(&Short(short::device, &Text))),
    ("gpus", List(&Short(|node, _| wrap(node, &["count"]), &GPUS))),
    ("env_file", List(&Short(short::env_file, &ENV_FILE))),
    ("extends", Short(|node, _| wrap(node, &["service"]), &EXTENDS)),
    ("depends_on", Short(short::pairs, &Named(&DEPENDENCY))),
    ("deploy", DEPLOY),
    ("x-weft-drain-timeout", Text),
    ("x-weft-max-error-ratio", Text),
    ("x-weft-max-concurrent", Integer),
    ("x-weft-job-timeout", Text),
    ("x-weft-member-of x-weft-primary-alias", Text),
    ("x-weft-primary-cmd", Short(short::health_test, &TEXTS)),
    ("x-weft-schedule", Text),
    ("x-weft-time-zone", Text),
    ("x-weft-named-ports", Short(short::assignments, &TEXTS)),
    ("x-weft-prefer-near", Text),
    ("x-weft-accept x-weft-egress", Explicit(&TEXTS)),
    ("x-weft-audit x-weft-readiness", Boolean),
    ("x-weft-routes", List(&Short(short::route, &ROUTE))),
    ("healthcheck", HEALTHCHECK),
    ("logging", Object(&[("driver", Text), ("options", PAIRS)])),
    ("networks", Short(short::pairs, &Named(&ATTACHMENT))),
    ("ports", List(&Short(short::port, &PORT))),
    ("volumes", List(&Short(short::mount, &MOUNT))),
    ("secrets configs", List(&Short(|node, _| wrap(node, &["source"]), &SECRET_USE))),
    ("ulimits", Named(&Short(|node, _| wrap(node, &["soft", "hard"]), &ULIMIT))),
    ("build", Tolerated(&Short(|node, _| wrap(node, &["context"]), &BUILD))),
    (
        "container_name",
        StackOrCompose(
            &Ignored("containers are named after their tasks; use a network alias"),
            &Text,
        ),
    ),
    (
        "expose",
        StackOrCompose(
            &Ignored("services on a common network reach all of each other's ports"),
            &Comment,
        ),
    ),
    ("links", StackOrCompose(&LINKS, &TEXTS)),
    ("external_links", LINKS),
    ("domainname", Ignored("write the whole name in `hostname`")),
    ("mac_address", ADDRESS),
    ("platform", Ignored("each node uses its own; constrain node.platform.arch")),
    ("pull_policy", StackOrCompose(&Ignored("use --resolve-image"), &Text)),
    ("pull_refresh_after", StackOrCompose(&Ignored("use --resolve-image"), &Ignored("use --pull"))),
    ("annotations label_file", Ignored("use `labels`")),
    ("attach develop", Ignored("it is for `docker compose`")),
    ("credential_spec isolation cpu_count cpu_percent", WINDOWS),
    ("blkio_config cgroup cgroup_parent cgroupns_mode cpu_rt_period cpu_rt_runtime", UNSUPPORTED),
    ("mem_swappiness oom_kill_disable storage_opt userns_mode uts", UNSUPPORTED),
    ("device_cgroup_rules", Refused("list each device in `devices`")),
    ("runtime", Refused("remove it; for GPUs, write `gpus: all`")),
    ("volumes_from", Refused("mount the same named volume in both services")),
    ("volume_driver", Refused("write `driver_opts` in the top-level `volumes`")),
    ("post_start pre_stop", Refused("run the command from the `entrypoint`")),
    ("use_api_socket", Refused("mount the socket in `volumes`")),
    ("models provider", MODELS),
]);

const CONTEXT: Shape = Short(short::build_context, &Text);
const BUILD: Shape = Object(&[
    ("context", CONTEXT),
    ("additional_contexts", Short(short::pairs, &Named(&CONTEXT))),
    ("dockerfile dockerfile_inline target network shm_size", Text),
    ("args labels", PAIRS),
    ("no_cache pull", Boolean),
    ("platforms cache_from cache_to", TEXTS),
    ("ssh", Short(short::assignments, &TEXTS)),
    ("extra_hosts", Short(short::hosts, &TEXTS)),
    ("secrets", List(&Short(|node, _| wrap(node, &["source"]), &SECRET_USE))),
    ("entitlements isolation privileged provenance sbom tags ulimits", UNSUPPORTED),
]);

const EXTENDS: Shape = Object(&[("service", Text), ("file", File)]);
const ENV_FILE: Shape = Object(&[("path", File), ("required", Boolean), ("format", Choice("raw"))]);
const ULIMIT: Shape = Object(&[("soft hard", Integer)]);
const MODE: Shape = Short(short::mode, &Text);
const SECRET_USE: Shape = Object(&[("source target uid gid", Text), ("mode", MODE)]);
const GPUS: Shape = Object(&[
    ("count", Text),
    ("device_ids", TEXTS),
    ("driver capabilities options", Ignored("the node's CDI files describe its GPUs")),
]);

const DEPENDENCY: Shape = Object(&[
    ("condition", Choice("service_started service_healthy service_completed_successfully")),
    ("required", Boolean),
    ("restart", Ignored("a service is only restarted when it changes itself")),
]);

const HEALTHCHECK: Shape = Object(&[
    ("test", Short(short::health_test, &TEXTS)),
    ("interval timeout start_period start_interval", Text),
    ("retries", Integer),
    ("disable", Boolean),
]);

const ATTACHMENT: Shape = Object(&[
    ("aliases", TEXTS),
    ("ipv4_address ipv6_address", StackOrCompose(&ADDRESS, &Text)),
    ("link_local_ips mac_address", ADDRESS),
    ("driver_opts priority gw_priority interface_name", UNSUPPORTED),
]);

const ROUTE: Shape = Object(&[
    ("name certificate redirect timeout", Text),
    ("basic-auth", Explicit(&Text)),
    ("allow", Explicit(&TEXTS)),
    ("port", Integer),
    ("tls", Boolean),
]);

const PORT: Shape = Object(&[
    ("target published", Short(short::port_number, &Text)),
    ("host_ip name", Text),
    ("protocol", Choice("tcp udp")),
    ("mode", Choice("ingress host")),
    ("x-weft-affinity", Choice("client none")),
    ("x-weft-local", Boolean),
    ("x-weft-proxy-protocol", Choice("v2")),
    ("app_protocol", Ignored("ports are forwarded whatever their protocol")),
]);

const MOUNT: Shape = Object(&[
    ("type", Choice("volume bind tmpfs")),
    ("source target", Text),
    ("read_only", Boolean),
    ("bind", BIND),
    ("x-weft-shared", Boolean),
    (CONTENT, StackOrCompose(&Ignored("it is for `weft compose`"), &Choice("auto files data"))),
    ("volume", VOLUME_USE),
    ("tmpfs", Object(&[("size", Text), ("mode", MODE)])),
    ("consistency", Ignored("it is for Docker on macOS")),
    ("image cluster", Refused("use a volume or a bind mount")),
]);
const BIND: Shape = Object(&[
    ("propagation", Text),
    ("create_host_path", Boolean),
    ("x-weft-scope", Choice("cluster node")),
    ("selinux recursive", UNSUPPORTED),
]);
const VOLUME_USE: Shape = Object(&[
    ("nocopy", Boolean),
    ("labels", PAIRS),
    ("x-weft-scope", Choice("cluster node")),
    ("subpath", Text),
]);

const DEPLOY: Shape = Object(&[
    ("mode", Choice("replicated global replicated-job global-job")),
    ("replicas", Integer),
    ("labels", PAIRS),
    ("endpoint_mode", Choice("vip dnsrr")),
    ("placement", PLACEMENT),
    ("resources", Object(&[("limits", LIMITS), ("reservations", RESERVATIONS)])),
    ("restart_policy", RESTART_POLICY),
    ("update_config rollback_config", UPDATE_CONFIG),
]);
const PLACEMENT: Shape = Object(&[
    ("constraints", TEXTS),
    ("preferences", List(&Object(&[("spread", Text)]))),
    ("max_replicas_per_node", Integer),
]);
const LIMITS: Shape = Object(&[("cpus memory", Text), ("pids", Integer)]);
const RESERVATIONS: Shape = Object(&[
    ("cpus memory", Text),
    ("devices", List(&GPUS)),
    ("generic_resources", Refused("label the nodes that have them, and write a constraint")),
]);
const RESTART_POLICY: Shape = Object(&[
    (
        "condition",
        StackOrCompose(
            &Choice("any on-failure none"),
            &Short(short::condition, &Choice("any on-failure none")),
        ),
    ),
    ("delay window", Text),
    ("max_attempts", Integer),
]);
const UPDATE_CONFIG: Shape = Object(&[
    ("parallelism", Integer),
    ("delay monitor max_failure_ratio", Text),
    ("order", Choice("stop-first start-first")),
    ("failure_action", Choice("pause continue rollback")),
]);

const NETWORK: Shape = Object(&[
    ("name driver", Text),
    ("external internal attachable enable_ipv6", Boolean),
    ("driver_opts labels", PAIRS),
    ("ipam", IPAM),
    ("enable_ipv4", Ignored("a network has IPv4 unless all of its subnets are IPv6")),
]);
const IPAM: Shape = Object(&[
    ("driver", Text),
    ("config", List(&Object(&[("subnet ip_range gateway", Text), ("aux_addresses", PAIRS)]))),
    ("options", PAIRS),
]);

const VOLUME: Shape = Object(&[
    ("name driver", Text),
    ("external", Boolean),
    ("driver_opts labels", PAIRS),
    ("x-weft-scope", Choice("cluster node")),
    ("x-weft-shared", Boolean),
    ("x-cluster-spec", Refused("mount shared storage with `driver_opts`, such as type: nfs")),
]);

const SECRET: Shape = Object(&[
    ("name content environment", Text),
    (BASE64, Text),
    ("file", File),
    ("external", Boolean),
    ("labels", PAIRS),
    ("template_driver", Choice("golang")),
    ("driver driver_opts", Refused("give the content with `file` or `environment`")),
]);
