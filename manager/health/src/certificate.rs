//! The certificates of routes.

use jiff::{SignedDuration, Timestamp};
use weft_proto::{facts::time, v1};

use crate::{Problem, Severity, Subject};

/// Longest time before the end of a certificate in which it is reported.
const NOTICE: SignedDuration = SignedDuration::from_hours(14 * 24);

/// Returns a problem if clients refuse the certificate of a route, or soon will.
pub fn judge(route: &v1::Route, now: Timestamp) -> Option<Problem> {
    let certificate = route.certificate.as_ref()?;
    let v1::RouteCertificate { secret, begins, expires, problem, .. } = certificate;
    let [begins, expires] = [begins, expires].map(|at| at.as_ref().and_then(time::timestamp));
    // An ordered certificate is renewed when a third of its life is left.
    let notice =
        begins.zip(expires).map(|(begins, end)| NOTICE.min(end.duration_since(begins) / 4));
    let mut text = certificate_text(Some(certificate), now);
    let severity = match expires.map(|end| end.duration_since(now)) {
        Some(left) if !left.is_positive() => Severity::Critical,
        _ if !problem.is_empty() && !secret.is_empty() => Severity::Critical,
        Some(left) if Some(left) < notice => {
            text =
                format!("expires in {}, valid {text}", time::human(left.as_secs()).to_lowercase());
            Severity::Warning
        }
        _ if !problem.is_empty() => Severity::Warning,
        _ => return None,
    };
    let hint = match secret.as_str() {
        "" => format!("weft route retry {}", route.spec.as_ref()?.name),
        secret => format!("cat fullchain.pem key.pem | weft secret update {secret} -"),
    };
    let subject = Subject::new("route", &route.spec.as_ref()?.name);
    Some(subject.problem(
        "certificate",
        severity,
        format!("certificate of {}: {text}", route.url),
        hint,
    ))
}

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
    let has_expired = expires.as_ref().and_then(time::timestamp).is_some_and(|end| end <= now);
    if !secret.is_empty() && !problem.is_empty() && !has_expired {
        return format!("invalid: {problem}");
    }
    match (validity, problem.as_str(), next.unwrap_or_default()) {
        (Some(validity), ..) if !secret.is_empty() => format!("{validity} (secret {secret})"),
        (Some(validity), "", _) => validity,
        (Some(validity), _, next) => format!("{validity}; not renewed: {problem}{next}"),
        (None, "", _) => "ordering".to_owned(),
        (None, _, next) => format!("waiting: {problem}{next}"),
    }
}

#[cfg(test)]
mod tests {
    use weft_proto::well_known::Timestamp as ProtoTimestamp;

    use super::*;

    #[test]
    fn certificate_is_reported_before_and_after_its_end() {
        const DAY: i64 = 24 * 3600;
        let day = |day: i64| Some(ProtoTimestamp { seconds: day * DAY, nanos: 0 });
        for (life, today, problem, wanted) in [
            (90, 75, "", None),
            (90, 77, "", Some(Severity::Warning)),
            (90, 91, "", Some(Severity::Critical)),
            (90, 1, "is not for servers", Some(Severity::Critical)),
            (6, 4, "", None),
            (6, 5, "", Some(Severity::Warning)),
        ] {
            let secret = "tls".to_owned();
            let problem = problem.to_owned();
            let certificate = Some(v1::RouteCertificate {
                secret,
                problem,
                begins: day(1),
                expires: day(1 + life),
                ..Default::default()
            });
            let now = Timestamp::from_second((1 + today) * DAY).unwrap();
            let found = judge(
                &v1::Route { certificate, spec: Some(Default::default()), ..Default::default() },
                now,
            );
            assert_eq!(found.map(|it| it.severity), wanted, "day {today} of {life}");
        }
    }
}
