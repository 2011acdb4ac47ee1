//! Tests of container descriptions, with and without managers, and of the lookup by name.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    os::unix::fs::MetadataExt as _,
    sync::Arc,
};

use tonic::Code;
use weft_model::{
    Assignments, AttachmentId, NetworkId, ServiceId,
    assignments::{EndpointItem, Item, Key, NetworkItem, ServiceItem, ServiceNames, Visibility},
    id::NodeId,
    spec::EndpointMode,
};
use weft_proto::v1::{Container, GetContainerRequest, ListContainersRequest};
use weft_worker::cluster::Source;
use weft_worker_runtime::{ContainerConfig, Limits, Runtime, labels};

use crate::{api::node::TestNode, lab::block_on};

impl TestNode {
    async fn get(&self, word: &str) -> Result<Container, tonic::Status> {
        let request = GetContainerRequest { container: word.to_owned() };
        let answer = self.containers.clone().get(request).await?.into_inner();
        Ok(answer.container.expect("container in the response"))
    }

    async fn names(&self, all: bool) -> BTreeSet<String> {
        let request = ListContainersRequest { all };
        let answer = self.containers.clone().list(request).await.expect("list").into_inner();
        answer.containers.into_iter().map(|container| container.name).collect()
    }
}

const OUTER: NetworkId = NetworkId::from_bytes([1; 32]);
const INNER: NetworkId = NetworkId::from_bytes([2; 32]);
const SERVICE: ServiceId = ServiceId::from_bytes([0x5e; 32]);

fn address(text: &str) -> IpAddr {
    text.parse().expect("an address")
}

fn network(name: &str, subnets: &[(&str, &str)], internal: bool) -> Item {
    let subnet = |(cidr, gateway): &(&str, &str)| (cidr.parse().expect("cidr"), address(gateway));
    Item::Network(NetworkItem {
        routers: false,
        name: name.to_owned(),
        vni: Some(4096),
        subnets: subnets.iter().map(subnet).collect(),
        internal,
        mtu: None,
        segment: None,
        ingress: None,
        policies: vec![],
        encrypted: false,
    })
}

fn endpoint(network: NetworkId, addresses: &[&str], mac: u8, name: &str) -> Item {
    Item::Endpoint(
        EndpointItem {
            network,
            addresses: addresses.iter().map(|text| address(text)).collect(),
            mac: [2, 0, 0, 0, 0, mac],
            node: NodeId::from_bytes([9; 32]),
            vtep: address("192.0.2.1"),
            service: Some(SERVICE),
            names: vec![name.to_owned(), "web.1".to_owned()],
            visible: Visibility::Shown,
            silent: false,
            starting: false,
            expected: false,
            site: None,
            other_subnets: Vec::new(),
            has_node_name: false,
            is_fallback: false,
            primary: None,
            hostname: String::new(),
            ports: vec![],
            rules: Default::default(),
        }
        .into(),
    )
}

/// Returns assignments with a task on two networks, one of them dual-stack, and a missing
/// attachment.
fn assignments(config: &mut ContainerConfig) -> Assignments {
    let ids: Vec<_> = (11..14).map(|n| AttachmentId::from_bytes([n; 32])).collect();
    let list: Vec<_> = ids.iter().map(ToString::to_string).collect();
    config.spec.labels.insert(labels::ATTACHMENTS.to_owned(), list.join(","));
    let both = [("10.1.0.0/24", "10.1.0.1"), ("fd00:1::/64", "fd00:1::1")];
    let names = ServiceNames {
        aliases: vec!["www".to_owned()],
        vips: vec![address("10.1.0.2")],
        ..Default::default()
    };
    let service = ServiceItem {
        name: "web".to_owned(),
        stack: None,
        endpoint_mode: EndpointMode::Vip,
        networks: BTreeMap::from([(OUTER, names)]),
        ports: Vec::new(),
        prefer_near: None,
        one_off: None,
        primary_alias: None,
    };
    let items = [
        (Key::Network(OUTER), network("front", &both, false)),
        (Key::Network(INNER), network("back", &[("10.2.0.0/16", "10.2.0.1")], true)),
        (Key::Endpoint(ids[0]), endpoint(OUTER, &["10.1.0.7", "fd00:1::7"], 7, &config.name)),
        (Key::Endpoint(ids[2]), endpoint(INNER, &["10.2.3.4"], 8, &config.name)),
        (Key::Service(SERVICE), Item::Service(service.into())),
    ];
    Assignments { revision: 3, items: items.into() }
}

#[test]
fn running_container_is_fully_described() {
    block_on(async {
        let node = TestNode::new("apiget");
        let mut config = node.task("", "web.1", &["sleep", "1000"]);
        config.spec.env = vec!["A=1".into()];
        config.hosts = "10.1.0.7 here\n".into();
        config.resolv_conf = "nameserver 127.0.0.11\n".into();
        config.spec.limits = Limits { memory: 64 << 20, nano_cpus: 500_000_000, pids: 50 };
        let told = assignments(&mut config);
        node.assigned.send_replace((Source::Managers, Arc::new(told)));
        let (name, labels) = (config.name.clone(), config.spec.labels.clone());
        let (id, pid) = node.lab.started(config).await;
        let got = node.get("web.1").await.expect("get");
        let rootfs = node.lab.rootfs();
        let texts = [
            (&got.id, id.as_str()),
            (&got.name, &name),
            (&got.task_name, "web.1"),
            (&got.service_name, "web"),
            (&got.service_id, &SERVICE.to_string()),
            (&got.image, &format!("rootfs:{}", rootfs.display())),
            (&got.hostname, &id.as_str()[..12]),
            (&got.status, "running"),
            (&got.error, ""),
        ];
        for (got, wanted) in texts {
            assert_eq!(got, wanted);
        }
        assert_eq!(got.args, ["sleep", "1000"]);
        assert!(got.env.contains(&"A=1".to_owned()), "{:?}", got.env);
        let (swarm, own): (BTreeMap<_, _>, BTreeMap<_, _>) =
            got.labels.clone().into_iter().partition(|(key, _)| key.starts_with("com.docker."));
        assert_eq!(own, labels);
        assert_eq!(swarm["com.docker.swarm.service.name"], "web");
        assert_eq!(swarm["com.docker.swarm.task.name"], name);
        assert_eq!((got.pid, got.exit_code, got.oom_killed), (pid as u32, None, false));
        assert!(got.created_at.is_some() && got.started_at.is_some() && got.finished_at.is_none());
        let limits = got.limits.expect("limits");
        let limits = (limits.memory_bytes, limits.nano_cpus, limits.pids);
        assert_eq!(limits, (64 << 20, 500_000_000, 50));
        let text = |path: &str| std::fs::read_to_string(path).expect(path);
        assert_eq!(text(&got.hosts_path), "10.1.0.7 here\n");
        assert_eq!(text(&got.resolv_conf_path), "nameserver 127.0.0.11\n");
        assert_eq!(text(&got.hostname_path), format!("{}\n", &id.as_str()[..12]));
        assert!(std::path::Path::new(&got.log_path).is_file(), "{}", got.log_path);
        let inode = |path: &str| std::fs::metadata(path).expect("namespace").ino();
        assert_eq!(inode(&got.netns_path), inode(&format!("/proc/{pid}/ns/net")));

        let [front, back] = &got.networks[..] else { panic!("{:?}", got.networks) };
        assert_eq!((front.network_name.as_str(), front.interface.as_str()), ("front", "eth0"));
        assert_eq!(front.network_id, OUTER.to_string());
        assert_eq!(front.endpoint_id, "0b".repeat(32));
        assert_eq!(front.addresses, ["10.1.0.7/24", "fd00:1::7/64"]);
        assert_eq!(front.gateways, ["10.1.0.1", "fd00:1::1"]);
        assert_eq!(front.mac_address, "02:00:00:00:00:07");
        assert_eq!(front.aliases, [&name, "web.1", "www"]);
        // The attachment between the two is missing; the interface keeps its number.
        assert_eq!((back.network_name.as_str(), back.interface.as_str()), ("back", "eth2"));
        assert_eq!(back.addresses, ["10.2.3.4/16"]);
        assert_eq!(back.gateways, Vec::<String>::new(), "an internal network has no gateway");
        assert_eq!(back.aliases, [&name, "web.1"]);
    });
}

#[test]
fn containers_are_listed_without_a_manager_and_after_their_end() {
    block_on(async {
        let node = TestNode::new("apilist");
        let created = node.task("", "new.1", &["sleep", "1000"]);
        let running = node.task("", "run.1", &["sleep", "1000"]);
        let ended = node.task("", "end.1", &["sh", "-c", "exit 3"]);
        let unstarted = node.task("", "bad.1", &["nosuch"]);
        let lost = node.task("", "lost.1", &["true"]);
        let name = |config: &ContainerConfig| config.name.clone();
        let live = BTreeSet::from([name(&created), name(&running)]);
        let mut all = live.clone();
        all.extend([name(&ended), name(&unstarted)]);
        let (ended_id, bad_id) = (ended.id.clone(), unstarted.id.clone());
        node.lab.embedded.create(created).await.expect("create");
        node.lab.started(running).await;
        node.lab.run(ended).await;
        node.lab.embedded.release(&ended_id).await.expect("release");
        node.lab.embedded.create(unstarted).await.expect("create");
        node.lab.embedded.start(&bad_id).await.expect_err("the start fails");
        // As left by a crash of the daemon before the configuration was saved.
        let half = node.lab.state_dir().join("containers").join(lost.id.as_str());
        std::fs::create_dir(half).expect("mkdir");
        all.insert(lost.id.to_string());
        assert_eq!(node.names(false).await, live);
        assert_eq!(node.names(true).await, all);

        let got = node.get("end.1").await.expect("get");
        assert_eq!((got.status.as_str(), got.exit_code, got.pid), ("exited", Some(3), 0));
        assert_eq!((got.netns_path.as_str(), got.service_name.as_str()), ("", "end"));
        assert!(got.finished_at.is_some() && got.networks.is_empty());
        let got = node.get("bad.1").await.expect("get");
        assert_eq!((got.status.as_str(), got.exit_code), ("exited", Some(127)));
        assert!(got.error.contains("nosuch"), "{}", got.error);
        assert_eq!(node.get("new.1").await.expect("get").status, "created");
        let got = node.get(lost.id.as_str()).await.expect("get");
        assert_eq!(got.status, "dead");
        assert!(!got.error.is_empty());
    });
}

#[test]
fn containers_are_found_by_name_task_and_id_prefix() {
    block_on(async {
        let node = TestNode::new("apifind");
        let old = node.task("aaaaaaaaaaaa", "web.1", &["true"]);
        let new = node.task("aaaaaaaaaaab", "web.1", &["sleep", "1000"]);
        let other = node.task("aaaaaaaaaaac", "db.1", &["true"]);
        let ids = [&old, &new, &other].map(|config| config.id.to_string());
        let old_name = old.name.clone();
        node.lab.run(old).await;
        node.lab.started(new).await;
        node.lab.run(other).await;
        let table = [
            ("web.1", &ids[1]),
            (&old_name, &ids[0]),
            (&ids[0], &ids[0]),
            ("aaaaaaaaaaaa", &ids[0]),
            ("aaaaaaaaaaab", &ids[1]),
            ("db.1", &ids[2]),
        ];
        for (word, id) in table {
            assert_eq!(&node.get(word).await.expect(word).id, id, "{word}");
        }
        let status = node.get("aaaa").await.expect_err("ambiguous");
        assert_eq!(status.code(), Code::InvalidArgument);
        assert!(ids.iter().all(|id| status.message().contains(id)), "{status}");
        let status = node.get("web").await.expect_err("unknown");
        assert_eq!((status.code(), status.message()), (Code::NotFound, "no such container: web"));
        let hint = weft_proto::convert::status::hint_of(&status);
        assert_eq!(hint.as_deref(), Some("weft ps -a"));
    });
}

/// Listing must not disturb containers that are being created or removed.
#[test]
fn listing_does_not_disturb_other_operations() {
    const CONTAINERS: usize = 24;
    block_on(async {
        let node = TestNode::new("apilook2");
        let mut lookers = tokio::task::JoinSet::new();
        for _ in 0..4 {
            let mut client = node.containers.clone();
            lookers.spawn(async move {
                loop {
                    client.list(ListContainersRequest { all: true }).await.expect("list");
                }
            });
        }
        for number in 0..CONTAINERS {
            let config = node.task("", &format!("web.{number}"), &["true"]);
            let id = config.id.clone();
            let (exit, _, _) = node.lab.run(config).await;
            assert_eq!((exit.code, exit.signal), (0, None), "container {number}");
            node.lab.embedded.remove(&id).await.expect("remove");
        }
        lookers.abort_all();
        while let Some(ended) = lookers.join_next().await {
            assert!(ended.is_err_and(|error| error.is_cancelled()), "listing failed");
        }
    });
}
