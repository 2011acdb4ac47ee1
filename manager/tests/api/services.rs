//! Tests of services: lookup, allocation, versions, rollback, and their tasks.

use std::time::Duration;

use tonic::{Code, Status, transport::Channel};
use weft_model::{
    TaskState,
    command::{Command, Proposal, TaskReport},
    object::NodeDescription,
    spec::Role,
};
use weft_proto::{
    convert::{details::sent, session::Reports},
    v1::{
        ContainerSpec, CreateNetworkRequest, CreateServiceRequest, GetServiceRequest,
        ListServicesRequest, ListTasksRequest, NetworkAttachmentSpec, NetworkSpec,
        RemoveNetworkRequest, RemoveServiceRequest, RollbackServiceRequest, Service, ServiceMode,
        ServiceSpec, UpdateServiceRequest,
        network_service_client::NetworkServiceClient,
        service_mode::{Mode, Replicated},
        service_service_client::ServiceServiceClient,
        task_service_client::TaskServiceClient,
    },
    well_known::FieldMask,
};

use crate::support::{Node, PATIENCE, refused, wait_for};

fn web(replicas: u32, argument: &str) -> ServiceSpec {
    ServiceSpec {
        name: "web".into(),
        container: Some(ContainerSpec {
            image: "rootfs:/srv/web".into(),
            args: vec!["serve".into(), argument.into()],
            ..Default::default()
        }),
        mode: Some(ServiceMode { mode: Some(Mode::Replicated(Replicated { replicas })) }),
        networks: vec![NetworkAttachmentSpec {
            network: "NET".into(),
            aliases: vec!["www".into()],
        }],
        ..Default::default()
    }
}

async fn network(node: &Node) -> NetworkServiceClient<Channel> {
    let mut client = NetworkServiceClient::new(node.local());
    let spec = NetworkSpec { name: "net".into(), ..Default::default() };
    client.create(CreateNetworkRequest { spec: Some(spec), ..Default::default() }).await.unwrap();
    client
}

async fn create(
    client: &mut ServiceServiceClient<Channel>,
    spec: ServiceSpec,
) -> Result<Service, Status> {
    let request = CreateServiceRequest { spec: Some(spec), request_id: String::new() };
    Ok(client.create(request).await?.into_inner().service.unwrap())
}

#[tokio::test]
async fn a_service_is_created_updated_rolled_back_and_removed() {
    let node = Node::first().await;
    let mut networks = network(&node).await;
    let mut client = ServiceServiceClient::new(node.local());
    let made = create(&mut client, web(1, "a")).await.unwrap();
    let vip = &made.virtual_ips[0].addresses;
    assert_eq!(vip.len(), 1);
    assert!(vip[0].starts_with("10.0.0.") && vip[0].ends_with("/24"), "{vip:?}");
    let version = made.meta.unwrap().version;
    let update = |version: u64, argument: &str| UpdateServiceRequest {
        service: "web".into(),
        version,
        spec: Some(web(2, argument)),
        ..Default::default()
    };
    let changed = client.update(update(version, "b")).await.unwrap().into_inner().service.unwrap();
    assert_eq!(changed.virtual_ips, made.virtual_ips, "a VIP lives as long as its service");
    let (what, _) = refused(client.update(update(version, "c")).await, Code::Aborted);
    assert!(what.contains("service web has changed"), "{what}");
    let back = RollbackServiceRequest { service: made.id[..12].into(), ..Default::default() };
    let back = client.rollback(back).await.unwrap().into_inner().service.unwrap();
    assert_eq!(back.spec.unwrap().container.unwrap().args, ["serve", "a"]);

    let in_use = RemoveNetworkRequest { network: "net".into(), ..Default::default() };
    let (what, _) = refused(networks.remove(in_use.clone()).await, Code::FailedPrecondition);
    assert!(what.contains("network net is in use by service web"), "{what}");
    let gone = RemoveServiceRequest { service: "web".into(), ..Default::default() };
    assert_eq!(client.remove(gone.clone()).await.unwrap().into_inner().service_id, made.id);
    refused(client.remove(gone).await, Code::NotFound);
    // The service's tasks were never assigned to a node, so they hold no addresses.
    wait_for("the network to be free", || {
        let (mut networks, request) = (networks.clone(), in_use.clone());
        async move { networks.remove(request).await.ok() }
    })
    .await;
}

#[tokio::test]
async fn invalid_services_are_refused() {
    let node = Node::first().await;
    network(&node).await;
    let mut client = ServiceServiceClient::new(node.local());
    let mut spec = web(1, "a");
    spec.networks[0].network = "other".into();
    let (what, hint) = refused(create(&mut client, spec).await, Code::NotFound);
    assert_eq!((what.as_str(), hint.as_str()), ("no such network: other", "weft network ls"));
    let (what, _) = refused(create(&mut client, web(10_001, "a")).await, Code::InvalidArgument);
    assert!(what.contains("--replicas"), "{what}");
    let mut spec = web(1, "a");
    spec.container = None;
    refused(create(&mut client, spec).await, Code::InvalidArgument);
    create(&mut client, web(1, "a")).await.unwrap();
    let (what, _) = refused(create(&mut client, web(1, "a")).await, Code::AlreadyExists);
    assert!(what.contains("service web already exists"), "{what}");
    let back = RollbackServiceRequest { service: "web".into(), ..Default::default() };
    let (what, _) = refused(client.rollback(back).await, Code::FailedPrecondition);
    assert!(what.contains("no previous spec"), "{what}");
}

#[tokio::test]
async fn tasks_reach_a_worker_and_its_reports_come_back() {
    let node = Node::first().await;
    network(&node).await;
    let worker = node.join("w1", Role::Worker).await;
    let mut session = worker.session(&node).await.unwrap();
    let mut client = ServiceServiceClient::new(node.local());
    create(&mut client, web(3, "a")).await.unwrap();
    let own = |session: &crate::support::Session| {
        let keys = session.assignments.items.iter().map(|(key, _)| key);
        let tasks = keys.filter_map(|key| match key {
            weft_model::assignments::Key::Task(task) => Some(*task),
            _ => None,
        });
        tasks.collect::<Vec<_>>()
    };
    while own(&session).len() < 3 {
        session.next().await.unwrap();
    }
    let reports = own(&session).into_iter().map(|task| TaskReport {
        task,
        state: TaskState::Running,
        message: "started".into(),
        error: String::new(),
        exit_code: None,
        pid: 42,
        released: false,
        unhealthy: false,
        prepared: false,
    });
    session.report(&Reports { number: 7, reports: reports.collect() }).await;
    while session.next().await.unwrap() != Some(7) {}
    let get = GetServiceRequest { service: "web".into() };
    let service = client.get(get).await.unwrap().into_inner().service.unwrap();
    assert_eq!((service.running_tasks, service.desired_tasks), (3, 3));
    let mut tasks = TaskServiceClient::new(node.local());
    let request =
        ListTasksRequest { service: "web".into(), node: "w1".into(), ..Default::default() };
    let mut paged = Vec::new();
    let mut page = ListTasksRequest { page_size: 2, ..request.clone() };
    for left in [true, false] {
        let answer = tasks.list(page.clone()).await.unwrap().into_inner();
        paged.extend(answer.tasks);
        page.page_token = answer.next_page_token;
        assert_eq!(!page.page_token.is_empty(), left);
    }
    let odd = ListTasksRequest { page_token: "next".into(), ..request.clone() };
    assert_eq!(tasks.list(odd).await.unwrap_err().code(), tonic::Code::InvalidArgument);
    let tasks = tasks.list(request).await.unwrap().into_inner().tasks;
    assert_eq!(tasks.len(), 3);
    assert_eq!(paged, tasks);
    for task in tasks {
        let status = task.status.unwrap();
        assert_eq!((status.message.as_str(), status.pid), ("started", 42));
        assert_eq!(task.node_hostname, "w1");
        assert_eq!(task.attachments[0].network_name, "net");
        assert_eq!(task.attachments[0].aliases, ["www"]);
    }
    // Once a worker has applied everything, it counts as having applied the latest revision.
    let manager = node.manager();
    let end = tokio::time::Instant::now() + PATIENCE;
    while manager.applied(worker.id).is_none_or(|applied| applied < manager.view().revision()) {
        assert!(tokio::time::Instant::now() < end, "the worker does not get level");
        let _ = tokio::time::timeout(Duration::from_millis(20), session.next()).await;
    }
}

#[tokio::test]
async fn masked_updates_keep_other_fields_and_lists_filter_by_label() {
    let node = Node::first().await;
    let _networks = network(&node).await;
    let mut client = ServiceServiceClient::new(node.local());
    let made = create(&mut client, web(4, "a")).await.unwrap();
    let labels = [("tier".to_owned(), "front".to_owned())];
    let spec = ServiceSpec { labels: labels.clone().into(), ..Default::default() };
    let mask = |path: &str| Some(FieldMask { paths: vec![path.to_owned()] });
    let update = UpdateServiceRequest {
        service: "web".into(),
        spec: Some(spec),
        update_mask: mask("labels"),
        ..Default::default()
    };
    let changed = client.update(update.clone()).await.unwrap().into_inner().service.unwrap();
    let expected = ServiceSpec { labels: labels.clone().into(), ..made.spec.unwrap() };
    assert_eq!(changed.spec, Some(expected));
    let wrong = UpdateServiceRequest { update_mask: mask("replicas"), ..update };
    let status = client.update(wrong).await.unwrap_err();
    assert_eq!(sent(&status).reason, "INVALID_FIELD", "{status:?}");
    for (wanted, count) in [(("tier", "front"), 1), (("tier", ""), 1), (("tier", "back"), 0)] {
        let labels = [(wanted.0.to_owned(), wanted.1.to_owned())].into();
        let request = ListServicesRequest { labels, ..Default::default() };
        assert_eq!(client.list(request).await.unwrap().into_inner().services.len(), count);
    }
    let missing = client.get(GetServiceRequest { service: "api".into() }).await.unwrap_err();
    assert_eq!(sent(&missing).reason, "NOT_FOUND");
}

#[tokio::test]
async fn a_duplicate_network_is_reported_by_name() {
    let node = Node::first().await;
    let _networks = network(&node).await;
    let mut client = ServiceServiceClient::new(node.local());
    let mut spec = web(1, "a");
    spec.networks.extend(spec.networks.clone());
    let (message, _) = refused(create(&mut client, spec).await, Code::InvalidArgument);
    assert!(message.contains("net") && message.contains("given twice"), "{message}");
}

#[tokio::test]
async fn parallel_writes_share_no_address_and_lose_no_update() {
    const CLIENTS: u64 = 16;
    let node = Node::first().await;
    network(&node).await;
    let client = ServiceServiceClient::new(node.local());
    create(&mut client.clone(), web(0, "a")).await.unwrap();
    let write = async |number| {
        let mut client = client.clone();
        let spec = ServiceSpec { name: format!("s{number}"), ..web(0, "a") };
        let mut created = create(&mut client, spec).await.unwrap();
        created.virtual_ips.remove(0).addresses
    };
    let addresses = futures::future::join_all((0..CLIENTS).map(write)).await;
    assert_eq!(std::collections::BTreeSet::from_iter(addresses).len() as u64, CLIENTS);

    let force = UpdateServiceRequest { service: "web".into(), force: true, ..Default::default() };
    let update = async |_| client.clone().update(force.clone()).await.unwrap();
    futures::future::join_all((0..CLIENTS).map(update)).await;
    let state = node.manager().view();
    let web = state.services().find(|service| service.spec.name == "web").unwrap();
    assert_eq!(web.spec.force_update, CLIENTS);
}

#[tokio::test]
async fn a_watch_of_one_service_skips_the_others_on_request() {
    use weft_proto::v1::{
        WatchRequest, watch_response::Object, watch_service_client::WatchServiceClient,
    };
    let node = Node::first().await;
    network(&node).await;
    let mut client = ServiceServiceClient::new(node.local());
    for name in ["web", "other"] {
        create(&mut client, ServiceSpec { name: name.into(), ..web(0, "a") }).await.unwrap();
    }
    for (skip_other_services, expected) in [(false, &["other", "web"][..]), (true, &["web"])] {
        let (objects, service) = (vec!["service".into()], "web".into());
        let request = WatchRequest { objects, service, skip_other_services, ..Default::default() };
        let mut stream =
            WatchServiceClient::new(node.local()).watch(request).await.unwrap().into_inner();
        let mut names = Vec::new();
        while let Some(Object::Service(service)) = stream.message().await.unwrap().unwrap().object {
            names.push(service.spec.unwrap().name);
        }
        names.sort();
        assert_eq!(names, expected);
    }
}

#[tokio::test]
async fn unconfined_service_is_accepted_during_an_upgrade() {
    let node = Node::first().await;
    network(&node).await;
    let old = node.join("old", Role::Worker).await;
    let description =
        NodeDescription { engine_version: "0.2.0".to_owned(), ..old.description.clone() };
    let commands = vec![Command::DescribeNode { id: old.id, description, raft_incarnation: None }];
    let proposal = Proposal { commands, ..Default::default() };
    node.manager().store().propose(proposal).await.unwrap().1.into_result().unwrap();

    let mut client = ServiceServiceClient::new(node.local());
    let with = |profile: &str| {
        let mut spec = web(0, "a");
        spec.container.as_mut().unwrap().apparmor_profile = profile.to_owned();
        spec
    };
    let refusal = create(&mut client, with("own")).await.unwrap_err();
    assert!(refusal.message().contains("apparmor profile"), "{refusal}");
    let made = create(&mut client, with("unconfined")).await.unwrap();
    assert_eq!(made.spec.unwrap().container.unwrap().apparmor_profile, "");
}
