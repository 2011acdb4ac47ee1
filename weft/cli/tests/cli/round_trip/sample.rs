//! A container and a service with every field set: as specs, as flags and as a stack file.
//!
//! The first of each kind has all fields that fit together, and the others those that exclude
//! one of them.

use std::{collections::BTreeMap, time::Duration};

use weft_docker_types::protobuf::duration;
use weft_model::{
    SecretId,
    secret::{SecretKind, SecretUse, SecretVersion},
    spec::*,
};
use weft_proto::{
    convert::container,
    v1::{self, service_mode},
};

pub const IMAGE: &str = "app:1";
pub const COMMAND: &str = "serve";

/// Flags that `weft run` and `weft service create` have in common.
pub const COMMON_FLAGS: &str = "
    --name=web --entrypoint=/start --env=A=1 --hostname=box --workdir=/srv --user=www --tty --init
    --read-only --stop-signal=QUIT --oom-score-adj=-7 --ulimit=nofile=64:128
    --dns=192.0.2.53 --dns-search=example.org --dns-option=ndots:2
    --cap-add=NET_ADMIN --cap-drop=MKNOD --sysctl=net.core.somaxconn=9
    --log-driver=local --log-opt=tag=web
    --health-cmd=true --health-interval=1s --health-timeout=2s --health-start-period=3s
    --health-start-interval=4s --health-retries=5
    --secret=src=key,dst=k,uid=1,gid=2,mode=440 --config=src=page,dst=/p,uid=3,gid=4,mode=400
    --mount=src=data,dst=/data,volume-nocopy,volume-subpath=part,volume-opt=o=1,volume-label=l=2,volume-driver=acme,scope=node";

pub const RUN_FLAGS: [&str; 2] = [
    "--label=role=web --interactive --group-add=audio --stop-timeout=30 --shm-size=2m
    --add-host=mail:192.0.2.25 --add-host=node:host-gateway
    --memory=64m --cpus=0.5 --pids-limit=20
    --cpu-shares=512 --cpuset-cpus=0-1 --memory-swap=192m --memory-reservation=32m
    --privileged --pid=host --ipc=none --device=/dev/fuse --gpus=all
    --security-opt=no-new-privileges --security-opt=systempaths=unconfined
    --security-opt=apparmor=unconfined --security-opt=seccomp=tests/cli/round_trip/seccomp.json
    --volume=/srv:/srv:ro,rslave --tmpfs=/run:size=1m,mode=700,exec --volumes-from=db:ro
    --network=back --network-alias=www --ip=10.0.0.5 --mac-address=02:42:0a:00:00:05 --link=db:sql
    --publish=127.0.0.1:8000-8010:53/udp --publish-all --expose=90 --restart=on-failure:3",
    "--network=host --rm --cpu-quota=5000 --cpu-period=9000 --security-opt=seccomp=unconfined
    --volume=cache:/cache:nocopy --tmpfs=/tmp:ro",
];

pub const SERVICE_FLAGS: [&str; 3] = [
    "--container-label=role=web --group=audio --stop-grace-period=30s
    --host=mail:192.0.2.25 --host=node:host-gateway
    --limit-memory=64m --limit-cpu=0.5 --limit-pids=20 --memory-swap=128m
    --mount=type=bind,src=/srv,dst=/srv,ro,bind-propagation=rslave
    --mount=type=tmpfs,dst=/run,tmpfs-size=1m,tmpfs-mode=700
    --label=tier=front --replicas=3 --network=back,alias=www --endpoint-mode=dnsrr
    --publish=published=8080,target=80,host_ip=127.0.0.1,mode=host,local=true,affinity=client,name=http
    --publish=published=8081,target=81,proxy-protocol=v2 --drain-timeout=7s
    --named-port=peer=53/udp,all --prefer-near=node.labels.zone --max-error-ratio=0.25
    --accept=other:80 --egress=0.0.0.0/0,::/0 --audit=true --readiness=true --member-of=db
    --restart-condition=on-failure --restart-delay=1s --restart-max-attempts=3 --restart-window=2m
    --constraint=node.role==worker --placement-pref=spread=node.labels.zone
    --replicas-max-per-node=2 --reserve-memory=16m --reserve-cpu=0.25
    --update-parallelism=2 --update-delay=3s --update-monitor=4s --update-max-failure-ratio=0.25
    --update-order=start-first --update-failure-action=continue
    --rollback-parallelism=5 --rollback-delay=6s --rollback-monitor=7s
    --rollback-max-failure-ratio=0.5 --rollback-order=start-first --rollback-failure-action=continue",
    "--name=job --mode=replicated-job --replicas=5 --max-concurrent=2 --job-timeout=90s
    --schedule=@daily --time-zone=Europe/Berlin
    --mount=src=cache,dst=/cache,volume-nocopy --mount=type=tmpfs,dst=/tmp,ro", "--name=db --network=back,alias=writer --primary-cmd=leads --primary-alias=writer",
];

pub const STACK_FILE: &str = "
services:
  web:
    image: app:1
    entrypoint: /start
    command: serve
    environment: [A=1]
    hostname: box
    labels: [role=web]
    working_dir: /srv
    user: www
    group_add: [audio]
    tty: true
    stdin_open: true
    init: true
    read_only: true
    stop_signal: QUIT
    stop_grace_period: 30s
    oom_score_adj: -7
    ulimits: {nofile: {soft: 64, hard: 128}}
    shm_size: 2m
    extra_hosts: [mail=192.0.2.25, node=host-gateway]
    dns: 192.0.2.53
    dns_search: example.org
    dns_opt: ['ndots:2']
    cpu_shares: 512
    cpuset: 0-1
    memswap_limit: 192m
    mem_reservation: 32m
    cap_add: [NET_ADMIN]
    cap_drop: [MKNOD]
    sysctls: [net.core.somaxconn=9]
    privileged: true
    pid: host
    ipc: none
    devices: [/dev/fuse]
    gpus: all
    security_opt: [no-new-privileges, systempaths=unconfined, apparmor=unconfined,
      seccomp=tests/cli/round_trip/seccomp.json]
    logging: {driver: local, options: {tag: web}}
    healthcheck:
      {test: 'true', interval: 1s, timeout: 2s, start_period: 3s, start_interval: 4s, retries: 5}
    secrets: [{source: key, target: k, uid: 1, gid: 2, mode: 0440}]
    configs: [{source: page, target: /p, uid: 3, gid: 4, mode: 0400}]
    volumes:
      - {type: bind, source: /srv, target: /srv, read_only: true,
         bind: {propagation: rslave, create_host_path: true}}
      - {type: volume, source: data, target: /data, volume: {nocopy: true, subpath: part}}
    tmpfs: ['/run:size=1m,mode=700,exec']
    networks: {back: {aliases: [www]}}
    ports:
      - {published: 8080, target: 80, host_ip: 127.0.0.1, mode: host, name: http,
         x-weft-local: true, x-weft-affinity: client}
      - {published: 8081, target: 81, x-weft-proxy-protocol: v2}
    x-weft-drain-timeout: 7s
    x-weft-named-ports: {peer: '53/udp,all'}
    x-weft-prefer-near: node.labels.zone
    x-weft-max-error-ratio: 0.25
    x-weft-accept: [/other:80]
    x-weft-egress: [0.0.0.0/0, '::/0']
    x-weft-audit: true
    x-weft-readiness: true
    x-weft-member-of: db
    x-weft-routes:
      - {name: a.example.com/api, port: 80, certificate: key, allow: 192.0.2.0/24, basic-auth: key, timeout: 45s}
      - {name: b.example.com, port: 81, tls: false, redirect: a.example.com}
    deploy:
      labels: [tier=front]
      replicas: 3
      endpoint_mode: dnsrr
      resources: {limits: {memory: 64m, cpus: 0.5, pids: 20}, reservations: {memory: 16m, cpus: 0.25}}
      restart_policy: {condition: on-failure, delay: 1s, max_attempts: 3, window: 2m}
      placement: {constraints: [node.role==worker], preferences: [{spread: node.labels.zone}],
        max_replicas_per_node: 2}
      update_config: {parallelism: 2, delay: 3s, monitor: 4s, max_failure_ratio: 0.25,
        order: start-first, failure_action: continue}
      rollback_config: {parallelism: 5, delay: 6s, monitor: 7s, max_failure_ratio: 0.5,
        order: start-first, failure_action: continue}
  job:
    image: app:1
    command: serve
    cpu_quota: 5000
    cpu_period: 9000
    security_opt: [seccomp=unconfined]
    volumes: ['cache:/cache:nocopy']
    tmpfs: ['/tmp:ro']
    x-weft-max-concurrent: 2
    x-weft-job-timeout: 90s
    deploy: {mode: replicated-job, replicas: 5}
    x-weft-time-zone: Europe/Berlin
    x-weft-schedule: '@daily'
  db:
    image: app:1
    command: serve
    networks: {back: {aliases: [writer]}}
    x-weft-primary-alias: writer
    x-weft-primary-cmd: leads
networks: {back: {external: true}}
volumes:
  data: {driver: acme, driver_opts: {o: 1}, labels: {l: 2}, x-weft-scope: node}
  cache: {external: true}
secrets: {key: {external: true}}
configs: {page: {external: true}}
";

/// No `..` in the first one, so that a new field of the model does not compile until it is set.
pub fn containers() -> [ContainerSpec; 2] {
    let digest = format!("sha256:{}", "a".repeat(64));
    let platforms = pair("linux/amd64", &digest);
    let first = ContainerSpec {
        image: IMAGE.into(),
        image_id: digest.clone(),
        image_pin: Some(ImagePin { digest, platforms }),
        by_name: true,
        entrypoint: list("/start"),
        args: list(COMMAND),
        env: list("A=1"),
        hostname: "box".into(),
        labels: pair("role", "web"),
        workdir: "/srv".into(),
        user: "www".into(),
        groups: list("audio"),
        tty: true,
        open_stdin: true,
        init: true,
        read_only: true,
        stop_signal: Some(3),
        stop_grace: Duration::from_secs(30),
        oom_score_adj: -7,
        ulimits: vec![Ulimit { name: "nofile".into(), soft: 64, hard: 128 }],
        shm_size: 2 << 20,
        hosts: vec![("mail".into(), [192, 0, 2, 25].into())],
        host_gateway: list("node"),
        dns: vec![[192, 0, 2, 53].into()],
        dns_search: list("example.org"),
        dns_options: list("ndots:2"),
        limits: Limits { memory: 64 << 20, nano_cpus: 500_000_000, pids: 20 },
        cgroup: CgroupOptions {
            cpu_shares: 512,
            cpuset_cpus: "0-1".into(),
            memory_swap: 192 << 20,
            memory_reservation: 32 << 20,
            cpu_quota: 0,
            cpu_period: 0,
        },
        cap_add: list("NET_ADMIN"),
        cap_drop: list("MKNOD"),
        sysctls: pair("net.core.somaxconn", "9"),
        privileged: true,
        pid: Namespace::Host,
        ipc: Namespace::None,
        devices: list("/dev/fuse:/dev/fuse:rwm"),
        gpus: list("all"),
        no_new_privileges: true,
        system_paths_unconfined: true,
        apparmor_profile: "unconfined".into(),
        seccomp_profile: include_str!("seccomp.json").trim().into(),
        log: LogConfig { driver: Some(LogDriver::Local), options: pair("tag", "web") },
        health: Some(health()),
        secrets: vec![
            file(SecretKind::Secret, "key", "k", [1, 2, 0o440]),
            file(SecretKind::Config, "page", "/p", [3, 4, 0o400]),
        ],
        mounts: mounts(),
        // The second one has these.
        init_declined: false,
        seccomp_unconfined: false,
        // The API has these as values of `hostname` and `networks`.
        hostname_template: String::new(),
        host_network: false,
        // These exclude the replicas and networks of the sample.
        addresses: Vec::new(),
        network_of: String::new(),
        one_off: None,
        detached: None,
    };
    let second = ContainerSpec {
        init_declined: true,
        seccomp_unconfined: true,
        cgroup: CgroupOptions { cpu_quota: 5000, cpu_period: 9000, ..Default::default() },
        mounts: other_mounts(),
        ..ContainerSpec::new(IMAGE, &[COMMAND])
    };
    [first, second]
}

fn health() -> Health {
    let [interval, timeout, start_period, start_interval] = [1, 2, 3, 4].map(Duration::from_secs);
    let test = HealthTest::Shell("true".into());
    Health { test, interval, timeout, start_period, start_interval, retries: 5 }
}

fn file(kind: SecretKind, source: &str, target: &str, [uid, gid, mode]: [u32; 3]) -> SecretUse {
    let version = Some(SecretVersion { id: SecretId::from_bytes([1; 32]), number: 2 });
    SecretUse {
        kind,
        source: source.into(),
        version,
        target: target.into(),
        uid,
        gid,
        mode,
        archive: false,
    }
}

fn mounts() -> Vec<Mount> {
    let (size, mode) = (Some(1 << 20), Some(0o700));
    vec![
        Mount::Bind {
            source: "/srv".into(),
            target: "/srv".into(),
            access: Access::ReadOnly,
            missing: Missing::Make,
            propagation: Propagation::Slave,
            sharing: Default::default(),
        },
        Mount::Volume {
            name: "data".into(),
            target: "/data".into(),
            access: Access::ReadWrite,
            nocopy: true,
            subpath: "part".into(),
            options: pair("o", "1"),
            labels: pair("l", "2"),
            driver: "acme".into(),
            scope: VolumeScope::Node,
        },
        Mount::Tmpfs { target: "/run".into(), size, mode, options: list("exec") },
    ]
}

/// Returns mounts with the options that the short syntaxes have another place for.
fn other_mounts() -> Vec<Mount> {
    let (options, labels, driver, scope) = Default::default();
    let (name, target, access) = ("cache".into(), "/cache".into(), Access::ReadWrite);
    vec![
        Mount::Volume {
            name,
            target,
            access,
            nocopy: true,
            subpath: String::new(),
            options,
            labels,
            driver,
            scope,
        },
        Mount::Tmpfs { target: "/tmp".into(), size: None, mode: None, options: list("ro") },
    ]
}

pub fn runs() -> [v1::RunSpec; 2] {
    let [first, second] = containers().map(|spec| Some(container::spec(&spec)));
    let first = v1::RunSpec {
        name: "web".into(),
        container: first,
        networks: vec![v1::EndpointSpec {
            network: "back".into(),
            aliases: list("www"),
            addresses: list("10.0.0.5"),
            mac_address: "02:42:0a:00:00:05".into(),
            links: list("db:sql"),
        }],
        publish: vec![v1::PortSpec {
            host_ip: "127.0.0.1".into(),
            host_port: 8000,
            host_port_end: 8010,
            container_port: 53,
            container_port_end: 53,
            protocol: "udp".into(),
        }],
        publish_all: true,
        expose: list("90/tcp"),
        restart: "on-failure:3".into(),
        volumes_from: list("db:ro"),
        long_mounts: list("/data"),
        ..Default::default()
    };
    let (container, network_mode) = (second, "host".into());
    [first, v1::RunSpec { container, network_mode, auto_remove: true, ..Default::default() }]
}

pub fn services() -> [v1::ServiceSpec; 3] {
    let [first, second] = containers().map(|spec| Some(container::spec(&spec)));
    let mode = |mode| Some(v1::ServiceMode { mode: Some(mode) });
    let [username, password, identity_token, registry_token] = ["a", "b", "c", "d"].map(Into::into);
    let credentials =
        v1::RegistryCredentials { username, password, identity_token, registry_token };
    let first = v1::ServiceSpec {
        name: "web".into(),
        labels: pair("tier", "front"),
        container: first,
        registry_credentials: Some(credentials),
        mode: mode(service_mode::Mode::Replicated(service_mode::Replicated { replicas: 3 })),
        networks: vec![v1::NetworkAttachmentSpec { network: "back".into(), aliases: list("www") }],
        schedule: None,
        unsent: Vec::new(),
        endpoint_mode: v1::EndpointMode::Dnsrr.into(),
        ports: ports(),
        drain_timeout: seconds(7),
        routes: vec![
            v1::RouteSpec {
                name: "a.example.com/api".into(),
                port: 80,
                certificate: "key".into(),
                no_tls: false,
                redirect: String::new(),
                allow: list("192.0.2.0/24"),
                basic_auth: "key".into(),
                timeout: Some(std::time::Duration::from_secs(45).try_into().unwrap()),
            },
            v1::RouteSpec {
                name: "b.example.com".into(),
                port: 81,
                certificate: String::new(),
                no_tls: true,
                redirect: "a.example.com".into(),
                allow: Vec::new(),
                basic_auth: String::new(),
                timeout: None,
            },
        ],
        named_ports: vec![v1::NamedPort {
            name: "peer".into(),
            port: 53,
            protocol: "udp".into(),
            all_tasks: true,
        }],
        prefer_near: "node.labels.zone".into(),
        max_error_ratio: Some(0.25),
        job_timeout: None,
        readiness: Some(true),
        member_of: "db".into(),
        primary_check: Vec::new(),
        primary_alias: String::new(),
        in_project: false,
        rules: Some(v1::NetworkRules {
            accept: Some(v1::RuleList { rules: vec!["other:80".into()] }),
            egress: Some(v1::RuleList { rules: vec!["0.0.0.0/0".into(), "::/0".into()] }),
            audit: true,
        }),
        restart: Some(v1::RestartPolicy {
            condition: v1::RestartCondition::OnFailure.into(),
            delay: seconds(1),
            max_attempts: 3,
            window: seconds(120),
        }),
        placement: Some(v1::Placement {
            constraints: list("node.role==worker"),
            preferences: list("spread=node.labels.zone"),
            max_replicas_per_node: 2,
            platforms: list("linux/amd64"),
        }),
        host_lines: vec!["host-gateway node".into(), "192.0.2.25 mail".into()],
        reservations: Some(v1::Reservations { memory_bytes: 16 << 20, nano_cpus: 250_000_000 }),
        update: Some(rollout([2, 3, 4], 0.25)),
        rollback: Some(rollout([5, 6, 7], 0.5)),
    };
    let job = service_mode::ReplicatedJob { total_completions: 5, max_concurrent: 2 };
    let mode = mode(service_mode::Mode::ReplicatedJob(job));
    let schedule = Some(v1::Schedule { cron: "@daily".into(), time_zone: "Europe/Berlin".into() });
    [
        first,
        v1::ServiceSpec {
            name: "job".into(),
            container: second,
            job_timeout: Some(std::time::Duration::from_secs(90).try_into().unwrap()),
            mode,
            schedule,
            ..Default::default()
        },
        v1::ServiceSpec {
            name: "db".into(),
            container: Some(v1::ContainerSpec {
                image: IMAGE.into(),
                args: list(COMMAND),
                ..Default::default()
            }),
            networks: vec![v1::NetworkAttachmentSpec {
                network: "back".into(),
                aliases: list("writer"),
            }],
            primary_check: vec!["CMD-SHELL".into(), "leads".into()],
            primary_alias: "writer".into(),
            ..Default::default()
        },
    ]
}

fn ports() -> Vec<v1::ServicePort> {
    let port = |target_port, published_port| v1::ServicePort {
        target_port,
        published_port,
        ..Default::default()
    };
    let first = v1::ServicePort {
        protocol: "tcp".into(),
        mode: v1::PublishMode::Host.into(),
        host_ip: "127.0.0.1".into(),
        local: true,
        affinity: true,
        name: "http".into(),
        ..port(80, 8080)
    };
    vec![first, v1::ServicePort { proxy_protocol: true, ..port(81, 8081) }]
}

fn rollout([parallelism, delay, monitor]: [u32; 3], max_failure_ratio: f64) -> v1::UpdateConfig {
    v1::UpdateConfig {
        parallelism: Some(parallelism),
        delay: seconds(delay),
        monitor: seconds(monitor),
        max_failure_ratio,
        order: v1::UpdateOrder::StartFirst.into(),
        failure_action: v1::FailureAction::Continue.into(),
    }
}

fn seconds(count: u32) -> Option<weft_proto::well_known::Duration> {
    Some(duration(Duration::from_secs(count.into())))
}

fn list(item: &str) -> Vec<String> {
    vec![item.to_owned()]
}

fn pair(key: &str, value: &str) -> BTreeMap<String, String> {
    [(key.to_owned(), value.to_owned())].into()
}
