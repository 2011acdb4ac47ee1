//! Asks tasks for the first page of a route, as a visitor would. The requests are not counted.

use std::{
    future::poll_fn,
    net::{IpAddr, Ipv4Addr},
    pin::Pin,
    sync::Arc,
    time::{Duration, Instant, SystemTime},
};

use http::{
    Request,
    header::{ACCEPT, HOST, USER_AGENT},
};
use hyper::body::Body as _;
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;

use crate::{
    headers::{self, Origin},
    journal::{self, Entry},
    refusal::Refusal,
    table::Table,
    upload::Upload,
    upstream::{Failure, Task},
};

const PATIENCE: Duration = Duration::from_secs(4);
/// A body is read if it has a length up to this.
const BODY_MAX: u64 = 1 << 20;
const CLIENT: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Probe {
    pub route: String,
    /// IDs of tasks. Those that the route lacks get no entry in the answer.
    pub tasks: Vec<String>,
}

pub async fn run(table: Arc<Table>, probe: Probe) -> Vec<Entry> {
    let Some(target) = table.targets().find(|target| target.counter.name == probe.route) else {
        return Vec::new();
    };
    let mut requests = JoinSet::new();
    for (task, counter) in
        target.tasks.iter().filter(|(_, counter)| probe.tasks.contains(&counter.name))
    {
        let Some(request) = request(&probe.route, target.redirect) else { break };
        let entry = Entry {
            time: SystemTime::now(),
            route: probe.route.clone(),
            task: Some(counter.name.clone()),
            client: CLIENT,
            line: journal::line(&request),
            status: journal::WAITING,
            duration: Duration::ZERO,
        };
        requests.spawn(ask(Arc::clone(task), request, entry));
    }
    requests.join_all().await
}

fn request(route: &str, is_secure: bool) -> Option<Request<Upload>> {
    let (host, path) = route.split_once('/').unwrap_or((route, ""));
    let mut request = Request::get(format!("/{path}"))
        .header(HOST, host.replace('*', "www"))
        .header(USER_AGENT, "weft-probe")
        .header(ACCEPT, "*/*")
        .body(Upload::default())
        .ok()?;
    let origin = Origin::new(CLIENT, if is_secure { 443 } else { 80 }, is_secure).ok()?;
    let host = headers::check(&request).ok()?;
    headers::for_task(&mut request, &host, &origin).ok()?;
    Some(request)
}

async fn ask(task: Arc<Task>, request: Request<Upload>, entry: Entry) -> Entry {
    let began = Instant::now();
    let status =
        tokio::time::timeout(PATIENCE, fetch(task, request)).await.unwrap_or(journal::ABANDONED);
    Entry { status, duration: began.elapsed(), ..entry }
}

async fn fetch(task: Arc<Task>, request: Request<Upload>) -> u16 {
    let (mut response, _lease) = match task.send(request).await {
        Ok(answered) => answered,
        Err(Failure::Sent(_)) => return journal::NO_HTTP,
        Err(Failure::Unsent(_)) => return Refusal::Unreachable.status().as_u16(),
    };
    while response.size_hint().exact().is_some_and(|left| (1..=BODY_MAX).contains(&left)) {
        let Some(Ok(_)) = poll_fn(|context| Pin::new(&mut response).poll_frame(context)).await
        else {
            return Refusal::BadResponse.status().as_u16();
        };
    }
    response.status().as_u16()
}
