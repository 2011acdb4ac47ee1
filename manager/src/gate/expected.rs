//! Refuses the calls that are meant for another cluster.

use http::HeaderMap;
use tonic::{Code, Status};
use weft_proto::convert::{details::with_reason, reason::Reason, status::hinted};

/// Header with the ID of the cluster that the caller expects.
const HEADER: &str = "weft-cluster";

/// Checks a call of the method at `path`. `own` returns the ID of this node's cluster.
pub(super) fn check(
    path: &str,
    headers: &HeaderMap,
    own: impl FnOnce() -> Option<String>,
) -> Result<(), Status> {
    let Some(expected) = headers.get(HEADER) else { return Ok(()) };
    let expected = String::from_utf8_lossy(expected.as_bytes());
    let found = match (own(), path.strip_prefix("/weft.v1.ClusterService/")) {
        (Some(own), _) if own == expected => return Ok(()),
        // With these, a client finds out where it is, and sets up a new host.
        (_, Some("Info")) | (None, Some("Init" | "Join" | "Restore")) => return Ok(()),
        (Some(own), _) => format!("cluster {own:.12}"),
        (None, _) => "no cluster".to_owned(),
    };
    tracing::debug!(path, %expected, "refused a call for another cluster");
    let message = format!("the call is for cluster {expected:.12}, but this host is in {found}");
    let hint = "if the host was set up anew: weft context update --adopt CONTEXT";
    Err(with_reason(hinted(Code::PermissionDenied, message, Some(hint)), Reason::OtherCluster))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gate::rules::RULES;

    #[test]
    fn other_hosts_only_tell_who_they_are_or_enter_a_cluster() {
        let mut headers = HeaderMap::new();
        headers.insert(HEADER, "staging".parse().unwrap());
        let passed = |own: Option<&str>| {
            let paths = RULES.iter().map(|rule| rule.path);
            let passed =
                paths.filter(|path| check(path, &headers, || own.map(str::to_owned)).is_ok());
            Vec::from_iter(passed.filter_map(|path| path.rsplit('/').next()))
        };
        assert_eq!(passed(Some("staging")).len(), RULES.len());
        assert_eq!(passed(Some("production")), ["Info"]);
        assert_eq!(passed(None), ["Init", "Join", "Info", "Restore"]);
    }
}
