//! Caller of the managers. It repeats each call with the same request ID until the result is known.

use std::time::Duration;

use rand::{RngExt as _, rngs::StdRng};
use tonic::Status;
use weft_model::NodeId;
use weft_proto::v1::RotateKeyRequest;

use super::{
    HOSTS,
    expected::{Entries, ExpectedState},
    ids::{CLIENTS, HostId, host_name},
    message::{Answer, Call, LocalCall, LocalReply, Message, Reply, Response, is_retryable},
    net::Net,
    trace::Trace,
};

const TIMEOUT: Duration = Duration::from_secs(3);
/// Delay between two attempts.
pub(super) const RETRY: Duration = Duration::from_millis(200);

pub(super) enum Outcome {
    Done(Response),
    Refused { status: Status, tries: u32 },
}

pub(super) struct Caller {
    /// Name in the trace.
    pub(super) name: String,
    pub(super) net: Net,
    pub(super) trace: Trace,
    pub(super) expected: ExpectedState,
    pub(super) random: StdRng,
    /// Number of calls so far.
    calls: u64,
    /// Manager that responded last.
    manager: HostId,
}

impl Caller {
    pub(super) fn new(
        name: &str,
        net: Net,
        trace: Trace,
        expected: ExpectedState,
        random: StdRng,
    ) -> Self {
        Self { name: name.to_owned(), net, trace, expected, random, calls: 0, manager: 1 }
    }

    pub(super) fn new_request_id(&mut self) -> String {
        self.calls += 1;
        format!("{}-request-{:06}", self.name, self.calls)
    }

    /// Calls the managers until the result is known.
    pub(super) async fn call(&mut self, what: &str, body: impl Fn(String) -> Call) -> Outcome {
        let request = self.new_request_id();
        self.call_as(request, what, body).await
    }

    /// Calls the managers with a given request ID, which may have been used before.
    pub(super) async fn call_as(
        &mut self,
        request: String,
        what: &str,
        body: impl Fn(String) -> Call,
    ) -> Outcome {
        self.note(format!("{what}?"));
        let mut tries = 0;
        loop {
            tries += 1;
            match self.attempt(body(request.clone())).await {
                Some(Ok(response)) => {
                    self.note(format!("{what}: done, tries {tries}"));
                    self.count(tries, |entries| entries.acknowledged += 1);
                    return Outcome::Done(response);
                }
                Some(Err(status)) if !is_retryable(status.code()) => {
                    self.note(format!("{what}: refused, tries {tries}: {}", status.message()));
                    self.count(tries, |entries| entries.refused += 1);
                    return Outcome::Refused { status, tries };
                }
                Some(Err(_)) | None => {
                    self.manager = self.random.random_range(1..=HOSTS);
                    tokio::time::sleep(RETRY).await;
                }
            }
        }
    }

    /// Rotates the key of a host. This is rejected if the node has not reported a key yet.
    pub(super) async fn rotate_key(&mut self, host: HostId, node: NodeId) {
        let what = format!("rotate the key of {}", host_name(host));
        let node = node.to_string();
        let call =
            |request_id| Call::RotateKey(RotateKeyRequest { node: node.clone(), request_id });
        let _ = self.call(&what, call).await;
    }

    async fn attempt(&self, body: Call) -> Option<Reply> {
        let message = |call| Message::Api { call, client: CLIENTS, hops: 0, body };
        match self.net.ask(CLIENTS, self.manager, message).answer(TIMEOUT).await {
            Some(Answer::Api(reply)) => Some(reply),
            Some(Answer::Raft(_) | Answer::Local(_) | Answer::Taken | Answer::Refused) | None => {
                None
            }
        }
    }

    /// Calls the daemon of a host until the result is known. Returns whether the call succeeded.
    pub(super) async fn call_daemon(&mut self, host: HostId, what: &str, body: &LocalCall) -> bool {
        self.note(format!("{what}?"));
        let mut tries = 0;
        loop {
            tries += 1;
            let message = |call| Message::Local { call, body: body.clone() };
            match self.net.ask(CLIENTS, host, message).answer(TIMEOUT).await {
                Some(Answer::Local(LocalReply::Done)) => {
                    self.note(format!("{what}: done, tries {tries}"));
                    self.count(tries, |entries| entries.acknowledged += 1);
                    return true;
                }
                Some(Answer::Local(LocalReply::Refused(why))) => {
                    self.note(format!("{what}: refused, tries {tries}: {why}"));
                    self.count(tries, |entries| entries.refused += 1);
                    return false;
                }
                Some(
                    Answer::Local(LocalReply::Retry)
                    | Answer::Api(_)
                    | Answer::Raft(_)
                    | Answer::Taken
                    | Answer::Refused,
                )
                | None => tokio::time::sleep(RETRY).await,
            }
        }
    }

    fn count(&self, tries: u32, count: impl FnOnce(&mut Entries)) {
        let mut entries = self.expected.lock();
        entries.retried += u64::from(tries > 1);
        count(&mut entries);
    }

    pub(super) fn pick(&mut self, count: usize) -> Option<usize> {
        (count > 0).then(|| self.random.random_range(0..count))
    }

    pub(super) fn note(&self, what: impl std::fmt::Display) {
        self.trace.note(&self.name, what);
    }

    pub(super) fn violated(&self, what: impl std::fmt::Display) {
        self.trace.violated(&self.name, what);
    }
}
