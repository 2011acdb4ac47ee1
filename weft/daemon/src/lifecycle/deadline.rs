//! Calls of a joining node to a manager, with a deadline and with hints for their errors.

use std::time::Duration;

use tonic::{Code, Status};
use weft_identity::HostPort;
use weft_proto::convert::{details::with_reason, reason::Reason, status::hinted};

use crate::refusal::{causes, invalid};

/// Timeout for each call to the manager when joining.
const JOIN_DEADLINE: Duration = Duration::from_secs(10);

pub(super) async fn with_deadline<T>(
    remote: &HostPort,
    call: impl Future<Output = Result<tonic::Response<T>, Status>>,
) -> Result<tonic::Response<T>, Status> {
    let unreachable = |why: String| {
        hinted(
            Code::Unavailable,
            format!("cannot reach a manager at {remote}: {why}"),
            Some(
                "check that the daemon runs there, that it is a manager, and that its port is open: \
                 weft doctor there tells how. From its own private network, use its private address; \
                 behind an HTTP proxy, set HTTPS_PROXY",
            ),
        )
    };
    match tokio::time::timeout(JOIN_DEADLINE, call).await {
        Ok(Err(status)) if weft_identity::is_other_root(&status) => Err(with_reason(
            invalid(
                format!(
                    "the root certificate of the cluster at {remote} does not match the join token"
                ),
                "the token belongs to another cluster or is older than the last root certificate rotation; get a new one on \
             a manager: weft cluster join-token worker|manager",
            ),
            Reason::OtherRoot,
        )),
        Ok(Err(status)) if weft_identity::is_clock_error(&status) => {
            let why =
                weft_identity::connect_error(&status).map(ToString::to_string).unwrap_or_default();
            Err(hinted(
                Code::FailedPrecondition,
                why,
                Some("set the time of this host, or the manager's"),
            ))
        }
        Ok(Err(status)) if status.code() == Code::Unavailable || status.code() == Code::Unknown => {
            Err(unreachable(causes(&status)))
        }
        Ok(result) => result,
        Err(_) => Err(unreachable("no answer".to_owned())),
    }
}
