//! Incidents and harmless days, as a visitor and a webhook see them.

mod cures;
mod elections;
mod harmless;
mod nodes;
mod releases;
mod services;
mod stage;

use std::{
    thread,
    time::{Duration, Instant},
};

use stage::{Site, Stage};
use weft_tests::{eventually, stays};

const TOLD_WITHIN: Duration = Duration::from_secs(60);
/// Time without visitors in which no all-clear may come. It is longer than any window of the edge.
const DESERTED: Duration = Duration::from_secs(80);
/// A restart may be at the end of its back-off, and then has to prove itself.
const RESOLVED_WITHIN: Duration = Duration::from_secs(240);

struct Incident {
    /// Also the name of its site.
    name: &'static str,
    /// Of `service create`.
    flags: &'static str,
    strike: fn(&Site<'_>),
    hits_visitors: bool,
    /// Words of the alert.
    cause: &'static str,
    mend: fn(&Site<'_>),
}

impl Incident {
    const OUTAGE: Self = Self {
        name: "",
        flags: "",
        strike: |_| {},
        hits_visitors: true,
        cause: "",
        mend: |site| site.set_mode(""),
    };
    const THREAT: Self = Self { hits_visitors: false, ..Self::OUTAGE };

    /// `subject` is a part of the alert's subject.
    fn play(&self, stage: &Stage, subject: &str) {
        let site = stage.site(self.name, self.flags);
        let open = || {
            Vec::from_iter(
                stage.webhook.open().into_iter().filter(|alert| alert.subject.contains(subject)),
            )
        };
        let alert = site.visited("/cart", 2, |visits| {
            visits.await_success();
            (self.strike)(&site);
            let began = Instant::now();
            let alert = eventually("the cause is told", TOLD_WITHIN, || {
                open()
                    .into_iter()
                    .find(|alert| alert.text.contains(self.cause))
                    .ok_or_else(|| format!("{:#?}", open()))
            });
            eprintln!(
                "{}: told after {:.0?}, {} failed visits: {}",
                self.name,
                began.elapsed(),
                visits.failures(),
                alert.text
            );
            assert!(!self.hits_visitors || visits.failures() > 0, "no visitor has failed");
            alert
        });
        let is_open = || open().iter().any(|other| other.id == alert.id);
        stays("no all-clear comes", DESERTED, || {
            is_open().then_some(()).ok_or_else(|| alert.text.clone())
        });
        (self.mend)(&site);
        site.visited("/cart", 2, |_| {
            eventually("the end is told", RESOLVED_WITHIN, || {
                (!is_open()).then_some(()).ok_or_else(|| stage.weft("top").to_string())
            });
        });
    }
}

/// Plays the rows of a table at once, each in a thread of its name. `WEFT_ROW` selects one.
fn play_all<T: Sync>(rows: &[T], name: impl Fn(&T) -> &str, play: impl Fn(&T) + Sync) {
    let selected = std::env::var("WEFT_ROW").ok();
    thread::scope(|scope| {
        for row in
            rows.iter().filter(|row| selected.as_ref().is_none_or(|selected| selected == name(row)))
        {
            thread::Builder::new()
                .name(name(row).to_owned())
                .spawn_scoped(scope, || play(row))
                .expect("a thread");
        }
    });
}
