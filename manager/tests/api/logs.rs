//! Tests of service logs: lines come from all nodes, and an unreachable node is named without
//! hiding the others.

use std::collections::BTreeSet;

use tonic::{Code, Status};
use weft_model::spec::Role;
use weft_proto::v1::{GetContainerRequest, ServiceLogsResponse};

use crate::support::{Node, refused, wire};

async fn lines(node: &Node, target: &str) -> (Vec<ServiceLogsResponse>, Option<Status>) {
    let request = wire!(ServiceLogsRequest { target });
    let mut stream = node.services().logs(request).await.unwrap().into_inner();
    let mut lines = Vec::new();
    loop {
        match stream.message().await {
            Ok(Some(line)) => lines.push(line),
            Ok(None) => return (lines, None),
            Err(status) => return (lines, Some(status)),
        }
    }
}

#[tokio::test]
async fn logs_come_from_all_nodes_and_an_unreachable_one_is_named() {
    let node = Node::first().await;
    let (mut workers, mut sessions) = (Vec::new(), Vec::new());
    for name in ["w1", "w2", "w3"] {
        let worker = node.join(name, Role::Worker).await;
        sessions.push(worker.session(&node).await.unwrap());
        workers.push(worker);
    }
    node.runs_on_all("web", &workers, &[]).await;
    // Before any connection to it exists; open ones would survive the drop.
    drop(workers.pop());
    let (all, end) = lines(&node, "web").await;
    let from: BTreeSet<_> = all.iter().map(|line| line.node_hostname.as_str()).collect();
    assert_eq!(from, ["w1", "w2"].into());
    for line in &all {
        let text = String::from_utf8(line.record.clone().unwrap().data).unwrap();
        assert!(text.ends_with(&format!(" of {}", line.task_id)), "{text}");
    }
    let end = end.expect("the dead node is named");
    assert_eq!(end.code(), Code::Unavailable, "{end:?}");
    assert!(end.message().contains("on node w3"), "{end:?}");

    let (of_task, end) = lines(&node, &all[0].task_id[..12]).await;
    assert!(end.is_none(), "{end:?}");
    assert_eq!(of_task.len(), 2);
    let request = wire!(ServiceLogsRequest { target: "nothing" });
    refused(node.services().logs(request).await, Code::NotFound);
}

#[tokio::test]
async fn followers_of_a_node_are_limited_and_leave_room_for_commands() {
    let node = Node::first().await;
    let workers = [node.join("w1", Role::Worker).await];
    let _session = workers[0].session(&node).await.unwrap();
    node.runs_on_all("web", &workers, &[]).await;
    let request = wire!(ServiceLogsRequest { target: "web", follow: true });
    let (mut followers, mut task) = (Vec::new(), String::new());
    for _ in 0..30 {
        let client = node.services();
        let follow = async |_| {
            let mut stream = client.clone().logs(request.clone()).await.unwrap().into_inner();
            (stream.message().await.unwrap().unwrap(), stream)
        };
        for (line, stream) in futures::future::join_all((0..100).map(follow)).await {
            assert!(line.record.unwrap().data.starts_with(b"out of"));
            followers.push(stream);
            task = line.task_id;
        }
    }
    assert_eq!(lines(&node, "web").await.1.unwrap().code(), Code::ResourceExhausted);
    node.containers().get(GetContainerRequest { container: task }).await.unwrap();
}
