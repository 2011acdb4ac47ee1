//! A node's API, served and called within one test.

use std::{collections::BTreeMap, path::PathBuf, sync::Arc};

use tokio::{
    sync::{mpsc, watch},
    task::JoinSet,
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming, transport::Channel};
use weft_identity::{bind_unix, serve::server, unix_channel, unix_incoming};
use weft_model::{Assignments, TaskId};
use weft_proto::v1::{
    ExecRequest, ExecResponse,
    agent_service_client::AgentServiceClient,
    agent_service_server::AgentServiceServer,
    container_service_client::ContainerServiceClient,
    container_service_server::ContainerServiceServer,
    exec_request::{Request, Start},
    exec_response::Response,
};
use weft_worker::api::{AgentApi, ContainerApi, Sources};
use weft_worker::cluster::{Assigned, Source};
use weft_worker::images::{Images, Settings};
use weft_worker::network::reconciler::ReconcileStatus;
use weft_worker_runtime::{ContainerConfig, ContainerId, Image, Runtime, labels};

use crate::lab::{Lab, block_on};

/// Queued messages to the server.
const QUEUE: usize = 64;

/// Containers and their API behind a socket. `lab` is dropped last, since it removes the
/// containers.
pub struct TestNode {
    pub containers: ContainerServiceClient<Channel>,
    pub agent: AgentServiceClient<Channel>,
    pub assigned: watch::Sender<Assigned>,
    _server: JoinSet<()>,
    pub lab: Lab,
}

impl TestNode {
    /// Must be called within a runtime.
    pub fn new(name: &str) -> Self {
        let lab = Lab::new(name);
        let (assigned, receiver) = watch::channel((Source::None, Arc::new(Assignments::default())));
        let sources = Sources {
            runtime: Arc::new(lab.embedded.clone()),
            assigned: receiver,
            reconcile_status: watch::channel(ReconcileStatus::default()).1,
            state_dir: lab.state_dir(),
            local: None,
            images: Arc::new(
                Images::open(&lab.state_dir(), Settings::default()).expect("image store"),
            ),
            health: Arc::default(),
            links: None,
            firewalls: None,
            faults: None,
            traffic: None,
        };
        let socket = lab.dir.path().join("api.sock");
        let incoming = unix_incoming(bind_unix(&socket).expect("socket"));
        let serving = server()
            .add_service(ContainerServiceServer::new(ContainerApi::over(sources.clone())))
            .add_service(AgentServiceServer::new(AgentApi::over(sources)))
            .serve_with_incoming(incoming);
        let mut tasks = JoinSet::new();
        tasks.spawn(async { serving.await.expect("serving") });
        let channel = unix_channel(&socket);
        Self {
            containers: ContainerServiceClient::new(channel.clone()),
            agent: AgentServiceClient::new(channel),
            assigned,
            _server: tasks,
            lab,
        }
    }

    /// Returns the configuration of a task's container. `start` are the first hex digits of its ID.
    pub fn task(&self, start: &str, task_name: &str, args: &[&str]) -> ContainerConfig {
        let random = TaskId::from_bytes(rand::random()).to_string();
        let id = format!("{start}{}", &random[start.len()..]);
        let args = args.iter().map(|arg| (*arg).to_owned()).collect();
        let image = Image::Rootfs(self.lab.rootfs());
        let mut config = ContainerConfig::new(ContainerId::new(&*id).expect("id"), image, args);
        config.name = format!("{task_name}.{id}");
        let service = task_name.split('.').next().unwrap_or_default();
        config.spec.labels = BTreeMap::from([
            (labels::TASK_NAME.to_owned(), task_name.to_owned()),
            (labels::SERVICE_NAME.to_owned(), service.to_owned()),
            (labels::SERVICE_ID.to_owned(), "5e".repeat(32)),
        ]);
        config
    }

    /// Starts a session with the first message `first`.
    pub async fn session(&self, first: Request) -> Result<Session, Status> {
        let (requests, queue) = mpsc::channel(QUEUE);
        requests.send(ExecRequest { request: Some(first) }).await.expect("room");
        let mut client = self.containers.clone();
        let answers = client.exec(ReceiverStream::new(queue)).await?.into_inner();
        Ok(Session { requests: Some(requests), answers })
    }

    pub async fn start(&self, start: Start) -> Session {
        self.session(Request::Start(start)).await.expect("session")
    }

    /// Runs a command with this input until it exits.
    pub async fn run(&self, start: Start, input: &str) -> Result<ExecResult, Status> {
        let mut session = self.session(Request::Start(start)).await?;
        if !input.is_empty() {
            session.say(Request::Stdin(input.into())).await;
        }
        session.requests = None;
        session.rest().await
    }
}

/// Runs a test on a node with a container that sleeps, whose name the test gets.
pub fn with_sleeper(lab: &str, test: impl AsyncFnOnce(&TestNode, String)) {
    block_on(async {
        let node = TestNode::new(lab);
        let config = node.task("", "sleeper.1", &["sleep", "1000"]);
        let name = config.name.clone();
        node.lab.started(config).await;
        test(&node, name).await;
    });
}

/// Returns the request to run a command in `container`.
pub fn command(container: &str, args: &[&str]) -> Start {
    Start {
        container: container.to_owned(),
        args: args.iter().map(|arg| (*arg).to_owned()).collect(),
        ..Start::default()
    }
}

pub struct Session {
    /// Dropped to close the caller's side.
    pub requests: Option<mpsc::Sender<ExecRequest>>,
    pub answers: Streaming<ExecResponse>,
}

/// Received output and exit code of a session.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct ExecResult {
    pub started: u32,
    pub stdout: Vec<u8>,
    pub stderr: Vec<u8>,
    pub code: Option<i32>,
}

impl ExecResult {
    pub fn out(&self) -> String {
        String::from_utf8_lossy(&self.stdout).into_owned()
    }

    pub fn err(&self) -> String {
        String::from_utf8_lossy(&self.stderr).into_owned()
    }

    fn take(&mut self, answer: ExecResponse) {
        assert_eq!(self.code, None, "nothing comes after the exit code");
        match answer.response.expect("an answer says something") {
            Response::Started(_) => {
                assert_eq!((self.stdout.len(), self.stderr.len()), (0, 0), "the start comes first");
                self.started += 1;
            }
            Response::Stdout(data) => self.stdout.extend(data),
            Response::Stderr(data) => self.stderr.extend(data),
            Response::ExitCode(code) => self.code = Some(code),
        }
    }
}

impl Session {
    pub async fn say(&self, request: Request) {
        let requests = self.requests.as_ref().expect("not all is said");
        // If the session has ended, its responses show it.
        let _ = requests.send(ExecRequest { request: Some(request) }).await;
    }

    pub async fn rest(&mut self) -> Result<ExecResult, Status> {
        let mut result = ExecResult::default();
        while let Some(answer) = self.answers.message().await? {
            result.take(answer);
        }
        Ok(result)
    }

    /// Reads until standard output contains `text`.
    pub async fn until(&mut self, text: &str) -> ExecResult {
        let mut result = ExecResult::default();
        while !result.out().contains(text) {
            let answer = self.answers.message().await.expect("a session without mistakes");
            result.take(answer.unwrap_or_else(|| panic!("{text:?} never came: {result:?}")));
        }
        result
    }
}

/// Returns the processes in a container's pid namespace, except its first one.
pub fn guests(first: i32) -> Vec<PathBuf> {
    let namespace =
        std::fs::read_link(format!("/proc/{first}/ns/pid")).expect("the container runs");
    std::fs::read_dir("/proc")
        .expect("proc")
        .flatten()
        .map(|entry| entry.path())
        .filter(|path| {
            std::fs::read_link(path.join("ns/pid")).is_ok_and(|other| other == namespace)
        })
        .filter(|path| !path.ends_with(first.to_string()))
        .collect()
}

/// Returns the first process of the container with this name.
pub async fn first_pid(node: &TestNode, name: &str) -> i32 {
    let found = node.lab.embedded.list().await.expect("list");
    let named = |config: &ContainerConfig| config.name == name;
    let one = found.iter().find(|found| found.config.as_ref().is_some_and(named));
    one.and_then(|found| found.status.pid).expect("it runs")
}
