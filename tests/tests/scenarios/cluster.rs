//! Creating, joining and leaving a cluster, join tokens, and nodes.

use std::time::Duration;

use weft_tests::{Host, Lab, eventually, stays};

const PATIENCE: Duration = Duration::from_secs(20);

#[test]
fn nodes_join_and_are_listed() {
    let lab = Lab::alone("init", 3);
    let host = lab.host(1);
    assert!(host.weft(&["info"]).ok().contains("Cluster: inactive"));
    // The port is closed until there is a cluster.
    assert_eq!(host.sh("ss -ltnH 'sport = :2377'").ok(), "");
    host.cli("node ls").refused(1, &["cluster"]);
    let said = host.cli("cluster init --advertise-addr eth0").ok();
    let token = lab.token("worker");
    assert!(said.contains(&format!("weft cluster join --token {token} 10.99.0.1:2377")), "{said}");
    let parts: Vec<&str> = token.split('-').collect();
    assert_eq!(parts.iter().map(|part| part.len()).collect::<Vec<_>>(), [5, 1, 50, 25], "{token}");
    assert!(host.sh("ss -ltnH 'sport = :2377'").ok().contains(":2377"));
    host.cli("cluster init").refused(1, &["already"]);

    lab.host(2).start();
    let said = lab.host(2).weft(&["cluster", "join", "--token", &token, "10.99.0.1:2377"]).ok();
    assert_eq!(said, "This node joined a cluster as a worker.");
    lab.host(3).start();
    let manager = lab.token("manager");
    let join =
        ["cluster", "join", "--token", &manager, "--availability", "drain", "10.99.0.1:2377"];
    assert_eq!(lab.host(3).weft(&join).ok(), "This node joined a cluster as a manager.");
    lab.nodes_ready(3);
    let format = "{{.Hostname}} {{.Status}} {{.Availability}} {{.ManagerStatus}} {{.Self}}";
    eventually("all nodes are listed", PATIENCE, || {
        let mut list: Vec<String> = host
            .weft(&["node", "ls", "--format", format])
            .text()?
            .lines()
            .map(str::to_owned)
            .collect();
        list.sort();
        let want = [
            "n1 Ready Active Leader true",
            "n2 Ready Active  false",
            "n3 Ready Drain Reachable false",
        ];
        if list == want { Ok(()) } else { Err(format!("{list:?}")) }
    });
    let table = host.cli("node ls").ok();
    let head = table.lines().next().expect("a head");
    for word in ["ID", "HOSTNAME", "STATUS", "AVAILABILITY", "MANAGER STATUS", "ENGINE VERSION"] {
        assert!(head.contains(word), "{head}");
    }
    assert!(table.lines().any(|line| line.contains(" * ") && line.contains("n1")), "{table}");
    // Every manager accepts all commands; a worker names the managers.
    lab.host(3).cli("network create -d overlay from3").ok();
    assert!(host.cli("network ls").ok().contains("from3"));
    lab.host(2).cli("node ls").refused(1, &["manager", "10.99.0.1:2377"]);
    let info = lab.host(2).weft(&["info"]).ok();
    for words in ["Cluster: active", "Is Manager: false", "NodeID: "] {
        assert!(info.contains(words), "{info}");
    }
    let info = host.weft(&["info"]).ok();
    for words in [
        "Is Manager: true",
        "Managers: 2",
        "Nodes: 3",
        "Default Address Pool: 10.0.0.0/8",
        "SubnetSize: 24",
        "Data Path Port: 4789",
        "Task History Retention Limit: 5",
    ] {
        assert!(info.contains(words), "{words}: {info}");
    }
    let shown = &host.cli("node inspect n2").json()[0];
    assert_eq!(shown["Description"]["Hostname"], "n2");
    assert_eq!(shown["Status"]["Addr"], "10.99.0.2");
    let own = &host.cli("node inspect self").json()[0];
    assert_eq!(own["Description"]["Hostname"], "n1");
}

#[test]
fn node_with_thousands_of_routes_and_addresses_joins() {
    let lab = Lab::alone("router", 2);
    lab.host(1).cli("cluster init --advertise-addr 10.99.0.1").ok();
    let router = lab.host(2);
    router
        .sh("for a in $(seq 0 9); do for b in $(seq 0 250); do \
               echo route add 10.10$a.$b.0/24 via 10.99.0.254; echo addr add 10.11$a.0.$b/32 dev lo; \
               echo route add fd01:$a:$b::/48 via fd99::fe; \
             done; done | ip -batch -")
        .ok();
    let servers = (0..2_000).map(|n| format!("nameserver 10.120.{}.{}\n", n / 250, n % 250));
    router.resolvers(&servers.collect::<String>());
    router.start();
    lab.join(2, "worker");
    lab.nodes_ready(2);
    let over = "network create -d overlay --subnet 10.105.7.0/24 over";
    lab.host(1).cli(over).refused(1, &["overlaps", "node n2"]);
}

#[test]
#[ignore = "soak: a further case"]
fn join_command_for_ipv6_works_as_printed() {
    let lab = Lab::started("six", 2);
    let said = lab.host(1).cli("cluster init --advertise-addr fd99::1").ok();
    let command = said.lines().find_map(|line| line.trim().strip_prefix("weft cluster join "));
    let words = command.unwrap_or_else(|| panic!("no join command in the output: {said}"));
    assert!(words.ends_with(" [fd99::1]:2377"), "{said}");
    let join: Vec<&str> = ["cluster", "join"].into_iter().chain(words.split(' ')).collect();
    lab.host(2).weft(&join).ok();
    lab.nodes_ready(2);
    lab.network("shop", "10.20.0.0/24");
    lab.serve("web", &["--network", "shop", "--mode", "global"]);
    let there = lab.host(2).container("web").address("shop").expect("an address");
    lab.host(1).container("web").pings(&there);
    // A daemon that listens only on IPv4 reports it.
    let other = &lab.more_hosts(3, 1)[0];
    other.start_with(&["--listen-addr", "0.0.0.0:2377"]);
    other.wait_until_ready();
    let init = "cluster init --advertise-addr fd99::3";
    other.cli(init).refused(1, &["0.0.0.0:2377", "--listen-addr [::]:2377"]);
}

#[test]
#[ignore = "soak: a further case"]
fn listen_and_advertise_addresses_of_init_and_join() {
    let lab = Lab::started("listen", 2);
    let (first, second) = (lab.host(1), lab.host(2));
    let init = |flags: &[&str]| first.weft(&[&["cluster", "init"], flags].concat());
    let join = |flags: &[&str]| {
        second.weft(&[&["cluster", "join", "--token", &lab.token("worker")], flags].concat())
    };
    let listens = |host: &Host, wanted: &str| {
        host.eventually("the cluster port is open", 30, |host| {
            host.sh("ss -ltnH | awk '{print $4}'").is(wanted)
        });
    };

    let alone = init(&["--advertise-addr", "127.0.0.1"]);
    assert!(!alone.ok().contains("--token") && alone.stderr.contains("no other node can join"));
    lab.network("shop", "10.20.0.0/24");
    lab.serve("web", &["--network", "shop"]);
    join(&["10.99.0.1:2377"]).refused(1, &["manager advertises a loopback address"]);
    join(&["--advertise-addr", "127.0.0.1", "10.99.0.1:2377"]).refused(1, &["cannot reach it"]);
    first.cli("cluster leave --force").ok();

    init(&["--listen-addr", "eth0:x"]).refused(1, &["--listen-addr", "must be a number"]);
    init(&["--listen-addr", "10.99.0.1", "--advertise-addr", "fd99::1"])
        .refused(1, &["only listen on 10.99.0.1:2377"]);
    assert!(init(&["--listen-addr", "10.99.0.1:2400"]).ok().contains(" 10.99.0.1:2400"));
    join(&["--listen-addr", "eth0", "10.99.0.1:2400"]).ok();
    listens(first, "10.99.0.1:2400");
    listens(second, "10.99.0.2:2377");
    first.restart();
    listens(first, "10.99.0.1:2400");
    lab.nodes_ready(2);
}

fn renumber(host: &Host, address: &str) {
    host.sh(&format!(
        "ip addr flush dev eth0 scope global; ip addr add {address}/24 dev eth0; \
         ip route replace default via 10.99.0.254"
    ))
    .ok();
}

fn keeps_address(host: &Host, address: &str) {
    stays("the node keeps its address", Duration::from_secs(8), || {
        host.cli("info --format {{.Cluster.NodeAddr}}").is(address)
    });
}

fn wait_for_address(lab: &Lab, node: &str, address: &str) {
    eventually(&format!("{node} is ready at {address}"), PATIENCE, || {
        let format = "{{.Status.State}} {{.Status.Addr}}";
        lab.host(1).weft(&["node", "inspect", "-f", format, node]).is(&format!("ready {address}"))
    });
}

#[test]
#[ignore = "soak: moves nodes to other addresses"]
fn node_is_reachable_after_its_address_changes() {
    let lab = Lab::cluster_with_real_timers("moved", 1, 1);
    lab.network("shop", "10.20.0.0/24");
    lab.serve("web", &["--network", "shop", "--mode", "global"]);
    let (here, worker) = (lab.host(1).container("web"), lab.host(2));
    let there = worker.container("web").address("shop").expect("an address");
    here.pings(&there);
    renumber(worker, "10.99.0.22");
    wait_for_address(&lab, "n2", "10.99.0.22");
    here.pings(&there);
    worker.stop();
    renumber(worker, "10.99.0.23");
    worker.start();
    wait_for_address(&lab, "n2", "10.99.0.23");
    here.pings(&there);
    // The only manager remains reachable for itself.
    renumber(lab.host(1), "10.99.0.11");
    wait_for_address(&lab, "n1", "10.99.0.11");

    // The interface that the user has chosen is left only at the user's request.
    let manager = lab.host(1);
    manager
        .sh("set -e; ip link set eth0 down; ip addr flush dev eth0; ip link set eth0 name eth1
         ip addr add 10.99.0.12/24 dev eth1; ip link set eth1 up")
        .ok();
    keeps_address(manager, "10.99.0.11");
    manager.cli("cluster init --force-new-cluster --advertise-addr eth1").ok();
    wait_for_address(&lab, "n1", "10.99.0.12");
}

#[test]
#[ignore = "soak: a further case"]
fn raft_log_reaches_a_manager_at_its_new_address() {
    let lab = Lab::cluster("moved-manager", 3, 0);
    eventually("all three managers vote", PATIENCE, || {
        lab.host(1).weft(&["info", "--format", "{{len .Raft.Voters}}"]).is("3")
    });
    // The other managers have no route to this address.
    lab.host(2).sh("ip addr flush dev eth0 scope global; ip addr add 10.98.0.2/24 dev eth0").ok();
    keeps_address(lab.host(2), "10.99.0.2");
    renumber(lab.host(2), "10.99.0.22");
    wait_for_address(&lab, "n2", "10.99.0.22");
    lab.network("shop", "10.20.0.0/24");
    // The node's copy of the Raft log has the new address.
    eventually("n2 has the new address in its log", PATIENCE, || {
        lab.host(2).weft(&["info", "--format", "{{json .Raft}}"]).has("10.99.0.22:2377")
    });
}

#[test]
#[ignore = "soak: a further case"]
fn copy_of_a_node_is_rejected_and_can_join_as_a_new_node() {
    let lab = Lab::cluster_with_real_timers("copy", 1, 1);
    let (host, worker) = (lab.host(1), lab.host(2));
    let copy = &lab.more_hosts(3, 1)[0];
    lab.network("shop", "10.20.0.0/24");
    lab.serve("web", &["--network", "shop", "--constraint", "node.hostname==n2"]);
    worker.stop();
    let (from, to) = (worker.state_dir(), copy.state_dir());
    worker.sh(&format!("cp -a {} {}", from.display(), to.display())).ok();
    worker.start();
    lab.nodes_ready(2);
    copy.start();
    copy.eventually("the copy reports that it is one", 30, |copy| {
        let info = copy.weft(&["info"]).text()?;
        if info.contains("copy") && info.contains("weft cluster leave --force") {
            Ok(())
        } else {
            Err(info)
        }
    });
    let names = || host.weft(&["node", "ls", "--format", "{{.Hostname}} {{.Status}}"]).ok();
    let tasks = || host.cli("service ps web -q").ok();
    assert!(names().contains("n2 Ready") && !names().contains("n3"), "{}", names());
    assert_eq!(tasks().lines().count(), 1, "the task was replaced");
    copy.cli("cluster leave --force").ok();
    let join = ["cluster", "join", "--token", &lab.token("worker"), "10.99.0.1:2377"];
    copy.weft(&join).ok();
    lab.nodes_ready(3);
    assert_eq!(tasks().lines().count(), 1, "leaving with the copy removed the original node");
    // A machine with a copy of the disk replaces the original one.
    let original = host.cli("node inspect -f {{.ID}} n2").ok();
    copy.stop();
    worker.stop();
    copy.sh(&format!("rm -r {0}; cp -a {1} {0}", to.display(), from.display())).ok();
    copy.start();
    wait_for_address(&lab, &original, "10.99.0.3");
}

#[test]
#[ignore = "soak: a further case"]
fn worker_answers_read_requests_or_names_a_manager() {
    let lab = Lab::cluster_with_real_timers("worker-reads", 1, 2);
    let (manager, worker) = (lab.host(1), lab.host(2));
    lab.network("shop", "10.20.0.0/24");
    lab.network("back", "10.21.0.0/24");
    let secret = ["--env", "PASSWORD=tulip", "--network"];
    let on = |node: &str| format!("node.hostname=={node}");
    for (name, network, node) in [("here", "shop", "n2"), ("there", "back", "n3")] {
        let on = on(node);
        let flags = [&secret[..], &[network, "--constraint", &on]].concat();
        lab.service(name, &flags, &["sleep", "1000000"]);
    }
    let format = "{{.Name}} {{.Driver}} {{.Scope}}";
    let list = worker.weft(&["network", "ls", "--format", format]);
    for line in ["bridge bridge local", "shop overlay cluster", "back overlay cluster"] {
        assert!(list.stdout.lines().any(|found| found == line), "{line}: {list}");
    }
    assert_eq!(list.stderr, "");
    worker.weft(&["info"]).prints(&["Managers: 1\n", "Nodes: 3\n"]);

    // The worker knows all members of networks that its tasks use, including those on other nodes.
    let peers = "{{(index .IPAM.Config 0).Subnet}} {{range .Containers}}{{.Name}}{{end}} \
                 {{range .Peers}}{{.Name}}={{.IP}}{{end}}";
    let shop = worker.weft(&["network", "inspect", "-f", peers, "shop"]).ok();
    assert!(shop.starts_with("10.20.0.0/24 here.1."), "{shop}");
    assert!(shop.ends_with(" n2=10.99.0.2"), "{shop}");
    let back = worker.cli("network inspect back");
    assert!(back.json()[0]["Containers"].is_null() && back.stderr.contains("note: "), "{back}");
    assert_eq!(back.json()[0]["IPAM"]["Config"][0]["Subnet"], "10.21.0.0/24");
    assert!(!back.stdout.contains("there"), "{back}");

    // The worker also shows itself, its tasks, and the cluster's settings.
    let own = worker.cli("node inspect -f {{.Description.Hostname}} self").ok();
    assert_eq!(own, "n2");
    assert_eq!(worker.cli("node ps --format {{.Name}}").ok(), "here.1");
    worker.cli("cluster inspect").ok();

    // Other requests are rejected with a hint that names the command and the manager.
    let typed: [&[&str]; 7] = [
        &["node", "ls"],
        &["node", "inspect", "n3"],
        &["service", "ls"],
        &["service", "inspect", "there"],
        &["service", "ps", "there"],
        &["network", "create", "-d", "overlay", "--label", "a=b c", "other"],
        &["cluster", "join-token", "worker"],
    ];
    for words in typed {
        let said = worker.weft(words);
        assert!(!said.stdout.contains("tulip") && !said.stdout.contains("WFTKN"), "{said}");
        said.refused(1, &["hint: on ", "manager", "10.99.0.1:2377"]);
        let hint =
            said.stderr.lines().find_map(|line| line.split_once("): weft ")).expect("a hint");
        // The printed command works on the manager.
        manager.sh(&format!("{} {}", weft_tests::weft_binary().display(), hint.1)).ok();
    }

    // Without a manager, the command reports it quickly and still lists local networks.
    manager.freeze(true);
    let list = worker.cli("network ls --format {{.Name}}");
    assert!(list.stdout.contains("bridge") && list.stderr.contains("no manager answers"), "{list}");
    manager.freeze(false);
}

#[test]
fn join_tokens_are_rotated_expire_and_have_limited_uses() {
    let lab = Lab::started("tokens", 3);
    let host = lab.host(1);
    host.cli("cluster init --advertise-addr 10.99.0.1").ok();
    let join = |n: usize, token: &str| {
        lab.host(n).weft(&["cluster", "join", "--token", token, "10.99.0.1:2377"])
    };
    let mint = |args: &[&str]| {
        let mut words = vec!["cluster", "join-token", "-q"];
        words.extend(args);
        words.push("worker");
        host.weft(&words).ok()
    };
    let old = lab.token("worker");
    host.cli("cluster join-token --rotate worker").ok();
    let new = lab.token("worker");
    assert_ne!(old, new);
    join(2, &old).refused(1, &["token"]);
    assert!(
        lab.host(2).weft(&["info"]).ok().contains("Cluster: inactive"),
        "the failed join changed the node"
    );

    let once = mint(&["--uses", "1"]);
    join(2, &once).ok();
    join(3, &once).refused(1, &["token"]);
    let short = mint(&["--ttl", "1s"]);
    eventually("the token expires", PATIENCE, || {
        // The node is removed again if it could join before the token expired.
        let said = join(3, &short);
        if said.code == 1 {
            return Ok(());
        }
        lab.host(3).cli("cluster leave").text()?;
        host.cli("node rm --force n3").text()?;
        Err(said.to_string())
    });
    // A member cannot join again, and tokens of another cluster are invalid.
    join(2, &new).refused(1, &["already"]);
    join(1, &new).refused(1, &["already"]);
    let mut wrong = new.clone();
    let last = if wrong.ends_with('a') { 'b' } else { 'a' };
    wrong.pop();
    wrong.push(last);
    join(3, &wrong).refused(1, &["token"]);
    let other = Lab::new("tokens-other", 1);
    other.host(1).start();
    other.host(1).cli("cluster init --advertise-addr 10.99.0.1").ok();
    let foreign = other.token("worker");
    join(3, &foreign).refused(1, &["does not match the join token"]);
    join(3, &new).ok();
}

#[test]
fn nodes_are_promoted_demoted_and_removed() {
    let lab = Lab::cluster("roles", 1, 2);
    let host = lab.host(1);
    host.cli("node demote n1").refused(1, &["last"]);
    host.cli("node promote n2").ok();
    eventually("n2 is a manager", PATIENCE, || {
        lab.host(2)
            .weft(&["node", "ls", "--format", "{{.Hostname}} {{.ManagerStatus}}"])
            .has("n2 Reachable")
    });
    host.cli("node demote n2").ok();
    eventually("n2 is a worker again", PATIENCE, || {
        let said = lab.host(2).cli("node ls");
        if said.code == 1 && said.stderr.contains("manager") {
            Ok(())
        } else {
            Err(said.to_string())
        }
    });
    // A running node can only be removed by force.
    host.cli("node rm n3").refused(1, &["n3"]);
    lab.network("shop", "10.20.0.0/24");
    lab.serve("web", &["--network", "shop", "--replicas", "3"]);
    host.cli("node rm --force n3").ok();
    eventually("the tasks of the removed node run elsewhere", PATIENCE, || {
        host.cli("service ls --format {{.Replicas}}").is("3/3")
    });
    assert_eq!(host.cli("node ls -q").ok().lines().count(), 2);
    // The node's open streams are rejected, and the node reports it.
    eventually("the removed node reports that it is not a member", PATIENCE, || {
        lab.host(3).weft(&["info"]).has("is not a member")
    });
    // The node can join again as a new one.
    lab.host(3).cli("cluster leave --force");
    lab.join(3, "worker");
    lab.nodes_ready(3);
}

#[test]
fn api_over_tcp_requires_a_client_certificate() {
    let lab = Lab::cluster("client-cert", 1, 1);
    let host = lab.host(1);
    let dir = lab.dir().join("certs");
    std::fs::create_dir(&dir).expect("the directory can be created");
    let dir = dir.display().to_string();
    host.weft(&["cluster", "client-cert", "robot", "--dir", &dir]).ok();
    let (ca, cert, key) =
        (format!("{dir}/ca.crt"), format!("{dir}/robot.crt"), format!("{dir}/robot.key"));
    let tcp =
        ["--host", "tcp://10.99.0.1:2377", "--tls-ca", &ca, "--tls-cert", &cert, "--tls-key", &key];
    let mut ls = tcp.to_vec();
    ls.extend(["node", "ls", "-q"]);
    // The client is on another machine.
    assert_eq!(lab.host(2).weft(&ls).ok().lines().count(), 2);
    let known = ["cluster", "client-cert", "--ls", "--format", "{{.Name}} {{.Status}}"];
    assert_eq!(host.weft(&known).ok(), "robot Valid");
    let naked = ["--host", "tcp://10.99.0.1:2377", "--tls-ca", &ca, "node", "ls"];
    assert_ne!(lab.host(2).weft(&naked).code, 0, "a call without a certificate succeeded");
    // The certificate of a worker does not permit API calls.
    let state = lab.host(2).state_dir();
    let find = format!("grep -rlE 'BEGIN (EC )?(PRIVATE KEY|CERTIFICATE)' {}", state.display());
    let files = lab.host(2).sh(&find).ok();
    let own = files.lines().find(|file| file.ends_with("/identity.pem")).expect("an identity");
    let worker = [&tcp[..4], &["--tls-cert", own, "--tls-key", own, "node", "ls"]].concat();
    lab.host(2).weft(&worker).refused(1, &["a worker may not call"]);
    // Only root can read private keys.
    for file in files
        .lines()
        .filter(|f| std::fs::read_to_string(f).unwrap_or_default().contains("PRIVATE KEY"))
    {
        assert_eq!(host.sh(&format!("stat -c %a {file}")).ok(), "600", "{file}");
    }
    host.cli("cluster client-cert --revoke nobody").refused(1, &["nobody"]);
    let serial = host.cli("cluster client-cert --revoke robot").ok();
    lab.host(2).weft(&ls).refused(1, &["robot", "revoked", &serial]);
    assert_eq!(host.weft(&known).ok(), "robot Revoked");
}
