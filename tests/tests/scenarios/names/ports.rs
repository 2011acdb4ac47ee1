//! Named ports and their SRV records.

use std::fs;

use weft_tests::{Container, Lab, TIMEOUT, eventually};

use super::{SLEEP, sorted};
use crate::publish::{weft, words};

/// Waits until the SRV records of a name are `TARGET:PORT ...`, or `NXDOMAIN`.
#[track_caller]
fn lists(c: &Container<'_>, name: &str, expected: &str) {
    c.eventually(&format!("{name} lists {expected:?}"), 30, |c| {
        let said = c.sh(&format!("nslookup -type=srv {name} 127.0.0.11 2>&1")).stdout;
        let records = said.lines().filter_map(|line| {
            let (port, target) = line.split_once("service = 0 1 ")?.1.split_once(' ')?;
            Some(format!("{target}:{port}"))
        });
        let missing = said.contains("NXDOMAIN").then(|| "NXDOMAIN".to_owned());
        let found = sorted(records.chain(missing).collect()).join(" ");
        (found == expected && said.contains("Server:")).then_some(()).ok_or(said)
    });
}

#[test]
fn named_ports_list_tasks_on_shared_networks() {
    let lab = Lab::cluster_with_real_timers("names-ports", 1, 1);
    let asked = lab.dir().join("asked");
    let _server = lab.name_server("192.0.2.7", &asked);
    lab.host(2).resolvers("nameserver 10.99.0.254\n");
    lab.network("back", "10.20.0.0/24");
    lab.network("front", "10.21.0.0/24");
    let on_n2 = "--constraint node.hostname==n2 --network";
    lab.service("client", &words(&format!("{on_n2} back")), SLEEP);
    lab.service("apart", &words(&format!("{on_n2} front")), SLEEP);
    let [client, apart] = ["client", "apart"].map(|name| lab.host(2).container(name));

    // The third task finds no node.
    let line = "service create -d --name db --replicas 3 --replicas-max-per-node 1 --init \
                --network back,alias=store --named-port Peer=2380 --named-port gossip=7946/udp,all \
                --health-interval 200ms --health-start-interval 200ms --health-start-period 10m";
    let (mut args, image) = (words(line), lab.image());
    args.extend(["--health-cmd", "test -e /tmp/joined", &image, "sleep", "1000"]);
    lab.host(1).weft(&args).ok();
    let task = lab.host(2).container("db");
    lists(&task, "_peer._tcp.db", "1.db:2380 2.db:2380 3.db:2380");
    lists(
        &client,
        "_GOSSIP._udp.Store.back",
        "1.store.back:7946 2.store.back:7946 3.store.back:7946",
    );
    lists(&client, "_peer._tcp.db", "");
    let slots = [1, 2, 3].map(|slot| client.lookup(&format!("{slot}.db")).expect("an address"));
    let own = vec![task.address("back").expect("an address")];
    let slot = 1 + slots.iter().position(|found| *found == own).expect("a slot has the address");
    task.sh("touch /tmp/joined").ok();
    lists(&client, "_peer._tcp.store", &format!("{slot}.store:2380"));
    lists(&client, "_peer._udp.db.back", "NXDOMAIN");
    lists(&apart, "_peer._tcp.db", "NXDOMAIN");

    weft(&lab, "service update -d --named-port-rm peer/udp db").refused(1, &["no such named port"]);
    weft(&lab, "service update -d --named-port-add _a=1 db").refused(1, &["_peer._tcp.SERVICE"]);
    weft(&lab, "service update -d --named-port-rm gossip --named-port-add peer=1 db").ok();
    weft(&lab, "service inspect --pretty db").prints(&["Named Ports:\tpeer=1/tcp"]);
    lists(&client, "_gossip._udp.db", "NXDOMAIN");
    assert_eq!(lab.host(2).container("db").id(), task.id(), "a named port replaces no task");

    lab.serve("web", &words("--network back --mode global -p published=8080,target=80,name=http"));
    let nodes = weft(&lab, "node ls -q").ok();
    let names = sorted(nodes.lines().map(|id| format!("{}.web:80", &id[..12])).collect());
    lists(&client, "_http._tcp.web", &names.join(" "));

    lab.host(1).kill9();
    lab.host(2).restart();
    lists(&task, "_peer._tcp.db", "1.db:1 2.db:1 3.db:1");
    client.eventually("other names are forwarded", 10, |c| c.lookup("outside.example"));
    let forwarded = fs::read_to_string(&asked).expect("the name server has a log");
    assert!(forwarded.contains("outside") && !forwarded.contains('_'), "{forwarded}");
}

/// etcd 3.4 discards the SRV records of peers without TLS.
const ETCD: &str = "
services:
  etcd:
    image: 'IMAGE'
    command: /opt/etcd --discovery-srv etcd --peer-auto-tls --data-dir /tmp/etcd
    volumes: ['/usr/local/lib/weft-tests/etcd/usr/bin:/opt:ro']
    environment:
      ETCD_NAME: etcd{{.Task.Slot}}
      ETCD_LISTEN_PEER_URLS: https://0.0.0.0:2380
      ETCD_LISTEN_CLIENT_URLS: http://0.0.0.0:2379
      ETCD_INITIAL_ADVERTISE_PEER_URLS: https://{{.Task.Slot}}.etcd:2380
      ETCD_ADVERTISE_CLIENT_URLS: http://{{.Task.Slot}}.etcd:2379
    x-weft-named-ports: [etcd-server-ssl=2380, etcd-client=2379]
    healthcheck: {test: /opt/etcdctl endpoint health, interval: 2s, start_period: 5m, start_interval: 1s}
    deploy: {replicas: 3, placement: {max_replicas_per_node: 1}, restart_policy: {condition: none}}
";

#[test]
#[ignore = "soak: needs etcd"]
fn etcd_forms_one_cluster_although_its_tasks_start_one_by_one() {
    let lab = Lab::new("names-etcd", 3);
    lab.hosts().for_each(|host| host.start());
    lab.found(1, 0);
    let file = lab.dir().join("etcd.yml");
    fs::write(&file, ETCD.replace("IMAGE", &lab.image())).expect("the file can be written");
    weft(&lab, &format!("stack deploy -d -c {} kv", file.display())).ok();
    for n in 1..=3 {
        if n > 1 {
            lab.join(n, "worker");
        }
        let task = lab.host(n).container("kv_etcd");
        eventually("etcd has read the SRV records", TIMEOUT, || {
            let log = lab.host(n).weft(&["logs", task.id()]).to_string();
            log.contains("starting member").then_some(()).ok_or(log)
        });
    }
    eventually("all members are healthy", 2 * TIMEOUT, || {
        weft(&lab, "service ls --format {{.Replicas}}").has("3/3")
    });
    let task = lab.host(3).container("kv_etcd");
    let members =
        task.sh("/opt/etcdctl --discovery-srv etcd --insecure-discovery member list").ok();
    for slot in 1..=3 {
        let member = format!("started, etcd{slot}, https://{slot}.etcd:2380");
        assert!(members.contains(&member) && members.lines().count() == 3, "{members}");
    }
}
