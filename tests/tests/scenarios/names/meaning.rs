//! Names that could mean several things.

use std::fs;

use weft_tests::{Container, Lab};

use super::{SLEEP, resolves_to, sorted, vip};
use crate::publish::{weft, words};

/// Address with which the lab's name server answers all names.
const STRANGER: &str = "192.0.2.7";

/// Returns the address that the C library finds for a name, with the search domains.
fn address_of(c: &Container<'_>, name: &str) -> Option<String> {
    let said = c.sh(&format!("ping -c1 -W1 {name} 2>&1 | head -n1")).stdout;
    Some(said.split_once('(')?.1.split_once(')')?.0.to_owned())
}

fn deploy(lab: &Lab, stack: &str, text: &str) -> weft_tests::Output {
    let file = lab.dir().join(format!("{stack}.yml"));
    fs::write(&file, text.replace("IMAGE", &lab.image())).expect("the file can be written");
    weft(lab, &format!("stack deploy -c {} {stack}", file.display()))
}

#[test]
#[ignore = "soak: a further case"]
fn names_in_stacks_are_their_own() {
    let lab = Lab::cluster("names-stacks", 1, 0);
    short_name_is_the_stacks_own_service(&lab);
    host_gateway_leads_to_the_node_of_the_task(&lab);
}

fn short_name_is_the_stacks_own_service(lab: &Lab) {
    let host = lab.host(1);
    lab.network("common", "10.20.0.0/24");
    let stacks = [("test", "common, default"), ("live", "default"), ("apart", "private")];
    for (stack, networks) in stacks {
        let text = format!(
            "x-idle: &idle {{image: 'IMAGE', command: [sleep, '1000'], init: true}}
services:
  app: {{<<: *idle, networks: [common, default]}}
  db: {{<<: *idle, networks: [{networks}]}}
networks: {{common: {{external: true}}, private: {{}}}}"
        );
        deploy(lab, stack, &text).ok();
    }
    let [test, live, apart] = stacks.map(|(stack, _)| host.container(&format!("{stack}_app")));
    let of_test = [vip(lab, "test_db", "common")];
    resolves_to(&test, "db", &of_test);
    resolves_to(&live, "DB", &[vip(lab, "live_db", "live_default")]);
    resolves_to(&live, "db.common", &of_test);
    resolves_to(&live, "app.common", &[vip(lab, "live_app", "common")]);
    let task = [host.container("live_db").address("live_default").expect("an address")];
    for name in ["tasks.db", "1.db", "db.1"] {
        resolves_to(&live, name, &task);
        apart.eventually("the own database is out of reach", 10, |c| c.denied(name));
    }
    apart.denied("db").expect("another stack does not stand in");

    // The same for the projects of Compose.
    weft(lab, "network create shared").ok();
    let member = |project: &str| {
        let flags = format!(
            "--network shared --network-alias web --label com.docker.compose.project={project}"
        );
        lab.run(project, &words(&flags), SLEEP)
    };
    for web in [member("one"), member("two")] {
        resolves_to(&web, "web", &[web.address("shared").expect("an address")]);
    }
}

#[test]
#[ignore = "soak: a further case"]
fn search_domain_does_not_answer_for_a_service() {
    let lab = Lab::cluster("names-search", 1, 0);
    let _server = lab.name_server(STRANGER, &lab.dir().join("asked"));
    lab.host(1).resolvers("nameserver 10.99.0.254\nsearch Corp.Example\n");
    weft(&lab, "network create -d overlay --attachable shop").ok();
    lab.serve("idle", &words("--network shop --endpoint-mode dnsrr --replicas 0"));
    lab.serve("web", &words("--network shop --replicas 0"));
    let plain = lab.run("plain", &words("--network shop"), SLEEP);
    let dotted = lab.run("dotted", &words("--network shop --dns-option ndots:5"), SLEEP);
    let web = vip(&lab, "web", "shop");
    for c in [&plain, &dotted] {
        resolves_to(c, "web", std::slice::from_ref(&web));
        assert_eq!(address_of(c, "web").as_ref(), Some(&web));
        assert_eq!(address_of(c, "printer").as_deref(), Some(STRANGER));
        for name in ["IDLE", "idle.shop", "tasks.web", "web.1", "1.web"] {
            assert_eq!(address_of(c, name), None, "{name}");
        }
    }
    // A program can still ask for the host outside by its full name.
    assert_eq!(address_of(&plain, "idle.corp.example").as_deref(), Some(STRANGER));
}

#[test]
#[ignore = "soak: a further case"]
fn host_name_leads_to_its_container_and_hides_no_other_name() {
    let lab = Lab::cluster("names-hosts", 1, 1);
    let _server = lab.name_server(STRANGER, &lab.dir().join("asked"));
    lab.host(1).resolvers("nameserver 10.99.0.254\n");
    weft(&lab, "network create -d overlay --attachable back").ok();
    weft(&lab, "network create near").ok();
    let flags =
        "--network back -p 8080:80 --hostname rabbit{{.Task.Slot}} --constraint node.hostname==n2";
    lab.serve("queue", &words(flags));
    let run = |name: &str, network: &str, hostname: &str| {
        lab.run(name, &["--network", network, "--hostname", hostname], SLEEP)
    };
    let (client, task) = (run("client", "near", "Desk"), lab.host(2).container("queue"));
    weft(&lab, "network connect back client").ok();
    let own = [task.address("back").expect("an address")];
    resolves_to(&client, "rabbit1", &own);
    assert_eq!(address_of(&task, "rabbit1").as_ref(), own.first());
    resolves_to(&task, "desk", &[client.address("back").expect("an address")]);

    let others = [("a", "queue"), ("b", "back"), ("c", "mail.example.com")]
        .map(|(name, hostname)| run(name, "near", hostname));
    resolves_to(&others[0], "desk", &[client.address("near").expect("an address")]);
    resolves_to(&client, "queue", &[vip(&lab, "queue", "back")]);
    client.lookup("back").expect_err("a network has no address");
    client.eventually("the outside answers", 10, |c| {
        address_of(c, "mail.example.com").filter(|it| it == STRANGER).ok_or_else(String::new)
    });
}

#[test]
#[ignore = "soak: a further case"]
fn starting_tasks_find_each_other() {
    let lab = Lab::cluster("names-peers", 1, 1);
    lab.network("back", "10.20.0.0/24");
    let client = lab.clients("back").remove(0);
    let line = "service create -d --name db --replicas 2 --network back --init --endpoint-mode dnsrr \
                --health-interval 200ms --health-start-interval 200ms --health-start-period 10m";
    let (mut args, image) = (words(line), lab.image());
    args.extend(["--health-cmd", "test -e /tmp/joined", &image, "sleep", "1000"]);
    lab.host(1).weft(&args).ok();
    let tasks = [1, 2].map(|n| lab.host(n).container("db"));
    let [first, second] = tasks.each_ref().map(|task| task.address("back").expect("an address"));
    let both = sorted(vec![first.clone(), second]);
    for (task, name) in tasks.iter().zip(["tasks.db", "db"]) {
        resolves_to(task, name, &both);
    }
    let slots = |c: &Container<'_>| Ok(sorted([c.lookup("1.db")?, c.lookup("db.2")?].concat()));
    assert_eq!(client.eventually("the slots have names", 10, slots), both);
    client.lookup("tasks.db").expect_err("no task is healthy");
    client.lookup("db").expect_err("no task is healthy");

    tasks[0].sh("touch /tmp/joined").ok();
    for c in [&client, &tasks[0]] {
        resolves_to(c, "tasks.db", std::slice::from_ref(&first));
    }
    resolves_to(&tasks[1], "tasks.db", &both);
}

fn host_gateway_leads_to_the_node_of_the_task(lab: &Lab) {
    let host = lab.host(1);
    let text = "services:
  web: {image: 'IMAGE', command: [sleep, '1000'], init: true, extra_hosts: [up=host-gateway]}";
    assert!(!deploy(lab, "shop", text).stderr.contains("warning"));
    lab.service("published", &words("-p 8080:80 --host up:host-gateway"), SLEEP);
    lab.service(
        "server",
        &words("--network host --host up:host-gateway"),
        &["peer", "serve", "9001"],
    );
    for service in ["shop_web", "published", "server"] {
        host.container(service).eventually("the host answers", 10, |c| c.tcp("up", 9001));
    }
    let hosts = "service inspect --format {{.Spec.TaskTemplate.ContainerSpec.Hosts}} shop_web";
    assert_eq!(weft(lab, hosts).ok(), "[up:host-gateway]");
    weft(lab, "service update -d --host-add a/b:host-gateway server").refused(1, &["a/b"]);
}

#[test]
#[ignore = "soak: a further case"]
fn networks_of_a_node_and_of_the_cluster_cannot_share_a_name() {
    let lab = Lab::cluster_with_real_timers("names-networks", 1, 1);
    lab.network("shared", "10.20.0.0/24");
    for (host, name) in lab.hosts().zip(["near", "shop_default"]) {
        host.cli("network create Shared").refused(1, &["already exists"]);
        host.weft(&["network", "create", name]).ok();
        let create = format!("network create -d overlay {}", name.to_uppercase());
        weft(&lab, &create).refused(1, &["already exists", &host.name()]);
    }
    deploy(&lab, "shop", "services: {web: {image: 'IMAGE', command: [sleep, '1000']}}")
        .refused(1, &["shop_default", "already exists"]);

    // A node's own networks need no manager.
    lab.host(1).stop();
    lab.host(2).cli("network create alone").ok();
}

#[test]
fn inspect_names_the_networks_host_and_none() {
    let lab = Lab::alone("names-predefined", 1);
    for network in ["host", "none"] {
        lab.run(&format!("on-{network}"), &["--network", network], SLEEP);
        let shown = &weft(&lab, &format!("inspect on-{network}")).json()[0];
        let id = weft(&lab, &format!("network inspect --format {{{{.Id}}}} {network}")).ok();
        assert_eq!(shown["NetworkSettings"]["Networks"][network]["NetworkID"], id.as_str());
    }
}

#[test]
#[ignore = "soak: a further case"]
fn name_of_a_node_leads_to_the_lan_beside_a_task_of_that_name() {
    let lab = Lab::cluster("names-of-nodes", 1, 0);
    let host = lab.host(1);
    let _server = lab.name_server(STRANGER, &lab.dir().join("asked"));
    host.resolvers("nameserver 10.99.0.254\nsearch lan.example\n");
    lab.network("shop", "10.20.0.0/24");
    lab.serve("agent", &words("--network shop --mode global --hostname {{.Node.Hostname}}"));
    lab.serve("app", &words("--network shop"));
    let app = host.container("app");
    app.pings("agent");
    let found = app
        .eventually("the name is found", 30, |app| address_of(app, "n1").ok_or_else(String::new));
    assert_eq!(found, STRANGER);
}
