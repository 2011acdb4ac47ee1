//! All that the operator draws. A new command or fault gets a line here.
//!
//! A line has steps, separated by `; `, and is kept or dropped as a whole when a script shrinks.
//!
//! | step | |
//! |---|---|
//! | `weft ARGS`, `on HOST weft ARGS` | a command, by default on a manager; it may be refused |
//! | `weft ARGS &` | the same, during the next step |
//! | `ci weft ARGS` | a command with the key of CI: see [`super::keys`] |
//! | `laptop weft ARGS` | a command that logs in to the hosts: see [`super::maintenance`] |
//! | `quorum weft ARGS` | a command that must leave a database its quorum: see [`super::members`] |
//! | `edit ...` | a change of the stack file: see [`super::stack`] |
//! | `watch-release` | checks that a failed release does not serve: see [`super::releases`] |
//! | `reopen` | checks that the newest unlock key opens a manager: see [`super::unlocking`] |
//! | `settle` | ends all faults, and waits until the cluster serves |
//! | any other | see [`super::faults`] |
//!
//! The seed chooses one of each `{this|that}`, and the values of `$a`, `$b` and `$c` (the three hosts
//! in any order), `$h` (one host for the whole script) and [`VARIABLES`]. Words with `@` get their
//! values when the step is played: see [`super::play`].

/// Lines with their weights.
pub type Lines = &'static [(u32, &'static str)];

/// Each has one value in a line.
pub const VARIABLES: &[(&str, &str)] = &[
    ("$deploy", "weft stack deploy --prune $wait -c stack.yml shop"),
    ("$compose", "weft compose -f stack.yml -p shop"),
    ("$wait", "{|--detach}"),
    ("$volume", "{data|data|files}"),
    ("$ledger", "{@db|store}"),
    ("$service", "{@db|store|@web}"),
    ("$part", "{db|db|web|job|side}"),
    ("$guest", "{job|side}"),
    ("$node", "{$a|$a|@leader|@data|@files}"),
    (
        "$rule",
        "{node.hostname==$a|node.hostname!=$a|node.role=={worker|manager}|node.labels.ssd==1}",
    ),
    ("$kind", "{secret|config}"),
    ("$box", "on $h weft {|container}"),
    ("$image", "on $h weft {|image}"),
    ("$plugin", "on $h weft plugin"),
    ("$run", "on $h weft rm -f box; on $h weft run -d --init --name box @image"),
];

/// The first line of each script.
pub const START: &str = "found {1|2|3|3}{|; slow-stops}";

/// The topics of commands, with their weights.
pub const COMMANDS: &[(u32, Lines)] = &[
    (4, STACKS),
    (4, SERVICES),
    (5, VOLUMES),
    (4, NODES),
    (2, CLUSTER),
    (1, CONTAINERS),
    (1, IMAGES),
    (1, NETWORKS),
    (3, GUARDS),
    (2, TEAM),
];

/// Each lasts until `mend` or `settle`.
pub const FAULTS: Lines = &[
    (3, "power-cut $node{|; mend|; until-down}"),
    (1, "power-cut $a $b {|$c}; mend"),
    (2, "{kill|stop}-daemon $node{|; mend|; until-down}"),
    (3, "stall-{daemon|host} $node{|; until-down|; wait 6000; mend}"),
    (2, "fill-disk $node"),
    (1, "fill-disk $a 100; wait 2000; fill-disk $a 55{|; wait 2000; fill-disk $a 1}"),
    (2, "break-disk $node"),
    (2, "lose $node {10|20|40}"),
    (2, "hang"),
    (3, "clock $node {+2h|+2h|-2h|+1m|+3d}; wait 1100"),
    (2, "remove-interface $node{|; mend|; wait 11000}"),
    (1, "cut-cable $node{|; until-down}"),
    (2, "crash $volume"),
    (2, "restore-cluster"),
];

const STACKS: Lines = &[
    (3, "edit rename $part; $deploy"),
    (1, "edit remove $part; $deploy{|; edit add $part; $deploy}"),
    (2, "edit add $part; $deploy"),
    (2, "edit rename db; edit tune db; {weft stack deploy -c stack.yml shop|$compose up}; $deploy"),
    (2, "edit constrain $part {$rule|$rule|}; $deploy"),
    (
        3,
        "edit add $guest; edit share $guest $volume {ro|rw}; edit constrain $guest {$rule|}; $deploy",
    ),
    (2, "edit release $part {stop|start}-first; $deploy"),
    (1, "weft stack rm {--detach||} shop; $deploy"),
    (1, "weft stack deploy $wait -c stack.yml shop"),
    (
        1,
        "{$compose down {|web|--remove-orphans}|edit release $part stop-first}; $compose up --remove-orphans $wait",
    ),
    (
        1,
        "$compose {restart|up --force-recreate|exec $wait web true|run $wait {--rm|--volume /scratch} --entrypoint true web|cp stack.yml web:/}",
    ),
    (1, "$compose stop {|db|web}; $compose {start|restart|up}"),
    (
        1,
        "$compose {rm --force --stop db|pull --ignore-pull-failures|scale web=3|create $wait}; $compose up",
    ),
    (
        2,
        "edit {release $part stop-first|rename $part}; $deploy; weft stack rollback $wait shop {|--keep-restrictions|1}",
    ),
    // The first deployment leaves a release that can serve: a new service waits for its migration.
    (
        2,
        "settle; weft stack deploy --prune -c stack.yml shop; \
         settle; edit fail migrate {pause|rollback}; $deploy; \
         {weft secret update $wait shop_password stack.yml|weft secret update --detach shop_password stack.yml|\
         weft service scale $wait @web=3|weft node drain $a|weft service rebalance --detach @web|kill-daemon @leader; mend}; \
         watch-release; edit cure migrate; settle; weft stack deploy --prune -c stack.yml shop",
    ),
];

const GUARDS: Lines = &[
    (1, "edit restrict {all|all|none}; $deploy"),
    (2, "edit restrict empty; $deploy; edit restrict all"),
    (
        3,
        "edit restrict none; $deploy; edit restrict all; $deploy; \
         weft {stack rollback {|--keep-restrictions} shop|service rollback {@db|@web}}",
    ),
    (2, "{|stop-daemon @data; |stop-daemon @data; }weft service update --egress none @db"),
    (
        2,
        "weft policy create --network shop_default --from service=shop_migrate --to service=@web migrations\
         {|; weft policy rm migrations|; edit restrict none; {weft stack rm shop|$compose down}; $deploy}",
    ),
];

const TEAM: Lines = &[
    (3, "ci weft {stack deploy $wait -c blog.yml blog|compose -f blog.yml -p blog up}"),
    (
        1,
        "ci weft stack deploy -c blog.yml blog; ci weft {service update $wait --force blog_app|stack rm blog}",
    ),
    (
        2,
        "ci weft stack deploy -c blog.yml blog; weft stack deploy -c admin.yml blog_admin; \
         ci weft exec blog_app cat /d/notes; weft stack rm blog_admin",
    ),
    (2, "weft cluster ca --rotate $wait"),
    (
        1,
        "settle; ci weft stack deploy -c blog.yml blog; \
         {ci |}weft service update --constraint-add node.hostname==nowhere blog_app",
    ),
];

const SERVICES: Lines = &[
    (2, "weft service rm store; weft service create $wait @store"),
    (1, "weft service rm $service"),
    (1, "weft service create $wait @store"),
    (2, "weft service scale $wait $ledger=0; weft service scale $wait $ledger=1"),
    (1, "weft service scale $wait {@web={1|2|3}|$ledger={0|1}}"),
    (3, "weft service update $wait --force --update-order {stop|start}-first $service"),
    (1, "weft service update $wait --constraint-add $rule $service"),
    (
        1,
        "weft service update $wait --env-add BROKEN=1 --update-failure-action {pause|rollback} $ledger",
    ),
    (2, "weft service rollback $wait $service"),
    (1, "weft service update $wait --force --pause-after 1 $service"),
    (1, "weft service run --entrypoint true $service"),
    (1, "weft service rebalance $wait $service"),
    (
        3,
        "settle; weft service create @trio; {wait 1|power-cut $a; until-down|power-cut $a; until-down}; \
         quorum weft {service update $wait --force trio|node drain $b|volume move trio{1|2|3} $b|\
         service scale $wait trio=2|volume backup --stop -o trio.tar trio{1|2|3}}; \
         settle; weft node update --availability active $b; \
         quorum weft service rebalance --volumes $wait trio; \
         weft service rm trio; weft volume forget --force trio1 trio2 trio3",
    ),
    (1, "edit add job; $deploy; weft service update $wait --job-timeout {1ms|1m} @job"),
    (1, "edit add job; $deploy; weft service run $wait @job"),
    (
        1,
        "weft $kind create $kind stack.yml; weft service update $wait --$kind-add $kind $service; \
         weft $kind update $wait $kind witness/journal",
    ),
    (1, "weft $kind create spare stack.yml; weft $kind {rm spare|rm spare $kind|prune -f}"),
];

const VOLUMES: Lines = &[
    (5, "weft volume move $wait $volume $a"),
    (1, "weft volume move --detach $volume $a; weft volume move --cancel $volume"),
    (5, "weft volume backup {||--stop|--live} -o $volume.tar $volume"),
    (2, "{|on $a} weft volume restore $volume {data|files}.tar"),
    (
        2,
        "weft service scale @db=0; weft volume restore data {data|files}.tar; weft service scale $wait @db=1",
    ),
    (1, "power-cut @$volume; until-down; weft --node $a volume restore $volume $volume.tar"),
    (1, "weft volume bind {|--force} $volume $a"),
    (1, "weft volume forget {|--force} $volume"),
    (
        1,
        "weft service scale store=0; weft volume {forget files|bind files @files}; weft service scale $wait store=1",
    ),
    (1, "on $a weft volume create {$volume|spare|spare; on $a weft volume rm spare}"),
    // After a fault, nobody could tell whether the command has removed the data.
    (1, "settle; on $node weft volume rm {|--force} {$volume|spare}"),
    (3, "on $node weft {volume prune|system prune --volumes} {-f|-af|-af}"),
    (1, "on $a weft run --rm -v $volume:/d @image {ls /d|touch /d/note}"),
];

const NODES: Lines = &[
    (3, "weft node promote $a"),
    (4, "weft node demote $node"),
    (3, "weft node drain $node"),
    (3, "weft node update --availability {active|active|pause|drain} $node"),
    (
        2,
        "weft node update {--label-add ssd=1|--label-rm ssd|--role {worker|manager}|--rotate-key|--down-after 5s} $node",
    ),
    (1, "on $a weft cluster reconnect 10.98.0.{1|2|3}:2377"),
    (1, "weft node rm {|--force} $node"),
    (2, "on $a weft cluster leave; on $a weft cluster join @invitation"),
    // On a manager, these would give up the quorum on purpose.
    (1, "settle; on @worker weft {cluster leave --force|system reset --force --state-dir @state}"),
];

const CLUSTER: Lines = &[
    (3, "weft cluster backup cluster.backup"),
    (1, "weft cluster restore cluster.backup{|; restore-cluster}"),
    (
        1,
        "weft user add dev --deploy shop {|--key}{|; weft user update dev --exec shop; weft user renew dev|; weft user rm dev}",
    ),
    (
        1,
        "weft alert add ops http://10.99.0.254:5000/v2/ --heartbeat; weft alert test ops; weft alert rm ops",
    ),
    (2, "settle; laptop weft cluster reboot --force --timeout 40s {$node|$a $b}; settle"),
    (1, "settle; laptop weft cluster upgrade --force --from weft-next {$node|$a $b}; settle"),
    (1, "weft cluster client-cert --dir . laptop{|; weft cluster client-cert --revoke laptop}"),
    (1, "weft cluster join-token {--rotate|--uses 1} {worker|manager}"),
    (
        2,
        "weft cluster update {--task-history-limit {0|1|5}|--cert-expiry 240h|--wireguard-port {51820|52820}|--encrypt-overlays={true|false}|--autolock=false}",
    ),
    // A fault could swallow the only copy of the new key.
    (1, "weft cluster backup-key"),
    (1, "settle; weft cluster update --autolock{|; weft cluster unlock-key --rotate}; settle"),
    // A rotation without a quorum may take effect later, so the operator asks for the key again.
    (
        1,
        "settle; weft cluster update --autolock; weft cluster unlock-key; settle; fill-disk $node{|; wait 6000}; \
         weft cluster unlock-key --rotate; weft cluster unlock-key; reopen; settle; weft cluster unlock-key",
    ),
    (
        1,
        "{|settle; weft cluster update --autolock; settle; }kill-daemon $a; mend; on $a weft cluster unlock",
    ),
    (1, "settle; power-cut $a $b; wait 3000; on $c weft cluster init --force-new-cluster; settle"),
];

const CONTAINERS: Lines = &[
    (
        1,
        "$box rm -f box; $box run --detach --init --name box --restart always -v $volume:/d:ro @image",
    ),
    (1, "$box rm -f box; $box create --init --name box @image; $box start box"),
    (3, "$run; $box {stop|kill|restart|rm -fv|update --pids-limit 50} box"),
    (1, "$run; $box pause box{|; $box unpause box}"),
    (1, "$run; $box rename box crate; $box rm -f crate"),
    (2, "$run; $box {cp stack.yml box:/|exec $wait box touch /note|commit box @image-copy}"),
    (2, "on @data weft {stop|kill|restart|rm -fv} @db.1"),
    (1, "on $node weft container prune -f"),
];

const IMAGES: Lines = &[
    (2, "$image {pull @image|load -i image.tar}"),
    (1, "$image pull @image; $image tag @image @image-copy; $image push @image-copy"),
    (2, "on $a weft {rmi|image rm} {|-f} @image"),
    (1, "on $a weft image prune {-f|-af}"),
    (1, "weft image send --input image.tar"),
    (
        1,
        "$plugin install --grant-all-permissions --disable --alias empty @plugin; \
         $plugin {set empty LEVEL=1|upgrade --grant-all-permissions empty}; $plugin enable empty\
         {|; $plugin disable empty|; $plugin rm --force empty}",
    ),
];

const NETWORKS: Lines = &[
    (
        1,
        "weft network create -d overlay {|--opt encrypted|--opt routers} spare; weft service update $wait --network-add spare $service",
    ),
    (
        1,
        "{|weft network create -d overlay spare; }weft network {rm spare|rm shop_default|prune -f}",
    ),
    (
        1,
        "$run; on $h weft network connect shop_default box{|; on $h weft network disconnect shop_default box}",
    ),
    (1, "on $h weft network expose shop_default{|; on $h weft network unexpose shop_default}"),
    (
        1,
        "on $h weft attach --tap tap0 --name guest --network shop_default{|; on $h weft detach guest}",
    ),
    (1, "$run; on $h weft run -d --init --name twin @image; on $h weft p2p box twin"),
    (
        1,
        "weft policy create --network shop_default --from service=@web --to service=@db rule{|; weft policy rm rule}",
    ),
    (
        1,
        "weft route create $wait --no-tls {|--timeout 30s} other.test @web:80{|; weft route rm other.test}",
    ),
    (
        1,
        "weft device add --network shop_default --allow @web --endpoint 10.99.0.1 phone\
         {|; weft device update --gateway $node phone|; weft device rm phone}",
    ),
    (
        3,
        "weft service update $wait {--accept {none|all|@web}|--egress {none|all|host,*.test:443}|--audit={true|false}} $service",
    ),
    (
        1,
        "weft fault add --from node=$a --to node=$b {--partition|--delay 50ms} --for 5s{|; weft fault rm --all}",
    ),
    (1, "weft fault run --from @web --to @db --partition --for 5s -- true"),
];

/// Commands that are never drawn, by reason. A name includes its subcommands, and `* VERB` is that
/// verb in any place.
pub const EXCUSED: &[(&str, &str)] = &[
    (
        "it changes nothing in a daemon",
        "* ls, * inspect, * ps, * logs, * stats, * top, * events, * info, * diff, * export, * history, \
         * port, * save, * wait, completion, compose config, container attach, doctor, images, man, node links, \
         port-forward, stack config, stack services, system df, system dial-stdio, trace, ui, version, \
         volume moves, capture, flows, policy learn, schema, audit, cluster credentials, compose version",
    ),
    ("it changes only files of the client", "context, login, logout"),
    ("the lab runs it at each start of a host", "daemon"),
    ("it acts on hosts of its own, not on this cluster", "lab"),
    ("it sets up empty hosts", "cluster up"),
    ("it needs Docker or another container runtime", "import swarm, network plugin, compose build"),
    ("it needs an ACME server that has refused an order", "route retry"),
];
