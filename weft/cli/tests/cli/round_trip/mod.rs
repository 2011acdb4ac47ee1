//! Sends specs with every field set through each syntax, so that no syntax drops an option unnoticed.

mod compare;
mod sample;

use clap::{Args, FromArgMatches};
use serde_json::{Value, json};
use weft_cli::{
    args::{
        run::SpecArgs,
        service::{ServiceChanges, ServiceCreateArgs},
    },
    commands::{run_spec, service_spec},
    stack_file::{Converter, Deployment, Purpose},
};
use weft_docker_types::{
    json::{
        container::{create::Create, show},
        meta::View,
        service_spec::ServiceSpec,
    },
    read,
};
use weft_proto::v1;

use self::{
    compare::{Spec, Syntax, TESTS, fields},
    sample::{COMMAND, COMMON_FLAGS, IMAGE, RUN_FLAGS, SERVICE_FLAGS, STACK_FILE},
};

const CHOSEN: (&str, &str) = (
    "container.image_id container.secrets.id container.secrets.content_version \
     container.configs.id container.configs.content_version",
    "a daemon looks them up",
);
const PIN: (&str, &str) = ("container.image_pin", "it is looked up for the image of a service");
const DECLINED: (&str, &str) = ("container.init_declined", "only Docker's API tells it from none");
const OF_DOCKER: (&str, &str) = ("placement.platforms host_lines", "only Docker's API has them");

#[test]
fn the_sample_sets_every_field() {
    let all = fields(&sample::runs()).into_iter().chain(fields(&sample::services()));
    // `links` is short for `networks.links`; the flags of `weft run` use it.
    // The others exclude the rest of the sample; the scenarios of `compose` set them.
    // `unsent` is no setting; Docker's API derives it from each request.
    let others = [
        "links",
        "container.addresses",
        "container.network_of",
        "container.one_off",
        "in_project",
        "unsent",
    ];
    let unset = all.filter(|(path, values)| values.is_empty() && !others.contains(&&**path));
    let unset = Vec::from_iter(unset.map(|(path, _)| path));
    assert!(
        unset.is_empty(),
        "set {unset:?} to other values than the default in {TESTS}/sample.rs"
    );
}

#[test]
fn grpc_keeps_every_field() {
    let (name, files) = ("the gRPC API", "proto/src/convert/container.rs, run.rs or service.rs");
    Syntax { name, files, lacks: &[CHOSEN, PIN] }.check(&sample::runs(), &sample::runs());
    let lacks = &[CHOSEN, ("registry_credentials", "they are never returned")];
    Syntax { name, files, lacks }.check(&sample::services(), &sample::services());
}

#[test]
fn flags_of_run_set_every_field() {
    let arrived = flags(RUN_FLAGS).map(|flags| {
        run_spec::spec(&parse::<SpecArgs>(&[&["run"], &flags[..], &[IMAGE, COMMAND]])).unwrap()
    });
    let files = "weft/cli/src/commands/run_spec.rs, with its flag in RUN_FLAGS of the sample";
    Syntax { name: "weft run", files, lacks: &[DECLINED] }.check(&runs(), &arrived);
}

const SERVICE_FLAGS_LACK: &[(&str, &str)] = &[
    ("routes", "weft route changes them"),
    PIN,
    DECLINED,
    OF_DOCKER,
    (
        "container.open_stdin container.privileged container.shm_size container.devices \
         container.gpus container.pid_mode container.ipc_mode container.no_new_privileges \
         container.seccomp_unconfined container.seccomp_profile container.apparmor_profile \
         container.system_paths_unconfined container.mounts.make_source \
         container.mounts.tmpfs_options container.cgroup.cpu_shares container.cgroup.cpu_quota \
         container.cgroup.cpu_period container.cgroup.cpuset_cpus \
         container.cgroup.memory_reservation",
        "`docker service` has no flags for them; a stack file sets them",
    ),
];

#[test]
fn flags_of_service_create_set_every_field() {
    let arrived = flags(SERVICE_FLAGS).map(|flags| created(&flags, &[IMAGE, COMMAND]));
    let files =
        "weft/cli/src/commands/service_spec.rs, with its flag in SERVICE_FLAGS of the sample";
    Syntax { name: "weft service create", files, lacks: SERVICE_FLAGS_LACK }
        .check(&services(), &arrived);
}

#[test]
fn flags_of_service_update_set_every_field() {
    let known = ServiceChanges::augment_args(clap::Command::new("update"));
    let for_update = |flag: &str| {
        let (name, value) = flag.split_once('=').unwrap_or((flag, "true"));
        let adds =
            known.get_arguments().any(|it| it.get_long() == Some(&format!("{}-add", &name[2..])));
        format!(
            "{name}{}={value}",
            if adds && !["--accept", "--egress"].contains(&name) { "-add" } else { "" }
        )
    };
    let arrived = flags(SERVICE_FLAGS).map(|flags| {
        let is_fixed = |flag: &&str| flag.starts_with("--name=") || flag.starts_with("--mode=");
        let (fixed, changed): (Vec<_>, Vec<_>) = flags.into_iter().partition(is_fixed);
        let changed = Vec::from_iter(changed.into_iter().map(for_update));
        let changed = Vec::from_iter(changed.iter().map(String::as_str));
        let rest = ["--image", IMAGE, "--args", COMMAND, "web"];
        let mut spec = created(&fixed, &["old"]);
        let changes = parse(&[&["service", "update"], &changed, &rest]);
        service_spec::update(&mut spec, &changes, |_| None).unwrap();
        spec
    });
    let files =
        "weft/cli/src/commands/service_spec.rs, with its flag in SERVICE_FLAGS of the sample";
    Syntax { name: "weft service update", files, lacks: SERVICE_FLAGS_LACK }
        .check(&services(), &arrived);
}

#[test]
fn stack_file_sets_every_field() {
    let (mut all, mut warnings) = (Deployment::default(), Vec::new());
    let project = &weft_compose::Project::from_text("app.yml", STACK_FILE, &mut warnings).unwrap();
    let (stack, purpose) = (None, Purpose::Deploy);
    Converter { project, stack, purpose, deployment: &mut all, warnings: &mut warnings }
        .convert()
        .unwrap();
    assert_eq!(warnings, [], "a new key needs its entry in clients/compose/src/keys.rs");
    let files = "clients/stackfile/src/container.rs, with its key in clients/compose/src/keys.rs and in \
                 STACK_FILE of the sample";
    Syntax { name: "a stack file", files, lacks: &[PIN, DECLINED, OF_DOCKER] }
        .check(&services(), &all.request.services);
}

#[test]
fn dockers_container_keeps_every_field() {
    let arrived = runs().map(|run| {
        let (config, host_config) = show::settings(run.container.clone().unwrap(), Some(&run));
        let mut body: Value = Create { config, host_config, ..Default::default() }.into();
        // `inspect` takes the networks from the state of the container, not from its spec.
        for it in &run.networks {
            body["NetworkingConfig"]["EndpointsConfig"][&it.network] = json!({
                "Aliases": it.aliases, "Links": it.links, "MacAddress": it.mac_address,
                "IPAMConfig": {"IPv4Address": it.addresses[0]},
            });
        }
        read::request(body, Create::into_proto).unwrap().0
    });
    let files = "base/docker-types/src/json/container/settings.rs, show.rs and create.rs";
    let lacks = &[
        ("name", "it is in the URL"),
        ("container.secrets container.configs", "Docker has them for services only"),
    ];
    Syntax { name: "Docker's API for containers", files, lacks }.check(&runs(), &arrived);
}

#[test]
fn dockers_service_keeps_every_field() {
    let arrived = services().map(|sent| {
        let (body, mut spec) = (ServiceSpec::new(&sent, View::Api(&[])).into(), Default::default());
        read::request(body, |body: ServiceSpec, report| body.apply(&mut spec, report)).unwrap();
        spec
    });
    let files = "base/docker-types/src/json/container_spec.rs or service_spec.rs";
    let lacks = &[
        PIN,
        (
            "container.privileged container.shm_size container.devices container.gpus \
             container.pid_mode container.ipc_mode container.seccomp_profile \
             container.system_paths_unconfined container.cgroup schedule drain_timeout ports.host_ip \
             ports.local ports.affinity ports.proxy_protocol named_ports prefer_near routes \
             max_error_ratio job_timeout rules readiness member_of primary_check primary_alias",
            "Docker's services have no keys for them; an update keeps their values",
        ),
    ];
    Syntax { name: "Docker's API for services", files, lacks }.check(&services(), &arrived);
}

fn runs() -> [v1::RunSpec; 2] {
    sample::runs().map(|spec| spec.stored())
}

fn services() -> [v1::ServiceSpec; 3] {
    sample::services().map(|spec| spec.stored())
}

fn flags<const N: usize>(lines: [&'static str; N]) -> [Vec<&'static str>; N] {
    let mut all = lines.map(|line| Vec::from_iter(line.split_whitespace()));
    all[0].splice(0..0, COMMON_FLAGS.split_whitespace());
    all
}

fn created(flags: &[&str], command: &[&str]) -> v1::ServiceSpec {
    let args: ServiceCreateArgs = parse(&[&["service", "create"], flags, command]);
    service_spec::create(&args, "unnamed").unwrap()
}

/// Parses a command line, and returns the arguments of its innermost command.
fn parse<T: FromArgMatches>(parts: &[&[&str]]) -> T {
    let words = ["weft"].into_iter().chain(parts.concat()).map(Into::into);
    let cli = weft_cli::parse::read(&Vec::from_iter(words), |daemon| daemon).unwrap();
    let commands = std::iter::successors(Some(&cli.matches), |it| Some(it.subcommand()?.1));
    T::from_arg_matches(commands.last().unwrap()).unwrap()
}
