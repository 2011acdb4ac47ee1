//! Routes.

use jiff::Timestamp;
use weft_docker_types::text::time;
use weft_proto::v1;

/// Says how long the certificate of a route is valid, or why it is missing.
pub fn certificate_text(certificate: Option<&v1::RouteCertificate>, now: Timestamp) -> String {
    let Some(certificate) = certificate else { return "none".to_owned() };
    let v1::RouteCertificate { secret, expires, next_order, problem, .. } = certificate;
    let validity = expires.as_ref().and_then(time::timestamp).map(|end| {
        format!("{} {}", if end > now { "until" } else { "expired" }, end.strftime("%Y-%m-%d"))
    });
    let next = next_order.as_ref().and_then(time::timestamp).map(|at| {
        format!("; next order in {}", time::human(at.as_second() - now.as_second()).to_lowercase())
    });
    match (validity, problem.as_str(), next.unwrap_or_default()) {
        (Some(validity), ..) if !secret.is_empty() => format!("{validity} (secret {secret})"),
        (Some(validity), "", _) => validity,
        (Some(validity), _, next) => format!("{validity}; not renewed: {problem}{next}"),
        (None, "", _) => "ordering".to_owned(),
        (None, _, next) => format!("waiting: {problem}{next}"),
    }
}
