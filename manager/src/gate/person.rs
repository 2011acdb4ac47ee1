//! The calls of people and their programs: who acts, on which task, and what the record gets.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures::{StreamExt as _, stream};
use http::{HeaderMap, Request};
use http_body_util::{BodyStream, StreamBody};
use tonic::{Code, Status, body::Body};
use weft_model::{
    Rejected, State, stack,
    team::{Deed, Grant},
};
use weft_proto::convert::{access, status::refused, team};

use super::{CallTarget, Caller, Credential, Holder, Origin, Rule, Users};
use crate::{admit::Permission, audit::AuditLog, resolve, shared::Actor};

/// The largest message of gRPC.
const MESSAGE_MAX: usize = 4 << 20;
/// A flag for compression, and the length.
const PREFIX: usize = 5;
const FIRST_MESSAGE: Duration = Duration::from_secs(10);
/// Methods of the leader that change nothing, but hand out keys.
const REVEALING: [&str; 3] = ["Backup", "JoinToken", "UnlockKey"];
/// Methods for administrators that only look, or that are a step of a recorded one.
const UNRECORDED: [&str; 15] = [
    "Complete",
    "Resolve",
    "ListVolumes",
    "List",
    "Read",
    "Flows",
    "Doctor",
    "Links",
    "Probe",
    "StatPath",
    "Top",
    "Diff",
    "Privileges",
    "PutLayer",
    "Renew",
];

tokio::task_local! {
    /// Set while a handler runs. `Api::manager` copies it to the handle that the handler works with.
    pub(crate) static ACTOR: Option<Arc<Actor>>;
}

/// Returns the name of a caller in the record; nodes have none.
pub(super) fn name(origin: &Origin, state: Option<&State>) -> Option<String> {
    match &origin.credential {
        Credential::Local => {
            let node = origin.asked.and_then(|id| state?.node(id));
            Some(node.map_or_else(
                || "root".to_owned(),
                |it| format!("root@{}", it.description.hostname),
            ))
        }
        Credential::Certificate { holder: Holder::Client | Holder::Reader, name, .. } => {
            Some(format!("cert:{name}"))
        }
        // The ID begins with the name, which the state no longer has after a removal.
        Credential::Certificate { holder: Holder::User, name, .. } => {
            Some(name.rsplit_once('.')?.0.to_owned())
        }
        Credential::Certificate { .. } | Credential::Former { .. } | Credential::Nothing => None,
    }
}

/// A call that is recorded once its answer begins.
pub(super) struct Call {
    pub log: Arc<AuditLog>,
    pub user: String,
    pub rule: &'static Rule,
    pub subject: String,
}

impl Rule {
    fn method(&self) -> &'static str {
        self.path.rsplit('/').next().unwrap_or_default()
    }

    /// Returns the kind of object, and what the method does with it.
    pub(super) fn kind_and_verb(&self) -> (&'static str, &'static str) {
        match self.path.trim_start_matches("/weft.v1.").rsplit_once("Service/").unwrap_or_default()
        {
            ("VolumeBackup", verb) => ("Volume", verb),
            parts => parts,
        }
    }

    /// Clients try such methods to find out what a name means, and expect refusals.
    pub(super) fn only_looks(&self) -> bool {
        self.callers.admit(&Caller::Reader(String::new()))
            || self.callers.admit(&Caller::Anonymous)
            || UNRECORDED.contains(&self.method())
    }

    /// The changes of the leader are recorded from the Raft log.
    pub(super) fn is_recorded(&self) -> bool {
        !self.only_looks()
            && (self.place != CallTarget::Leader || REVEALING.contains(&self.method()))
    }
}

impl Call {
    pub(super) fn finish(self, answer: &HeaderMap, state: Option<&State>) {
        let status = Status::from_header_map(answer).filter(|it| it.code() != Code::Ok);
        let detail = match &status {
            Some(status) if status.code() == Code::PermissionDenied => status.message().to_owned(),
            None if self.rule.is_recorded() => String::new(),
            _ => return,
        };
        let (kind, verb) = self.rule.kind_and_verb();
        // The offer of an image is a step of a deployment, or of sending it.
        if status.is_none() && verb == "Offer" && self.subject.is_empty() {
            return;
        }
        // Clients try a node's own containers first. Their next call, for a task, is recorded.
        if status.is_some() && kind == "Container" && ["Exec", "Stop", "Kill"].contains(&verb) {
            return;
        }
        let service = state
            .and_then(|it| resolve::service(it, &self.subject).ok())
            .filter(|it| ["Service", "Route"].contains(&kind) || it.spec.name == self.subject);
        let kind = if ["TaskContainer", "Runtime", "PortForward", "Traffic"].contains(&kind) {
            "Container"
        } else {
            kind
        };
        let task = state
            .filter(|_| kind == "Container")
            .and_then(|it| resolve::task(it, &self.subject).ok());
        let stack = state.and_then(|state| match (&task, &service) {
            (Some(task), _) => state.stack_of(task),
            (None, Some(service)) => stack::name(&service.spec.labels),
            (None, None) => Some(&*self.subject).filter(|it| !state.stack_history(it).is_empty()),
        });
        let (action, stack) =
            (format!("{kind} {verb}").to_lowercase(), stack.unwrap_or_default().to_owned());
        let object = task
            .map(|it| it.name())
            .or(service.map(|it| it.spec.name.clone()))
            .unwrap_or(self.subject);
        self.log.add_call(self.user, Deed { action, object, stack, detail }, status.is_some());
    }
}

/// Returns what the first message of a request is about, and leaves the request as it was.
pub(super) async fn subject(request: &mut Request<Body>) -> String {
    let (mut body, mut frames, mut bytes) =
        (BodyStream::new(std::mem::take(request.body_mut())), Vec::new(), Vec::new());
    let end = |bytes: &[u8]| {
        bytes
            .first_chunk::<PREFIX>()
            .map(|[_, length @ ..]| PREFIX + u32::from_be_bytes(*length) as usize)
    };
    let read = async {
        while end(&bytes).is_none_or(|end| bytes.len() < end && end <= MESSAGE_MAX) {
            let Some(frame) = body.next().await else { break };
            let data = frame
                .as_ref()
                .ok()
                .and_then(|it| it.data_ref())
                .filter(|it| !it.is_empty())
                .cloned();
            frames.push(frame);
            let Some(data) = data else { break };
            bytes.extend_from_slice(&data);
        }
    };
    let _ = tokio::time::timeout(FIRST_MESSAGE, read).await;
    *request.body_mut() = Body::new(StreamBody::new(stream::iter(frames).chain(body)));
    let message = end(&bytes).and_then(|end| bytes.get(PREFIX..end)).filter(|_| bytes[0] == 0);
    message.and_then(|it| team::subject(request.uri().path(), it)).unwrap_or_default()
}

pub(super) fn check_task(
    rule: &Rule,
    grant: &Arc<Grant>,
    state: &State,
    subject: &str,
) -> Result<(), Status> {
    if rule.users == Users::OnIds {
        return check_ids(grant, state, subject);
    }
    let Users::OnTask(right) = rule.users else { return Ok(()) };
    let task = resolve::task(&state.seen_by(grant), subject)?;
    // A node would look for any other name among all of its containers.
    if rule.place == CallTarget::Named && task.id.to_string() != subject {
        return Err(Status::not_found("a user names a container by the whole ID of its task"));
    }
    let what = match task.container.privilege() {
        _ if !grant.allows(right, state.stack_of(&task)) => {
            let stack = state.stack_of(&task).unwrap_or_default();
            let hint = format!(
                "an administrator can allow it: weft user update NAME {} {stack}",
                right.flag()
            );
            return Err(refused(&Rejected::NotGranted {
                what: format!("do that to {}", task.name()),
                hint,
            }));
        }
        Some(what) => format!("enter or stop {}, because it may {what}", task.name()),
        None => return Ok(()),
    };
    Err(refused(&Rejected::NotGranted { what, hint: "ask an administrator".to_owned() }))
}

/// `ids` is empty for a request that could not be read, and for one about the node itself.
fn check_ids(grant: &Grant, state: &State, ids: &str) -> Result<(), Status> {
    let may_read = |id: &str| {
        let service = id.parse().ok().and_then(|id| state.service(id));
        let task = id.parse().ok().and_then(|id| state.task(id));
        let stack = service
            .and_then(|service| stack::name(&service.spec.labels))
            .or_else(|| state.stack_of(task?));
        grant.allows(weft_model::team::Right::Read, stack)
    };
    if ids.split(',').all(may_read) {
        return Ok(());
    }
    let what = "see the figures of nodes and other stacks".to_owned();
    Err(refused(&Rejected::NotGranted { what, hint: "only an administrator may".to_owned() }))
}

/// Reads the name that a call shares with the others of its release.
pub(super) fn batch(headers: &HeaderMap) -> Result<String, Status> {
    const LENGTH_MAX: usize = 64;
    let Some(value) = headers.get(access::BATCH) else { return Ok(String::new()) };
    value.to_str().ok().filter(|text| text.len() <= LENGTH_MAX).map(str::to_owned).ok_or_else(
        || {
            let text = format!("{}: expected at most {LENGTH_MAX} ASCII characters", access::BATCH);
            Status::invalid_argument(text)
        },
    )
}

/// Reads what a call asks for explicitly.
pub(super) fn permissions(headers: &HeaderMap) -> Result<BTreeSet<Permission>, Status> {
    let lists = headers.get_all(access::ALLOW).iter().map(|list| list.to_str().unwrap_or("?"));
    let words = lists.flat_map(|list| list.split(',')).map(str::trim).filter(|it| !it.is_empty());
    let permission = |word| match word {
        access::OPEN_ACCESS => Ok(Permission::OpenAccess),
        access::OVERWRITE_SECRETS => Ok(Permission::OverwriteSecrets),
        access::SHARE_VOLUMES => Ok(Permission::ShareVolumes),
        _ => Err(Status::invalid_argument(format!(
            "{}: expected {}, {} or {}",
            access::ALLOW,
            access::OPEN_ACCESS,
            access::OVERWRITE_SECRETS,
            access::SHARE_VOLUMES
        ))),
    };
    words.map(permission).collect()
}
