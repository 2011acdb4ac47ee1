//! Commands for the containers of tasks, forwarded to the task's node.

use std::{pin::Pin, sync::Arc, time::Duration};

use futures::{Stream, StreamExt as _, future, stream};
use tokio::sync::oneshot;
use tonic::{Code, Request, Status, Streaming, transport::Channel};
use weft_model::{Node, Task, object::NodeState};
use weft_proto::{
    convert::{
        environment::{Environment as _, HideEnvironment, shown_to},
        status::hinted,
    },
    v1::{
        AgentLogsRequest, ContainerLogsRequest, ExecRequest, ExecResponse, GetContainerRequest,
        GetContainerResponse, KillContainerRequest, KillContainerResponse, LogRecord,
        StopContainerRequest, StopContainerResponse,
        agent_service_client::AgentServiceClient,
        exec_request::{self, Start},
        task_container_service_server::TaskContainerService,
    },
};

use super::{Answer, Api};
use crate::{
    resolve,
    shared::{self, Reserved},
};

const SIGKILL: u32 = 9;
/// Timeout for the node's first answer, and for the caller's first message.
const ANSWER: Duration = Duration::from_secs(10);

type Messages<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// A task and the node that runs its container.
struct ContainerLocation {
    client: AgentServiceClient<Channel>,
    node: Arc<Node>,
    task: Arc<Task>,
    stream: shared::Stream,
}

impl Api {
    async fn locate(&self, text: &str) -> Result<ContainerLocation, Status> {
        let manager = self.manager()?;
        // Without a leader, use this manager's own state.
        let current = manager.current().await.ok();
        let state = current.clone().unwrap_or_else(|| manager.view());
        let task = resolve::task(&state, text)?;
        let Some(node) = task.node.and_then(|node| state.node(node)).map(Arc::clone) else {
            let why = task.stuck.as_ref().map_or("it is waiting for a node", |stuck| &stuck.reason);
            let message = format!("task {} has no container yet: {why}", task.name());
            let hint = format!("weft service ps {}", task.service_name);
            return Err(hinted(Code::FailedPrecondition, message, Some(&hint)));
        };
        let address = node.description.address.to_string();
        let reserved = manager.core.channels.reserve_node(&address, node.id);
        let Reserved { channel, stream } =
            reserved.map_err(|error| Status::internal(error.to_string()))?;
        let client = AgentServiceClient::new(channel);
        let location = ContainerLocation { client, node, task, stream };
        if current.is_some() && location.node.state == NodeState::Down {
            return Err(location.unreachable("the node is down"));
        }
        Ok(location)
    }
}

impl ContainerLocation {
    fn id(&self) -> String {
        self.task.id.to_string()
    }

    /// Awaits the node's first answer.
    async fn answer<T>(&self, call: impl Future<Output = Answer<T>>) -> Answer<T> {
        match tokio::time::timeout(ANSWER, call).await {
            Ok(answer) => answer.map_err(|status| self.refused(&status)),
            Err(_) => Err(self.unreachable(&format!("no answer for {ANSWER:?}"))),
        }
    }

    /// Passes on the node's messages, and keeps their stream reserved until they end.
    fn messages<T: Send + 'static>(self, messages: Streaming<T>) -> Messages<T> {
        let named = move |status: Status| {
            let _reserved = &self.stream;
            // A status that the node has sent has no source.
            match std::error::Error::source(&status) {
                Some(_) => self.unreachable(status.message()),
                None => status,
            }
        };
        messages.map(move |message| message.map_err(&named)).boxed()
    }

    fn refused(&self, status: &Status) -> Status {
        match status.code() {
            Code::Unavailable => self.unreachable(status.message()),
            _ => status.clone(),
        }
    }

    fn unreachable(&self, why: &str) -> Status {
        let (name, task) = (&self.node.description.hostname, self.task.name());
        let message = format!("task {task} runs on node {name}, which is unreachable: {why}");
        hinted(Code::Unavailable, message, Some(&format!("weft node inspect {name}")))
    }
}

#[tonic::async_trait]
impl TaskContainerService for Api {
    type LogsStream = Messages<LogRecord>;
    type ExecStream = Messages<ExecResponse>;

    async fn get(&self, request: Request<GetContainerRequest>) -> Answer<GetContainerResponse> {
        let (_, caller, request) = request.into_parts();
        let location = self.locate(&request.container).await?;
        let request = GetContainerRequest { container: location.id() };
        let mut answer = location.answer(location.client.clone().get_container(request)).await?;
        if let Some(container) = &mut answer.get_mut().container {
            container.node_id = location.node.id.to_string();
            container.node_hostname = location.node.description.hostname.clone();
            if caller.get::<HideEnvironment>().is_some() {
                container.hide_environment();
            }
        }
        Ok(answer)
    }

    async fn logs(&self, request: Request<ContainerLogsRequest>) -> Answer<Self::LogsStream> {
        let (_, caller, ContainerLogsRequest { container, follow, tail, since }) =
            request.into_parts();
        let location = self.locate(&container).await?;
        let address = location.node.description.address.to_string();
        self.manager()?.core.channels.admit_log(&address, location.node.id)?;
        let request = AgentLogsRequest { task_id: location.id(), follow, tail, since };
        let answer = location.answer(location.client.clone().logs(request)).await?;
        let shown = move |record: Result<_, _>| record.map(|record| shown_to(&caller, record));
        Ok(answer.map(|records| location.messages(records).map(shown).boxed()))
    }

    async fn stop(&self, request: Request<StopContainerRequest>) -> Answer<StopContainerResponse> {
        let request = request.into_inner();
        let location = self.locate(&request.container).await?;
        let request = StopContainerRequest { container: location.id(), ..request };
        // No timeout: stopping lasts as long as the container takes to exit, and a broken
        // connection is detected anyway.
        let answer = location.client.clone().stop_container(request).await;
        answer.map_err(|status| location.refused(&status))
    }

    async fn kill(&self, request: Request<KillContainerRequest>) -> Answer<KillContainerResponse> {
        let request = request.into_inner();
        let location = self.locate(&request.container).await?;
        let request = KillContainerRequest { container: location.id(), ..request };
        location.answer(location.client.clone().kill_container(request)).await
    }

    async fn exec(&self, request: Request<Streaming<ExecRequest>>) -> Answer<Self::ExecStream> {
        let mut requests = request.into_inner();
        let start = first(&mut requests).await?;
        let location = self.locate(&start.container).await?;
        let kill = ExecRequest { request: Some(exec_request::Request::Signal(SIGKILL)) };
        let kill = stream::iter((!start.detach).then_some(kill));
        let start = exec_request::Request::Start(Start { container: location.id(), ..start });
        let start = stream::iter([ExecRequest { request: Some(start) }]);
        // The call to the node lasts as long as its requests do, so they must end with the caller.
        let (is_heard, caller_left) = oneshot::channel::<()>();
        let requests = passed_on(requests).take_until(caller_left).chain(kill);
        let answer = location.answer(location.client.clone().exec(start.chain(requests))).await?;
        let held = move |answer| {
            let _is_heard = &is_heard;
            answer
        };
        Ok(answer.map(|answers| location.messages(answers).map(held).boxed()))
    }
}

/// Waits for the message that starts the command.
async fn first(requests: &mut Streaming<ExecRequest>) -> Result<Start, Status> {
    let message = tokio::time::timeout(ANSWER, requests.message()).await;
    let late = |_| Status::deadline_exceeded(format!("no command was started within {ANSWER:?}"));
    match message.map_err(late)??.and_then(|message| message.request) {
        Some(exec_request::Request::Start(start)) => Ok(start),
        Some(_) | None => Err(Status::invalid_argument("the first message must start a command")),
    }
}

/// Passes on the caller's further messages. If the caller disconnects, the stream stays pending
/// instead of ending: an end would look like the regular end of the command's input.
fn passed_on(requests: Streaming<ExecRequest>) -> impl Stream<Item = ExecRequest> + Send + 'static {
    requests.then(|request| async {
        match request {
            Ok(request) => request,
            Err(_) => future::pending().await,
        }
    })
}
