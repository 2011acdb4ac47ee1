//! Routes.

use jiff::{SignedDuration, Timestamp};
use weft_docker_types::text::time;
use weft_proto::v1;

use crate::condition::{Condition, Severity};

/// Longest time before the end of a certificate in which it is reported.
const NOTICE: SignedDuration = SignedDuration::from_hours(14 * 24);

/// Number and share of the answers with 5xx in a minute from which a route fails.
const FAILING: (u64, f64) = (5, 0.1);

/// Returns a condition if a route fails, or soon will.
pub fn condition(route: &v1::Route, now: Timestamp) -> Option<Condition> {
    failure(route).or_else(|| certificate_condition(route, now))
}

pub fn is_failing(counts: &v1::RequestCounts) -> bool {
    counts.errors >= FAILING.0 && counts.error_ratio() >= FAILING.1
}

pub fn failure(route: &v1::Route) -> Option<Condition> {
    let v1::RequestCounts { requests, errors, .. } =
        route.stats.as_ref()?.recent.filter(is_failing)?;
    Some(Condition {
        severity: Severity::Fault,
        text: format!(
            "{} answered {errors} of {requests} requests with 5xx in the last minute",
            route.url
        ),
        hint: format!("weft route logs --errors {}", route.spec.as_ref()?.name),
    })
}

/// Returns the rate, the shares of 4xx and 5xx, the median time and the 99th percentile.
pub fn figures(route: &v1::Route) -> [String; 5] {
    let Some(stats) = &route.stats else { return ["-"; 5].map(str::to_owned) };
    let Some(recent) = stats.recent.filter(|it| it.requests > 0) else {
        return ["0/s", "-", "-", "-", "-"].map(str::to_owned);
    };
    let share = |count: u64| format!("{:.1}%", 100.0 * count as f64 / recent.requests as f64);
    let rate = stats.requests_per_second;
    let rate = if rate < 10.0 { format!("{rate:.2}/s") } else { format!("{rate:.0}/s") };
    [
        rate,
        share(recent.client_errors),
        share(recent.errors),
        quantile(stats, 0.5),
        quantile(stats, 0.99),
    ]
}

/// Interpolates within the bucket, as Prometheus does.
fn quantile(stats: &v1::RouteStats, share: f64) -> String {
    let (mut rank, mut lower) =
        (share * stats.times.values().map(|it| *it as f64).sum::<f64>(), 0.0);
    for (upper, count) in stats.times.range(..u32::MAX).map(|(at, it)| (f64::from(*at), *it as f64))
    {
        if rank <= count {
            return format!("{}ms", (lower + (upper - lower) * rank / count.max(1.0)).ceil());
        }
        (rank, lower) = (rank - count, upper);
    }
    format!(">{lower}ms")
}

/// Says where a route leads, and for whom.
pub fn target_text(route: &v1::Route) -> String {
    let spec = route.spec.clone().unwrap_or_default();
    if !spec.redirect.is_empty() {
        return format!("redirect to {}", spec.redirect);
    }
    let guard = match (spec.allow.is_empty(), spec.basic_auth.is_empty()) {
        (true, true) => "",
        (false, true) => " (allow)",
        (true, false) => " (password)",
        (false, false) => " (allow, password)",
    };
    format!("{}:{}{guard}", route.service, spec.port)
}

/// Returns a condition if clients refuse the certificate of a route, or soon will.
pub fn certificate_condition(route: &v1::Route, now: Timestamp) -> Option<Condition> {
    let certificate = route.certificate.as_ref()?;
    let v1::RouteCertificate { secret, begins, expires, problem, .. } = certificate;
    let [begins, expires] = [begins, expires].map(|at| at.as_ref().and_then(time::timestamp));
    // An ordered certificate is renewed when a third of its life is left.
    let notice =
        begins.zip(expires).map(|(begins, end)| NOTICE.min(end.duration_since(begins) / 4));
    let mut text = certificate_text(Some(certificate), now);
    let severity = match expires.map(|end| end.duration_since(now)) {
        Some(left) if !left.is_positive() => Severity::Fault,
        _ if !problem.is_empty() && !secret.is_empty() => Severity::Fault,
        Some(left) if Some(left) < notice => {
            text =
                format!("expires in {}, valid {text}", time::human(left.as_secs()).to_lowercase());
            Severity::Short
        }
        _ if !problem.is_empty() => Severity::Short,
        _ => return None,
    };
    let hint = match secret.as_str() {
        "" => format!("weft route retry {}", route.spec.as_ref()?.name),
        secret => format!("cat fullchain.pem key.pem | weft secret update {secret} -"),
    };
    Some(Condition { severity, text: format!("certificate of {}: {text}", route.url), hint })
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
    use weft_docker_types::protobuf::ProtoTimestamp;

    use super::*;

    #[test]
    fn certificate_is_reported_before_and_after_its_end() {
        const DAY: i64 = 24 * 3600;
        let day = |day: i64| Some(ProtoTimestamp { seconds: day * DAY, nanos: 0 });
        for (life, today, problem, wanted) in [
            (90, 75, "", None),
            (90, 77, "", Some(Severity::Short)),
            (90, 91, "", Some(Severity::Fault)),
            (90, 1, "is not for servers", Some(Severity::Fault)),
            (6, 4, "", None),
            (6, 5, "", Some(Severity::Short)),
        ] {
            let (secret, problem) = ("tls".to_owned(), problem.to_owned());
            let certificate = Some(v1::RouteCertificate {
                secret,
                problem,
                begins: day(1),
                expires: day(1 + life),
                ..Default::default()
            });
            let now = Timestamp::from_second((1 + today) * DAY).unwrap();
            let found = condition(&v1::Route { certificate, ..Default::default() }, now);
            assert_eq!(found.map(|it| it.severity), wanted, "day {today} of {life}");
        }
    }
}
