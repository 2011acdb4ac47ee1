//! Tests of services: lookup, allocation, versions, rollback, and their tasks.

use std::time::Duration;

use tonic::Code;
use weft_model::{
    command::{Command, UpdateKind},
    spec::Role,
};
use weft_proto::{
    convert::{details::info, session::Reports},
    v1::{
        ListTasksRequest, RollbackServiceRequest, ServiceSpec, UpdateServiceRequest,
        service_mode::{Mode, Replicated},
        watch_response::Object,
    },
    well_known::FieldMask,
};

use crate::support::{Node, PATIENCE, refused, refused_for, running, wait_for, wire};

fn web(replicas: u32, argument: &str) -> ServiceSpec {
    let args = ["serve", argument].map(String::from);
    let container = wire!(ContainerSpec { image: "rootfs:/srv/web", args });
    let mode = wire!(ServiceMode { mode: Mode::Replicated(Replicated { replicas }) });
    let networks = [wire!(NetworkAttachmentSpec { network: "net", aliases: ["www".to_owned()] })];
    wire!(ServiceSpec { name: "web", container, mode, networks })
}

/// Starts a manager that has the network of [`web`].
async fn manager() -> Node {
    let node = Node::first().await;
    node.add_network("net").await;
    node
}

#[tokio::test]
async fn a_service_is_created_updated_rolled_back_and_removed() {
    let node = manager().await;
    let mut client = node.services();
    let made = node.create_service(web(1, "a")).await.unwrap();
    let vip = &made.virtual_ips[0].addresses;
    assert_eq!(vip.len(), 1);
    assert!(vip[0].starts_with("10.0.0.") && vip[0].ends_with("/24"), "{vip:?}");
    let version = made.meta.unwrap().version;
    let update = |version: u64, argument: &str| {
        wire!(UpdateServiceRequest { service: "web", version, spec: Some(web(2, argument)) })
    };
    let changed = client.update(update(version, "b")).await.unwrap().into_inner().service.unwrap();
    assert_eq!(changed.virtual_ips, made.virtual_ips, "a VIP lives as long as its service");
    let answer = client.update(update(version, "c")).await;
    refused_for(answer, Code::Aborted, "service web has changed");
    let back = RollbackServiceRequest { service: made.id[..12].into(), ..Default::default() };
    let back = client.rollback(back).await.unwrap().into_inner().service.unwrap();
    assert_eq!(back.spec.unwrap().container.unwrap().args, ["serve", "a"]);

    let in_use = wire!(RemoveNetworkRequest { network: "net" });
    let answer = node.networks().remove(in_use.clone()).await;
    refused_for(answer, Code::FailedPrecondition, "network net is in use by service web");
    let gone = wire!(RemoveServiceRequest { service: "web" });
    assert_eq!(client.remove(gone.clone()).await.unwrap().into_inner().service_id, made.id);
    refused(client.remove(gone).await, Code::NotFound);
    // The service's tasks were never assigned to a node, so they hold no addresses.
    let remove = || async { node.networks().remove(in_use.clone()).await.ok() };
    wait_for("the network to be free", remove).await;
}

#[tokio::test]
async fn invalid_services_are_refused() {
    let node = manager().await;
    let mut spec = web(1, "a");
    spec.networks[0].network = "other".into();
    let (what, hint) = refused(node.create_service(spec).await, Code::NotFound);
    assert_eq!((what.as_str(), hint.as_str()), ("no such network: other", "weft network ls"));
    refused_for(node.create_service(web(10_001, "a")).await, Code::InvalidArgument, "--replicas");
    let mut spec = web(1, "a");
    spec.container = None;
    refused(node.create_service(spec).await, Code::InvalidArgument);
    let mut spec = web(1, "a");
    spec.placement.get_or_insert_default().constraints.push("node.role != =x".to_owned());
    refused_for(node.create_service(spec).await, Code::InvalidArgument, "the operator must be");
    node.create_service(web(1, "a")).await.unwrap();
    let answer = node.create_service(web(1, "a")).await;
    refused_for(answer, Code::AlreadyExists, "service web already exists");
    let back = wire!(RollbackServiceRequest { service: "web" });
    refused_for(node.services().rollback(back).await, Code::FailedPrecondition, "no previous spec");
}

#[tokio::test]
async fn malformed_constraint_is_refused_unless_it_is_stored() {
    let node = manager().await;
    let constrained = |argument| {
        let mut spec = web(0, argument);
        spec.placement.get_or_insert_default().constraints.push("node.role===x".to_owned());
        spec
    };
    let answer = node.create_service(constrained("a")).await;
    refused_for(answer, Code::InvalidArgument, "the operator must be");

    let id = node.create_service(web(0, "a")).await.unwrap().id.parse().unwrap();
    let stored = node.manager().view().service(id).unwrap().clone();
    let mut spec = weft_model::spec::ServiceSpec::clone(&stored.spec);
    spec.placement.constraints.push("node.role===x".parse().unwrap());
    let (spec, vips, kind) = (spec.into(), stored.vips.clone(), UpdateKind::Update);
    node.write(Command::UpdateService { id, expect: None, spec, vips, kind }).await;
    let update = wire!(UpdateServiceRequest { service: "web", spec: Some(constrained("b")) });
    node.services().update(update).await.unwrap();
}

#[tokio::test]
async fn tasks_reach_a_worker_and_its_reports_come_back() {
    let node = manager().await;
    let worker = node.join("w1", Role::Worker).await;
    let mut session = worker.session(&node).await.unwrap();
    node.create_service(web(3, "a")).await.unwrap();
    let own = |session: &crate::support::Session| {
        let tasks = session.assignments.items.iter().filter_map(|(key, _)| match key {
            weft_model::assignments::Key::Task(task) => Some(*task),
            _ => None,
        });
        tasks.collect::<Vec<_>>()
    };
    while own(&session).len() < 3 {
        session.next().await.unwrap();
    }
    let reports = own(&session).into_iter().map(running);
    session.report(&Reports { number: 7, reports: reports.collect() }).await;
    while session.next().await.unwrap() != Some(7) {}
    let get = wire!(GetServiceRequest { service: "web" });
    let service = node.services().get(get).await.unwrap().into_inner().service.unwrap();
    assert_eq!((service.running_tasks, service.desired_tasks), (3, 3));
    let mut tasks = node.tasks();
    let request = wire!(ListTasksRequest { service: "web", node: "w1" });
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
    let node = manager().await;
    let mut client = node.services();
    let made = node.create_service(web(4, "a")).await.unwrap();
    let labels = [("tier".to_owned(), "front".to_owned())];
    let spec = ServiceSpec { labels: labels.clone().into(), ..Default::default() };
    let mask = |path: &str| Some(FieldMask { paths: vec![path.to_owned()] });
    let update = wire!(UpdateServiceRequest { service: "web", spec, update_mask: mask("labels") });
    let changed = client.update(update.clone()).await.unwrap().into_inner().service.unwrap();
    let expected = ServiceSpec { labels: labels.clone().into(), ..made.spec.unwrap() };
    assert_eq!(changed.spec, Some(expected));
    let wrong = UpdateServiceRequest { update_mask: mask("replicas"), ..update };
    let status = client.update(wrong).await.unwrap_err();
    assert_eq!(info(&status).reason, "INVALID_FIELD", "{status:?}");
    for (wanted, count) in [(("tier", "front"), 1), (("tier", ""), 1), (("tier", "back"), 0)] {
        let labels = [(wanted.0.to_owned(), wanted.1.to_owned())];
        let request = wire!(ListServicesRequest { labels });
        assert_eq!(client.list(request).await.unwrap().into_inner().services.len(), count);
    }
    let missing = client.get(wire!(GetServiceRequest { service: "api" })).await.unwrap_err();
    assert_eq!(info(&missing).reason, "NOT_FOUND");
}

#[tokio::test]
async fn a_duplicate_network_is_reported_by_name() {
    let node = manager().await;
    let mut spec = web(1, "a");
    spec.networks.extend(spec.networks.clone());
    let (message, _) = refused(node.create_service(spec).await, Code::InvalidArgument);
    assert!(message.contains("net") && message.contains("given twice"), "{message}");
}

#[tokio::test]
async fn parallel_writes_share_no_address_and_lose_no_update() {
    const CLIENTS: u64 = 16;
    let node = manager().await;
    node.create_service(web(0, "a")).await.unwrap();
    let write = async |number| {
        let spec = ServiceSpec { name: format!("s{number}"), ..web(0, "a") };
        let mut created = node.create_service(spec).await.unwrap();
        created.virtual_ips.remove(0).addresses
    };
    let addresses = futures::future::join_all((0..CLIENTS).map(write)).await;
    assert_eq!(std::collections::BTreeSet::from_iter(addresses).len() as u64, CLIENTS);

    let force = wire!(UpdateServiceRequest { service: "web", force: true });
    let update = async |_| node.services().update(force.clone()).await.unwrap();
    futures::future::join_all((0..CLIENTS).map(update)).await;
    let state = node.manager().view();
    let web = state.services().find(|service| service.spec.name == "web").unwrap();
    assert_eq!(web.spec.force_update, CLIENTS);
}

#[tokio::test]
async fn a_service_that_is_created_again_is_not_taken_for_the_former_one() {
    let node = manager().await;
    let former = node.create_service(web(0, "a")).await.unwrap();
    let from_revision = node.manager().view().revision();
    node.services().remove(wire!(RemoveServiceRequest { service: "web" })).await.unwrap();
    node.create_service(web(0, "b")).await.unwrap();

    let version = former.meta.unwrap().version;
    let stale = wire!(UpdateServiceRequest { service: "web", version, spec: Some(web(0, "a")) });
    refused_for(node.services().update(stale).await, Code::Aborted, "service web has changed");
    let resumed = wire!(WatchRequest { service: "web", from_revision });
    let mut stream = node.watches().watch(resumed).await.unwrap().into_inner();
    refused_for(stream.message().await, Code::OutOfRange, "created anew");
}

#[tokio::test]
async fn a_watch_of_one_service_skips_the_others_on_request() {
    let node = manager().await;
    for name in ["web", "other"] {
        node.create_service(ServiceSpec { name: name.into(), ..web(0, "a") }).await.unwrap();
    }
    for (skip_other_services, expected) in [(false, &["other", "web"][..]), (true, &["web"])] {
        let objects = ["service".to_owned()];
        let request = wire!(WatchRequest { objects, service: "web", skip_other_services });
        let mut stream = node.watches().watch(request).await.unwrap().into_inner();
        let mut names = Vec::new();
        while let Some(Object::Service(service)) = stream.message().await.unwrap().unwrap().object {
            names.push(service.spec.unwrap().name);
        }
        names.sort();
        assert_eq!(names, expected);
    }
}
