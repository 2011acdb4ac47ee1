//! Completes the errors that leave the gate, so that each has a reason.

use http::Response;
use tonic::{Code, Status, body::Body};
use weft_proto::convert::{details, status::hinted};

/// Adds the reason for its code to an error without details, and shortens its message to what a
/// header can take.
pub(super) fn with_some_reason(mut response: Response<Body>) -> Response<Body> {
    let status = Status::from_header_map(response.headers());
    let bare = |status: &Status| status.code() != Code::Ok && status.details().is_empty();
    if let Some(status) = status.filter(bare) {
        // Libraries refuse details whose copy of the message differs.
        let explained = details::with_default_reason(hinted(status.code(), status.message(), None));
        let explained = explained.into_http::<Body>();
        for header in [details::HEADER, "grpc-message"] {
            if let Some(value) = explained.headers().get(header) {
                response.headers_mut().insert(header, value.clone());
            }
        }
    }
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_details_repeat_the_message() {
        let explained = with_some_reason(Status::unavailable("no way through").into_http());
        let status = Status::from_header_map(explained.headers()).expect("an error");
        assert_eq!(details::info(&status).reason, "UNAVAILABLE");
        assert_eq!(status.message(), "no way through");
        assert!(String::from_utf8_lossy(status.details()).contains("no way through"));
    }
}
