//! The task service.

use tonic::{Request, Response};
use weft_proto::{
    convert::{environment::shown_to, task::task as to_wire},
    v1::{
        GetTaskRequest, GetTaskResponse, ListTasksRequest, ListTasksResponse,
        task_service_server::TaskService,
    },
};

use super::{Answer, Api, origin_of, pages};
use crate::resolve;

#[tonic::async_trait]
impl TaskService for Api {
    async fn list(&self, request: Request<ListTasksRequest>) -> Answer<ListTasksResponse> {
        let asked = origin_of(&request)?.asked;
        let state = self.manager()?.current().await?;
        let ListTasksRequest { service, node, page_size, page_token } = request.get_ref();
        let given = |text: &str| !text.is_empty();
        let service = given(service).then(|| resolve::service(&state, service)).transpose()?;
        let node = given(node).then(|| resolve::node(&state, node, asked)).transpose()?;
        let tasks: Box<dyn Iterator<Item = _>> = match (&service, &node) {
            (Some(service), _) => Box::new(state.tasks_of(service.id)),
            (None, Some(node)) => Box::new(state.tasks_on(node.id)),
            (None, None) => Box::new(state.tasks()),
        };
        let wanted =
            tasks.filter(|task| node.as_ref().is_none_or(|node| task.node == Some(node.id)));
        let page = (*page_size, page_token.as_str());
        let (tasks, next_page_token) =
            pages::page(wanted, |task| task.id.to_string(), page, |task| to_wire(&state, task))?;
        let tasks = shown_to(request.extensions(), tasks);
        Ok(Response::new(ListTasksResponse { tasks, next_page_token }))
    }

    async fn get(&self, request: Request<GetTaskRequest>) -> Answer<GetTaskResponse> {
        let state = self.manager()?.current().await?;
        let task = resolve::task(&state, &request.get_ref().task)?;
        let task = shown_to(request.extensions(), Some(to_wire(&state, &task)));
        Ok(Response::new(GetTaskResponse { task }))
    }
}
