//! Cache of responses to calls with a request ID: a retry gets the first response.

use std::{
    any::type_name,
    collections::VecDeque,
    hash::{DefaultHasher, Hash as _, Hasher as _},
    sync::Arc,
};

use parking_lot::Mutex;
use tokio::sync::OnceCell;
use tonic::Status;
use weft_model::Rejected;
use weft_proto::{Message, convert::status::refused};

use super::internal;
use super::own::named;

const ANSWERS_MAX: usize = 1_024;

/// The cached responses. They are lost when the daemon ends.
#[derive(Default)]
pub struct RetryCache(Mutex<VecDeque<Answer>>);

struct Answer {
    id: String,
    /// Hash of the request.
    digest: u64,
    /// Empty while the call runs, and after it has failed.
    bytes: Arc<OnceCell<Vec<u8>>>,
}

impl RetryCache {
    /// Runs `call`, or returns the response of an earlier call with the same ID. Without an ID,
    /// always runs it.
    ///
    /// # Errors
    /// Any error of the call, which a retry then repeats, and the reuse of an ID for another
    /// request.
    pub async fn once<Q: Message, A: Message + Default>(
        &self,
        id: &str,
        request: &Q,
        call: impl Future<Output = Result<A, Status>>,
    ) -> Result<A, Status> {
        if named(id)?.is_none() {
            return call.await;
        }
        let answer = self.answer(id, request)?;
        let call = || async { Ok::<_, Status>(call.await?.encode_to_vec()) };
        let bytes = answer.get_or_try_init(call).await?;
        A::decode(bytes.as_slice()).map_err(internal)
    }

    fn answer<Q: Message>(&self, id: &str, request: &Q) -> Result<Arc<OnceCell<Vec<u8>>>, Status> {
        let mut hasher = DefaultHasher::new();
        (type_name::<Q>(), request.encode_to_vec()).hash(&mut hasher);
        let digest = hasher.finish();
        let mut answers = self.0.lock();
        if let Some(known) = answers.iter().find(|known| known.id == id) {
            let same = known.digest == digest;
            return same
                .then(|| known.bytes.clone())
                .ok_or_else(|| refused(&Rejected::OtherRequest));
        }
        if answers.len() >= ANSWERS_MAX {
            answers.pop_front();
        }
        let bytes = Arc::default();
        answers.push_back(Answer { id: id.to_owned(), digest, bytes: Arc::clone(&bytes) });
        Ok(bytes)
    }
}

#[cfg(test)]
mod tests {
    use tonic::Code;
    use weft_proto::v1::{KillContainerRequest, KillContainerResponse};

    use super::*;

    #[tokio::test]
    async fn successful_call_runs_once_and_failed_call_is_retried() {
        let answers = RetryCache::default();
        let request = |signal| KillContainerRequest { signal, ..Default::default() };
        let call = |id: &'static str, signal, answer: Result<&'static str, Status>| {
            let answer = answer.map(|id| KillContainerResponse { container_id: id.to_owned() });
            let (answers, request) = (&answers, request(signal));
            async move {
                let done = answers.once(id, &request, async { answer }).await;
                done.map(|answer| answer.container_id).map_err(|status| status.code())
            }
        };
        const ID: &str = "0123456789abcdef";
        assert_eq!(call(ID, 1, Err(Status::internal(""))).await, Err(Code::Internal));
        assert_eq!(call(ID, 1, Ok("first")).await.as_deref(), Ok("first"));
        assert_eq!(call(ID, 1, Ok("second")).await.as_deref(), Ok("first"));
        assert_eq!(call(ID, 2, Ok("other")).await, Err(Code::InvalidArgument));
        assert_eq!(call("", 1, Ok("third")).await.as_deref(), Ok("third"));
        assert_eq!(call("short", 1, Ok("")).await, Err(Code::InvalidArgument));
    }
}
