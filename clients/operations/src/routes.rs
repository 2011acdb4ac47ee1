//! Routes.

pub use weft_manager_health::certificate::certificate_text;
use weft_proto::v1;

/// Returns the numbers of requests that were given up, and of those that wait.
pub fn unanswered(route: &v1::Route) -> [String; 2] {
    match &route.stats {
        Some(stats) => [stats.abandoned, stats.waiting].map(|count| count.to_string()),
        None => ["-"; 2].map(str::to_owned),
    }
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
    let removed = if route.vacant { " (removed)" } else { "" };
    format!("{}:{}{guard}{removed}", route.service, spec.port)
}
