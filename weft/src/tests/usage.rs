//! Command line parsing: accepted and rejected arguments, and exit codes.

use std::ffi::OsString;

use weft_cli::{
    args::{Cli, Command, container::Verb, service::ServiceCommand},
    parse::{ParseError, read, typed, usage_code, usage_message},
};
use weft_daemon::args::{DaemonArgs, add_to};

fn parse(line: &str) -> Result<Cli, ParseError> {
    let words = weft_docker_types::values::words(line).unwrap().0;
    let argv: Vec<OsString> =
        std::iter::once("weft".to_owned()).chain(words).map(OsString::from).collect();
    read(&argv, add_to)
}

fn daemon(line: &str) -> DaemonArgs {
    crate::daemon::args(&parse(line).unwrap()).unwrap()
}

#[test]
fn typed_command_keeps_the_node_option() {
    let typed = |line: &str| typed(&line.split(' ').map(OsString::from).collect::<Vec<_>>());
    assert_eq!(typed("weft -H unix:///x --node n2 ps -a").unwrap(), "weft --node n2 ps -a");
    assert_eq!(typed("weft --node=n2 -Hunix:///x ps").unwrap(), "weft '--node=n2' ps");
}

#[test]
fn bridge_of_the_daemon_has_a_short_flag() {
    for line in ["daemon -b br0", "daemon -b=br0"] {
        assert_eq!(daemon(line).network.bridge.as_deref(), Some("br0"), "{line}");
    }
}

#[test]
fn passwords_are_not_repeated() {
    for flags in [
        "-e KEY=hunter2",
        "-de KEY=hunter2",
        "-eKEY=hunter2",
        "--env=KEY=hunter2",
        "--log-opt splunk-token=hunter2",
        "--mount target=/a,volume-opt=o=password=hunter2",
    ] {
        let line = format!("weft service create {flags} app");
        assert_eq!(typed(&line.split(' ').map(OsString::from).collect::<Vec<_>>()), None, "{line}");
    }
    for (flags, flag) in [
        ("-e =hunter2", "--env"),
        ("--mount source=a/b,target=/a,volume-opt=o=password=hunter2", "--mount"),
    ] {
        let (_, text) = refused(&format!("run {flags} app"));
        assert!(text.contains(flag) && !text.contains("hunter2"), "{text}");
    }
}

#[test]
fn commands_of_one_host_refuse_to_select_another() {
    for command in [
        "system reset --force",
        "cluster leave --force",
        "cluster init",
        "doctor",
        "info",
        "detach vm",
        "attach --tap tap0 --network shop",
        "network plugin cni",
    ] {
        for line in [format!("--node n2 {command}"), format!("{command} --node n2")] {
            let (code, text) = refused(&line);
            assert!(code == 1 && text.contains("hint: run it on node n2"), "{line}: {text}");
        }
        assert!(parse(&format!("--node self {command}")).is_ok(), "{command}");
    }
    assert!(parse("--node n2 attach web").is_ok());
    for line in ["--context prod daemon", "--context prod network plugin cni"] {
        assert!(refused(line).1.contains("--context cannot be used"), "{line}");
    }
}

/// Returns the exit code and message of rejected arguments.
fn refused(line: &str) -> (u8, String) {
    match parse(line) {
        Ok(cli) => panic!("{line}: understood as {cli:?}"),
        Err(ParseError::Unsupported(error)) => {
            let mut text = Vec::new();
            error.report(&mut text);
            (error.exit_code(), String::from_utf8(text).unwrap())
        }
        Err(ParseError::Clap(command, error)) => {
            (usage_code(&command), usage_message(&command, &error))
        }
    }
}

#[test]
fn supported_command_lines() {
    let lines = [
        "daemon --state-dir /s --run-dir /r --node-name n --listen-addr 0.0.0.0:2377 \
         --metrics-addr 127.0.0.1:9323 --log-level debug --log-format json --wireguard userspace \
         --bridge br --bip 10.1.0.1/16 --fixed-cidr 10.1.1.0/24 --mtu 1400 --icc=false --ip 0.0.0.0 \
         --ip-forward=true --nftables=false --fast-path=false --preload-vips --dns 1.1.1.1 --dns-search a --dns-opt ndots:0 \
         --default-address-pool base=10.1.0.0/16,size=24 --publish-respects-host-firewall",
        "cluster init --advertise-addr eth0:2377 --data-path-addr 10.0.0.1 --data-path-port 4790 \
         --default-addr-pool 10.0.0.0/8 --default-addr-pool 10.9.0.0/16 \
         --default-addr-pool-mask-length 24 --cert-expiry 24h --task-history-limit 5 \
         --encrypt-overlays --wireguard-port 51900 --key-rotation 0 --availability drain",
        "cluster join --token WFTKN-1-a-b --advertise-addr 10.0.0.2 --availability pause m1:2377",
        "cluster join-token worker -q",
        "cluster join-token manager --rotate",
        "cluster join-token worker --ttl 1h --uses 3",
        "cluster client-cert ci --ttl 24h",
        "cluster client-cert ci --role read",
        "--node n2 ps",
        "run --node n2 rootfs:/ sleep 9",
        "cluster leave --force",
        "cluster update --task-history-limit 3 --cert-expiry 1h",
        "cluster update --encrypt-overlays --wireguard-port 51900 --key-rotation 12h",
        "node update --rotate-key n2",
        "cluster inspect --format {{.ID}}",
        "info",
        "info --format json",
        "version",
        "node ls -q --filter role=manager",
        "node inspect self --pretty",
        "node ps",
        "node update --availability drain --label-add a=b --label-rm c node1",
        "node promote a b",
        "node demote a",
        "node rm --force a",
        "network create -d overlay --subnet 10.0.9.0/24 --gateway 10.0.9.1 --ip-range 10.0.9.128/25 \
         --aux-address a=10.0.9.5 --ipv6 --internal --attachable --label a=b -o encrypted \
         --opt com.docker.network.driver.mtu=1400 --scope cluster blue",
        "network ls --filter driver=overlay --format '{{.Name}}' --no-trunc",
        "network inspect -f {{.Id}} blue green",
        "network rm blue",
        "network prune -f",
        "service create --name web --replicas 3 --network blue,alias=www --network name=green \
         --endpoint-mode dnsrr --constraint node.labels.zone==a --placement-pref \
         spread=node.labels.zone --replicas-max-per-node 2 --env A=1 -e B=2 --mount \
         type=bind,source=/a,target=/b --hostname h --host db:10.0.0.1 --dns 1.1.1.1 --label x=y \
         --restart-condition on-failure --restart-delay 5s --restart-max-attempts 3 \
         --stop-grace-period 10s --update-parallelism 1 --update-delay 1s --update-order start-first \
         --update-failure-action rollback --limit-memory 512m --limit-cpu 0.5 --user 1000 --cap-add NET_ADMIN \
         --cap-drop CHOWN --init --read-only --stop-signal INT --sysctl net.ipv4.ip_forward=0 -d \
         rootfs:/ sleep 1000",
        "service create --mode global nginx",
        "service ls -q",
        "service ps web db --no-trunc --filter desired-state=running",
        "service inspect --pretty web",
        "service update --image x --args 'sleep 5' --replicas 2 --env-add A=1 --env-rm B --network-add \
         blue --network-rm green --constraint-add node.role==worker --label-add a=b --force web",
        "service update --rollback web",
        "doctor --format json",
        "service create --health-cmd 'wget -q localhost' --health-interval 5s --health-timeout 2s \
         --health-retries 3 --health-start-period 10s --health-start-interval 1s rootfs:/ sleep 1000",
        "service create --no-healthcheck rootfs:/ sleep 1000",
        "service update --cap-add NET_ADMIN --cap-drop CHOWN --init --read-only=false --stop-signal INT \
         --sysctl-add net.ipv4.ip_forward=0 --sysctl-rm net.core.somaxconn --health-cmd true \
         --health-interval 5s web",
        "service update --no-healthcheck web",
        "service scale web=5 db=1",
        "service rollback web",
        "service logs -f --tail 10 --since 10m -t web",
        "service rm web db",
        "ps -a -q --filter service=web --filter status=running",
        "inspect --type node self",
        "exec -i -t -e A=1 -w /tmp web.1 sh -c 'echo $A'",
        "exec -it web.1 sh",
        "exec -d web.1 sleep 10",
        "logs -f --tail 5 --since 2026-01-02T15:04:05Z --timestamps web.1",
        "stop -t 5 web.1",
        "kill -s TERM web.1",
        "completion zsh",
        "man /tmp/x",
        "run -h host --rm -it alpine sh",
        "run -d --name n -h HOST --network shop --network-alias a --ip 10.0.0.5 --ip6 fd00::5 \
         --mac-address 02:42:0a:00:00:05 --link db:d -p 8080:80 -P --expose 90 -v /a:/b:ro --mount \
         type=tmpfs,target=/t --tmpfs /run -w /tmp -u root --entrypoint sh --env-file /dev/null -l a=b \
         --cap-add NET_ADMIN --cap-drop ALL --privileged --sysctl net.core.somaxconn=9 --read-only \
         --init --stop-timeout 3 -m 64m --cpus 0.5 --pids-limit 20 --health-cmd true --dns 1.1.1.1 \
         --dns-search a --dns-opt ndots:1 --add-host db:10.0.0.9 -e A=1 --restart always rootfs:/ sh",
        "run --net host --net-alias a --dns-option b rootfs:/ ls -l --rm",
        "create --name n rootfs:/ sh",
        "start -a -i web",
        "restart -t 3 web",
        "rm -f web",
        "wait web",
        "port web 80/tcp",
        "p2p a b --subnet 10.1.1.0/30",
        "system prune -f",
        "network connect --ip 10.0.0.9 --ip6 fd00::9 --alias a --link db:d shop web",
        "network disconnect --force shop web",
        "attach --netns /proc/1/ns/net --network blue",
        "attach --tap tap0 --network blue -H unix:///s",
        "attach ls -q",
        "attach --no-stdin --sig-proxy=false web",
        "container run --rm rootfs:/ sh",
        "container ls -a",
        "container ps -q",
        "container inspect -f {{.Id}} web",
        "container attach web",
        "container rm -f web",
        "container prune -f",
        "cluster ca --rotate",
        "pull -q --platform linux/arm64 reg.example:5000/team/app:1",
        "push -a -q team/app",
        "images -a --digests --no-trunc -f dangling=true --format '{{.ID}}' nginx",
        "rmi -f nginx app",
        "tag nginx team/nginx:1",
        "load -q -i images.tar",
        "save -o images.tar nginx app",
        "history -q --no-trunc nginx",
        "login -u me --password-stdin reg.example",
        "logout",
        "image ls -q",
        "image inspect -f {{.Id}} nginx",
        "image rm nginx",
        "image prune -a -f",
        "image pull nginx",
        "volume create -d local --label a=b -o type=nfs -o device=:/a -o o=addr=10.0.0.9 data",
        "volume ls -q -f dangling=true",
        "volume inspect data",
        "volume rm -f data",
        "volume prune -a -f",
        "system prune -a -f --volumes",
        "run nginx",
        "run --pull always --platform linux/amd64 --entrypoint '' --ulimit core=-1 --shm-size 1g \
         --device /dev/fuse --group-add 44 -v data:/data -v /cache nginx",
        "service create --entrypoint 'sh -c' --group audio --ulimit nofile=9 --mount \
         source=data,target=/data nginx",
        "service update --entrypoint sh --group-add a --group-rm b --ulimit-add cpu=1 --ulimit-rm core web",
    ];
    for line in lines {
        if let Err(error) = parse(line) {
            panic!("{line}: {error:?}");
        }
    }
}

#[test]
fn flags_after_the_image_belong_to_the_command() {
    let cli = parse("service create --name w alpine ls -l --name x --replicas=3 -H").unwrap();
    let Command::Service(ServiceCommand::Create(args)) = cli.command else { panic!() };
    assert_eq!(args.image_and_args, ["alpine", "ls", "-l", "--name", "x", "--replicas=3", "-H"]);
    assert_eq!((args.name.as_deref(), args.settings.replicas), (Some("w"), None));

    let cli = parse("exec -i web.1 grep -i -e x --color").unwrap();
    let Command::Verb(Verb::Exec(args)) = cli.command else { panic!() };
    assert_eq!(args.command, ["grep", "-i", "-e", "x", "--color"]);
    assert!(args.interactive && args.env.is_empty());
}

#[test]
fn boolean_flags_accept_a_value() {
    let run = |flags: &str| {
        let Command::Verb(Verb::Run(args)) = parse(&format!("run {flags} x")).unwrap().command
        else {
            panic!("{flags}")
        };
        let (run, spec) = (&args.args, &args.args.spec);
        [run.detach, spec.interactive, spec.tty, spec.rm, spec.network.publish_all, run.sig_proxy]
    };
    let table = [
        ("", [false, false, false, false, false, true]),
        (
            "-d=true -i=1 -t=T --rm=TRUE -P=true --sig-proxy=False",
            [true, true, true, true, true, false],
        ),
        ("-it=true --rm", [false, true, true, true, false, true]),
        ("-it=false --rm=f", [false, true, false, false, false, true]),
        ("-dit --detach=false", [false, true, true, false, false, true]),
        ("--rm=false --rm --sig-proxy", [false, false, false, true, false, true]),
    ];
    for (flags, wanted) in table {
        assert_eq!(run(flags), wanted, "{flags}");
    }
    for line in [
        "ps -a=true -q=false",
        "exec -it=true web sh",
        "network create --internal=true n",
        "network rm --force=false n",
        "service create --detach=false --init=true x",
        "service update --force=true --init=false web",
        "cluster join-token -q=true worker",
        "daemon --icc=0",
    ] {
        parse(line).unwrap_or_else(|error| panic!("{line}: {error:?}"));
    }
    let args = daemon("daemon --icc=0 --nftables");
    assert_eq!((args.network.icc, args.network.nftables), (Some(false), Some(true)));
}

#[test]
fn help_as_flag_and_as_first_word() {
    for line in ["run --help", "run --rm=true --help", "help run"] {
        let Err(ParseError::Clap(command, error)) = parse(line) else { panic!("{line}") };
        assert_eq!((command.as_str(), error.exit_code()), ("run", 0), "{line}");
        let help = error.to_string();
        assert!(help.contains("--rm ") && !help.contains("--rm["), "{line}: {help}");
        assert!(help.contains("--sig-proxy[=<BOOL>]"), "{line}: {help}");
    }
    let Err(ParseError::Clap(command, _)) = parse("help service create") else { panic!() };
    assert_eq!(command, "service create");
}

#[test]
fn docker_swarm_commands() {
    for line in [
        "swarm init --advertise-addr eth0 --listen-addr 0.0.0.0:2377 \
         --default-addr-pool 10.20.0.0/16,10.30.0.0/16 --cert-expiry 2160h0m0s",
        "swarm join --token x --listen-addr eth0:2377 m1:2377",
        "swarm join-token -q worker",
        "swarm leave -f",
        "swarm update --task-history-limit 3",
        "swarm unlock",
        "swarm unlock-key -q",
        "swarm init --autolock",
        "swarm update --autolock=false",
        "swarm ca --rotate",
        "network create --scope swarm -d macvlan n",
        "system info",
    ] {
        parse(line).unwrap_or_else(|error| panic!("{line}: {error:?}"));
    }
}

#[test]
fn host_option_before_and_after_the_command() {
    for line in [
        "-H unix:///a node ls",
        "--host unix:///a node ls",
        "node ls -H unix:///a",
        "node ls --host=unix:///a",
        "service create -H unix:///a --host db:10.0.0.1 x",
        "-H unix:///a service create --host db:10.0.0.1 x",
        "-H unix:///b info -H unix:///a",
    ] {
        assert_eq!(parse(line).unwrap().connection.host, "unix:///a", "{line}");
    }
    let cli = parse("node ls --tls-ca /ca").unwrap();
    assert_eq!(cli.connection.tls_ca.as_deref(), Some(std::path::Path::new("/ca")));
}

#[test]
fn usage_errors_have_exit_code_2() {
    let table = [
        ("nod ls", "error: weft: unrecognized subcommand 'nod'"),
        (
            "node ls --bogus",
            "error: node ls: unexpected argument '--bogus' found\nhint: weft node ls --help\n",
        ),
        (
            "network create",
            "network create: the following required arguments were not provided: <NAME>",
        ),
        ("network create --subnet 10.0.0.1/24 x", "did you mean 10.0.0.0/24?"),
        ("network create --subnet 10.0.0.0/33 x", "\"10.0.0.0/33\" is not a subnet"),
        ("network create --scope planet x", "possible values: local, cluster"),
        ("service create", "service create: the following required"),
        ("service create --replicas -1 x", "expected a number from 0 to 1000000"),
        ("service create --replicas 9223372036854775808 x", "expected a number from 0"),
        ("service create --limit-memory 5x x", "unknown unit"),
        ("service create --restart-delay 5 x", "missing unit"),
        ("service create --constraint node.role=worker x", "expected KEY==VALUE"),
        ("service create --network blue,foo=bar x", "expected NET,alias=NAME"),
        ("service create --mode foo x", "expected replicated or global"),
        ("service create --endpoint-mode foo x", "possible values: vip, dnsrr"),
        ("service create --health-interval 5 x", "missing unit"),
        ("service create --health-retries -1 x", "--health-retries"),
        ("service create --health-cmd true --no-healthcheck x", "cannot be used with"),
        ("service update --read-only=maybe web", "--read-only"),
        ("service update --stop-signal NONE web", "--stop-signal"),
        ("service update --sysctl-add x web", "expected K=V"),
        ("service scale web", "expected SERVICE=N"),
        ("attach --detach-keys ab web", "expected keys such as ctrl-p,ctrl-q"),
        ("start -ai --detach-keys , web", "expected keys such as ctrl-p,ctrl-q"),
        ("service update web --env-ad A=1", "a similar argument exists: '--env-add'"),
        ("cluster join m1:2377", "required arguments were not provided: --token"),
        ("cluster join --token x m1:0", "the port must be from 1 to 65535"),
        ("cluster join-token boss", "possible values: worker, manager"),
        ("cluster init --data-path-port 80", "80 is not in 1024..=49151"),
        ("cluster init --wireguard-port 99999", "99999 is not in 1024..=65503"),
        ("cluster init --key-rotation 5", "missing unit"),
        ("cluster update --encrypt-overlays=perhaps", "expected true or false"),
        ("ps --all=perhaps", "expected true or false"),
        ("daemon --wireguard kernl", "possible values: kernel, userspace"),
        ("cluster update", "required arguments were not provided"),
        ("node update x", "required arguments were not provided"),
        ("kill -s FOO x", "\"FOO\" is not a signal"),
        ("logs --tail x c", "expected a number or all"),
        ("stop -t x c", "expected a whole number of seconds"),
        ("daemon --default-address-pool 10.0.0.0/8", "expected base=CIDR,size=N"),
        ("pull", "required arguments were not provided: <IMAGE>"),
        ("pull --platform arm65 nginx", "expected OS/ARCHITECTURE"),
        ("volume create -o =x data", "the option name is empty"),
    ];
    for (line, text) in table {
        let (code, found) = refused(line);
        assert_eq!(code, 2, "{line}: {found}");
        assert!(found.contains(text), "{line}: {found}");
        assert!(found.starts_with("error: ") && found.lines().count() <= 2, "{line}: {found}");
    }
}

#[test]
fn usage_errors_of_run_and_exec_have_exit_code_125() {
    for line in [
        "run",
        "run --bogus x",
        "run -p x y",
        "run -it --detach-keys ctrl-1 rootfs:/ sh",
        "exec",
        "container exec --bogus x y",
    ] {
        let (code, found) = refused(line);
        assert_eq!(code, 125, "{line}: {found}");
    }
    for line in
        ["attach", "attach --netns /n", "attach --network n", "attach --netns /n --network n c"]
    {
        let (code, found) = refused(line);
        assert_eq!(code, 2, "{line}: {found}");
    }
}

#[test]
fn unsupported_docker_features_have_exit_code_125() {
    let table = [
        ("service create --isolation x nginx", "unsupported: --isolation"),
        ("service create --isolation=x nginx", "unsupported: --isolation"),
        ("secret create --driver vault x -", "unsupported: --driver"),
        ("service create --mount type=npipe,target=/x x", "unsupported: type=npipe"),
        ("run --security-opt label=user:a x", "unsupported: --security-opt label=user:a"),
        ("network create --config-from x n", "unsupported: --config-from"),
        ("daemon --ipv6", "unsupported: --ipv6"),
        ("daemon --fixed-cidr-v6 fd00::/64", "unsupported: --fixed-cidr-v6"),
        ("cluster init --max-snapshots 3", "unsupported: --max-snapshots"),
        ("exec --privileged c ls", "unsupported: --privileged"),
        ("cluster recover", "hint: weft cluster init --force-new-cluster"),
        ("inspect -s web", "unsupported: -s"),
        ("run --uts host rootfs:/ sh", "unsupported: --uts"),
        ("run --cgroupns=host rootfs:/ sh", "unsupported: --cgroupns"),
        ("run -a stdout rootfs:/ sh", "unsupported: -a"),
        ("container run --runtime kata rootfs:/ sh", "unsupported: --runtime"),
        ("create --userns auto rootfs:/ sh", "unsupported: --userns auto"),
        ("run -v data:/data:rshared rootfs:/ sh", "unsupported: rshared"),
        ("import root.tar web", "unsupported: import\nhint: build the image"),
        ("pull -a nginx", "unsupported: -a\nhint: weft pull IMAGE:TAG"),
        ("image rm --no-prune nginx", "unsupported: --no-prune"),
        ("build -t ps .", "unsupported: build\nhint: build the image with another program"),
        ("container checkpoint a", "weft container: unsupported: checkpoint\nhint: use weft stop"),
        ("-H unix:///x volume update v", "weft volume: unsupported: update\nhint: "),
        ("image build", "weft image: unsupported: build\nhint: build the image"),
        ("run --kernel-memory 5 rootfs:/ sh", "unsupported: --kernel-memory\nhint: --memory SIZE"),
        ("inspect -s web", "hint: weft inspect --help"),
        ("stop -s INT web", "hint: weft kill --signal"),
    ];
    for (line, text) in table {
        let (code, found) = refused(line);
        assert_eq!(code, 125, "{line}: {found}");
        assert!(found.contains(text), "{line}: {found}");
    }
}

#[test]
fn empty_word_is_no_subcommand() {
    let Err(ParseError::Clap(command, error)) = parse("service ''") else {
        panic!("no usage error")
    };
    let message = usage_message(&command, &error);
    assert!(message.contains("unrecognized subcommand ''"), "{message}");
}
