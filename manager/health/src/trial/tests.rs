//! Releases that replace their only task at once, with a look every second.

use super::*;
use crate::request::example;

/// Returns the second of the verdict. The release is complete when it is not in doubt after 5 seconds.
fn play(
    before: &[Request],
    probes: [u32; 2],
    visitors: impl Fn(u64) -> Vec<Request>,
) -> Option<u64> {
    let [old, new] =
        probes.map(|status| [example("probe", "/", status, if status == 499 { 4 } else { 0 })]);
    let mut trial = Trial::default();
    trial.observe(Stage::OnlyOld, before, &[], Time(0));
    trial.observe_probes(&old, &[], Time(0));
    for second in 0..60 {
        let now = Time((100 + second) * 1000);
        trial.observe(Stage::OnlyNew, &[], &visitors(second), now);
        trial.observe_probes(&[], &new, now);
        if trial.verdict(0.05).is_some() {
            return Some(second);
        }
        if second >= 5 && !trial.is_in_doubt(0.05, now) {
            return None;
        }
    }
    panic!("the trial does not end");
}

#[test]
fn quiet_site_is_judged_by_probes_that_the_old_release_passes() {
    let verdicts = [[200, 500], [404, 499], [200, 200], [500, 500], [499, 499], [1, 1]]
        .map(|probes| play(&[], probes, |_| Vec::new()));
    assert_eq!(verdicts, [Some(12), Some(8), None, None, None, None]);
}

#[test]
fn page_that_worked_is_judged_at_any_rate() {
    let before = [example("a", "/cart", 200, 0)];
    let at =
        |rate, status| play(&before, [200; 2], |_| vec![example("a", "/cart", status, 3); rate]);
    assert_eq!(
        [at(1, 500), at(1, 499), at(100, 500), at(100, 200)],
        [Some(9), Some(9), Some(0), None]
    );
    let waiting =
        |second| {
            Vec::from_iter((0..second).map(|began| Request {
                time: Time(began),
                ..example("a", "/cart", 0, second - began)
            }))
        };
    assert_eq!(play(&before, [200; 2], waiting), Some(13));
}

#[test]
fn one_stranger_takes_back_nothing_and_many_do() {
    let before = [example("a", "/search", 200, 0)];
    let crawler = |second| {
        Vec::from_iter((0..50).flat_map(|page| {
            [
                example("bot", "/search", 500, 0),
                example("bot", &format!("/{second}/{page}"), 500, 0),
            ]
        }))
    };
    assert_eq!(play(&before, [200; 2], crawler), None);
    let crowd =
        |_| Vec::from_iter((0..50).map(|client| example(&client.to_string(), "/new", 500, 0)));
    assert_eq!(play(&before, [200; 2], crowd), Some(0));
}

#[test]
fn long_poll_is_no_failure() {
    let before = [example("a", "/poll", 200, 0), example("a", "/poll", 499, 20)];
    assert_eq!(play(&before, [200; 2], |_| vec![example("a", "/poll", 499, 25); 10]), None);
}

#[test]
fn api_with_one_client_and_new_paths_is_judged() {
    let client = |second| vec![example("a", &format!("/orders/{second}"), 500, 0)];
    assert_eq!(play(&[example("a", "/orders/999", 200, 0)], [404; 2], client), Some(15));
}

#[test]
fn raised_share_holds_the_release_until_it_is_beyond_chance() {
    let visitor =
        |_| [500, 200, 200, 200, 200].map(|status| example("a", "/cart", status, 0)).to_vec();
    assert!(play(&vec![example("a", "/cart", 200, 0); 100], [200; 2], visitor) > Some(5));
}
