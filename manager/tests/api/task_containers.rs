//! Tests of commands for a task's container, which managers forward to its node.

use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Request};
use weft_model::spec::Role;
use weft_proto::v1::{
    ExecRequest, GetContainerRequest, KillContainerRequest,
    exec_request::{Request as Said, Start},
    exec_response::Response as Answer,
    task_container_service_client::TaskContainerServiceClient,
};

use crate::support::{Node, refused, refused_for, wire};

fn start(container: &str) -> ExecRequest {
    let start = Start { container: container.to_owned(), ..Default::default() };
    ExecRequest { request: Some(Said::Start(start)) }
}

#[tokio::test]
async fn any_manager_reaches_a_tasks_container_on_its_node() {
    let node = Node::first().await;
    let other = node.join("m2", Role::Manager).await;
    let sessions = (other.session(&node).await.unwrap(), node.session(&node).await.unwrap());
    let mut workers =
        vec![node.join("w1", Role::Worker).await, node.join("w2", Role::Worker).await];
    let of_workers =
        (workers[0].session(&node).await.unwrap(), workers[1].session(&node).await.unwrap());
    node.runs_on_all("web", &workers, &[]).await;
    let state = node.manager().view();
    let task = state.tasks().find(|task| task.node == Some(workers[0].id)).unwrap();
    let away = state.tasks().find(|task| task.node == Some(workers[1].id)).unwrap();
    let (name, id) = (task.name(), task.id.to_string());
    // Before any connection to it exists; open ones would survive the drop.
    drop(workers.pop());

    for manager in [&node, &other] {
        let mut client = manager.containers();
        for container in [name.clone(), id.clone(), id[..12].to_owned(), task.container_name()] {
            let found = client.get(GetContainerRequest { container }).await.unwrap().into_inner();
            let found = found.container.unwrap();
            assert_eq!((found.id, found.node_hostname), (id.clone(), "w1".to_owned()));
        }
        let kill =
            KillContainerRequest { container: name.clone(), signal: 10, ..Default::default() };
        let killed = client.kill(kill).await.unwrap().into_inner();
        assert_eq!(killed.container_id, format!("{id} 10"));
        let logs = wire!(ContainerLogsRequest { container: name.clone() });
        let mut lines = client.logs(logs).await.unwrap().into_inner();
        let line = lines.message().await.unwrap().unwrap().data;
        assert_eq!(line, format!("out of {id}").into_bytes());

        let (says, requests) = mpsc::channel(4);
        says.send(start(&name)).await.unwrap();
        let answers = client.exec(Request::new(ReceiverStream::new(requests))).await.unwrap();
        let mut answers = answers.into_inner();
        let mut next = async || answers.message().await.unwrap().unwrap().response.unwrap();
        assert_eq!(next().await, Answer::Stderr(id.clone().into_bytes()));
        for (said, answer) in [
            (Said::Stdin(b"typed".to_vec()), Answer::Stdout(b"typed".to_vec())),
            (Said::StdinClosed(true), Answer::ExitCode(7)),
            (Said::Signal(2), Answer::ExitCode(2)),
        ] {
            says.send(ExecRequest { request: Some(said) }).await.unwrap();
            assert_eq!(next().await, answer);
        }
    }

    let mut client = node.containers();
    let none = client.get(wire!(GetContainerRequest { container: "nothing.1" })).await;
    refused(none, Code::NotFound);
    let mut from_worker = TaskContainerServiceClient::new(workers[0].channel_to(&node));
    let denied = from_worker.exec(tokio_stream::iter([start(&name)])).await;
    refused(denied, Code::PermissionDenied);
    let lost = client.exec(tokio_stream::iter([start(&away.name())])).await;
    refused_for(lost, Code::Unavailable, "runs on node w2");
    drop((sessions, of_workers));
}
