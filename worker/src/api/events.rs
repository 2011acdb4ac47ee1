//! Service for the events of this daemon.

mod filter;

use std::{
    future,
    sync::Arc,
    time::{Duration, SystemTime},
};

use futures::{
    StreamExt as _, TryStreamExt as _,
    stream::{self, BoxStream},
};
use tokio::{sync::broadcast::Receiver, time::timeout};
use tonic::{Request, Response, Status};
use weft_proto::{
    convert::status::invalid,
    v1::{Event, EventsRequest, event_service_server::EventService},
    well_known::Timestamp,
};
use weft_worker_runtime::events;

use filter::Filter;

use super::Reply;

pub struct EventApi;

#[tonic::async_trait]
impl EventService for EventApi {
    type EventsStream = BoxStream<'static, Result<Event, Status>>;

    async fn events(&self, request: Request<EventsRequest>) -> Reply<Self::EventsStream> {
        let request = request.into_inner();
        let filter = Filter::parse(&request.filters).map_err(|error| invalid(&error))?;
        let (since, until) = (time(request.since), time(request.until));
        if until.is_some() && since > until {
            return Err(Status::invalid_argument("--since must not be later than --until"));
        }
        let (mut past, live) = events::subscribe();
        if since.or(until).is_none() {
            past.clear();
        }
        let wanted = move |event: &Arc<Event>| {
            let at = time(event.time);
            future::ready(at >= since && (until.is_none() || at <= until) && filter.matches(event))
        };
        let all = stream::iter(past)
            .map(Ok)
            .chain(stream::try_unfold(live, move |live| next(live, until)));
        Ok(Response::new(all.try_filter(wanted).map_ok(Arc::unwrap_or_clone).boxed()))
    }
}

fn time(stamp: Option<Timestamp>) -> Option<SystemTime> {
    stamp?.try_into().ok()
}

type Live = Receiver<Arc<Event>>;

async fn next(
    mut live: Live,
    until: Option<SystemTime>,
) -> Result<Option<(Arc<Event>, Live)>, Status> {
    let left = until
        .map_or(Duration::MAX, |until| until.duration_since(SystemTime::now()).unwrap_or_default());
    match timeout(left, live.recv()).await {
        Ok(Ok(event)) => Ok(Some((event, live))),
        Ok(Err(_)) => Err(Status::data_loss("events were lost because they were read too slowly")),
        Err(_) => Ok(None),
    }
}
