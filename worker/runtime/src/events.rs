//! Events of this daemon, for `weft events`.
//!
//! Like the log, they belong to the process: any part publishes them, and nothing depends on them.

use std::collections::VecDeque;
use std::sync::{Arc, LazyLock};
use std::time::SystemTime;

use parking_lot::Mutex;
use tokio::sync::broadcast;
use weft_model::spec::ContainerSpec;
use weft_proto::v1::Event;

/// Number of past events that are kept, and that a subscriber may fall behind.
const KEPT: usize = 1_024;

static PAST: Mutex<VecDeque<Arc<Event>>> = Mutex::new(VecDeque::new());
static LIVE: LazyLock<broadcast::Sender<Arc<Event>>> =
    LazyLock::new(|| broadcast::Sender::new(KEPT));

pub fn publish(kind: &str, action: &str, id: impl ToString, attributes: &[(&str, &str)]) {
    publish_in("local", kind, action, id.to_string(), attributes);
}

/// Publishes an event of a container, with its name, image and labels.
pub fn container(
    action: &str,
    id: impl ToString,
    name: &str,
    spec: &ContainerSpec,
    more: &[(&str, &str)],
) {
    let id = id.to_string();
    let labels = crate::labels::shown(&id, name, &spec.labels);
    let labels = labels.iter().map(|(key, value)| (key.as_str(), value.as_str()));
    let mut attributes: Vec<_> = labels.filter(|(key, _)| *key != crate::labels::RUN).collect();
    attributes.extend([("name", name), ("image", &spec.image)]);
    attributes.extend(more);
    publish("container", action, id, &attributes);
}

/// Publishes an event whose scope is `local` or `swarm`.
pub fn publish_in(scope: &str, kind: &str, action: &str, id: String, attributes: &[(&str, &str)]) {
    let mut past = PAST.lock();
    let event = Arc::new(Event {
        time: Some(SystemTime::now().into()),
        r#type: kind.to_owned(),
        action: action.to_owned(),
        id,
        attributes: attributes.iter().map(|&(key, value)| (key.into(), value.into())).collect(),
        scope: scope.to_owned(),
    });
    if past.len() == KEPT {
        past.pop_front();
    }
    past.push_back(Arc::clone(&event));
    // Fails if nobody listens.
    let _ = LIVE.send(event);
}

/// Returns the past events, and a receiver for exactly the later ones.
pub fn subscribe() -> (VecDeque<Arc<Event>>, broadcast::Receiver<Arc<Event>>) {
    let past = PAST.lock();
    (past.clone(), LIVE.subscribe())
}
