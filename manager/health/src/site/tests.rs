//! Days of a route, with a look every 5 seconds.

use Severity::{Critical, Unknown, Warning};

use super::*;
use crate::request::example;

/// Returns the severities that the route goes through in 5 minutes. Both functions get the second.
fn play(
    visitors: impl Fn(u64) -> Vec<Request>,
    first_page: impl Fn(u64) -> u32,
) -> Vec<Option<Severity>> {
    let mut site = Site::default();
    let mut severities = Vec::new();
    for second in (0..300).step_by(5) {
        let now = Time((100 + second) * 1000);
        site.observe((second..second + 5).flat_map(&visitors).collect(), now);
        if site.needs_probe(now) {
            let status = first_page(second);
            site.observe_probes(
                &[example("probe", "/", status, if status == 499 { 4 } else { 0 })],
                now,
            );
        }
        severities.push(site.judge(1, now).map(|(severity, _)| severity));
    }
    severities.dedup();
    severities
}

#[test]
fn dead_site_stays_a_problem_without_visitors_until_a_probe_passes() {
    for status in [500, 499] {
        let visitor = |second| Vec::from_iter((second == 10).then(|| example("a", "/", status, 3)));
        assert_eq!(play(visitor, |_| status), [None, Some(Critical)]);
        assert_eq!(
            play(visitor, |second| if second < 200 { status } else { 200 }),
            [None, Some(Critical), None]
        );
    }
}

#[test]
fn broken_page_is_unknown_without_visitors_until_one_succeeds() {
    let visitor = |second| match second {
        0 | 200 => vec![example("a", "/cart", 200, 0)],
        10..40 => vec![example("a", "/cart", 500, 0)],
        _ => Vec::new(),
    };
    assert_eq!(play(visitor, |_| 200), [None, Some(Critical), Some(Unknown), None]);
}

#[test]
fn every_fifth_failure_is_one_warning() {
    let visitor = |second| {
        vec![example("a", "/cart", if second < 200 && second % 5 == 2 { 500 } else { 200 }, 0)]
    };
    assert_eq!(play(visitor, |_| 200), [None, Some(Warning), Some(Unknown), None]);
}

#[test]
fn crawlers_and_long_polls_are_no_problem_even_if_the_first_page_always_fails() {
    let visitors = |second| {
        vec![
            example("a", "/api", 200, 0),
            example("crawler", &format!("/old/{second}"), 500, 0),
            example("b", "/never", 499, 30),
            example("c", "/poll", if second % 50 == 49 { 200 } else { 0 }, second % 50),
        ]
    };
    assert_eq!(play(visitors, |_| 200), [None]);
    assert_eq!(play(visitors, |_| 500), [None]);
}

#[test]
fn api_with_one_client_and_new_paths_fails_and_recovers() {
    for status in [500, 499] {
        let client = |second| {
            let path = format!("/orders/{second}");
            vec![if (10..200).contains(&second) {
                example("a", &path, status, 3)
            } else {
                example("a", &path, 200, 0)
            }]
        };
        assert_eq!(play(client, |_| 404), [None, Some(Warning), Some(Critical), None]);
    }
}

#[test]
fn broken_page_counts_however_rare_its_visits() {
    let shop = |second: u64| {
        let mut requests =
            Vec::from_iter((0..20).map(|client| example(&client.to_string(), "/", 200, 0)));
        requests.push(example("a", "/checkout", if second < 10 { 200 } else { 500 }, 0));
        requests
    };
    assert_eq!(play(shop, |_| 200), [None, Some(Warning)]);
    let rare = |second: u64| {
        Vec::from_iter(
            second.is_multiple_of(40).then(|| example(&second.to_string(), "/cart", 500, 0)),
        )
    };
    assert!(play(rare, |_| 200).contains(&Some(Critical)));
}

#[test]
fn site_that_has_never_answered_is_down_once_a_visitor_gives_up() {
    assert_eq!(play(|_| vec![example("a", "/", 0, 3)], |_| 499), [None]);
    assert_eq!(
        play(|_| vec![example("b", "/", 499, 5), example("a", "/", 0, 3)], |_| 499),
        [Some(Critical)]
    );
}

#[test]
fn next_leader_ends_a_problem_only_when_its_page_works() {
    let page = |status, seconds| vec![example("a", "GET shop/cart", status, seconds); 3];
    let now = Time(100_000);
    let mut first = Site::default();
    first.observe([page(200, 0), page(499, 3)].concat(), now);
    let mut next = Site::inherited(&first.judge(1, now).unwrap().1);
    for status in [200, 503, 200] {
        next.observe(vec![example("b", "GET shop/", status, 0); 3], now);
    }
    next.observe_no_tasks();
    next.observe_probes(&[example("probe", "GET shop/", 200, 0)], now);
    assert!(next.judge(1, now).is_some());
    next.observe(page(499, 3), now);
    assert!(next.judge(1, now).unwrap().0 >= Warning);
    next.observe(page(200, 0), now);
    assert_eq!(next.judge(1, now), None);
}

#[test]
fn slow_answers_neither_hide_a_hang_nor_end_it() {
    let visitor = |second| match second {
        0 => vec![example("a", "/", 200, 12)],
        1..20 => vec![example("a", "/", 200, 0)],
        20..50 => vec![example("a", "/", 499, 5)],
        _ => vec![example("a", "/", 200, 25)],
    };
    assert_eq!(play(visitor, |_| 499), [None, Some(Critical)]);
}

#[test]
fn page_without_visitors_does_not_hide_the_failure_of_another() {
    let visitor = |second| match second {
        0 => vec![example("a", "/cart", 200, 0), example("a", "/login", 200, 0)],
        10..40 => vec![example("a", "/cart", 500, 0)],
        200.. => vec![example("a", "/login", 500, 0)],
        _ => Vec::new(),
    };
    assert_eq!(play(visitor, |_| 200), [None, Some(Warning), Some(Unknown), Some(Critical)]);
}
