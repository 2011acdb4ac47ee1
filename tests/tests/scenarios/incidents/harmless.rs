//! Days on which the owner must hear nothing, and no release may be taken back.

use std::{thread, time::Duration};

use weft_tests::{Host, stays};

use super::{
    TOLD_WITHIN, play_all,
    releases::JUDGED,
    stage::{Site, Stage},
};

struct Day {
    name: &'static str,
    /// Requests of a visitor each second.
    rate: u32,
    events: fn(&Site<'_>),
}

const RELEASE: &str = "service update --env-add RELEASE=2 @";

const TABLE: &[Day] = &[
    Day { name: "release", rate: 10, events: |site| site.run(RELEASE) },
    Day {
        name: "release-with-a-gap",
        rate: 2,
        events: |site| site.run("service update --update-order stop-first --env-add RELEASE=2 @"),
    },
    Day {
        name: "cold-start",
        rate: 0,
        events: |site| site.run("service update --env-add MODE=cold @"),
    },
    Day {
        name: "canary",
        rate: 2,
        events: |site| {
            site.run("service scale @=2; service update --pause-after 1 --env-add RELEASE=2 @")
        },
    },
    Day {
        name: "rollback-by-hand",
        rate: 2,
        events: |site| site.run("service update --env-add RELEASE=2 @; service rollback @"),
    },
    Day { name: "scaled-to-zero", rate: 2, events: |site| site.run("service scale @=0") },
    Day {
        name: "crawler",
        rate: 1,
        events: |site| release_during(site, |round| crawl(site, round)),
    },
    Day {
        name: "long-poll",
        rate: 1,
        events: |site| {
            release_during(site, |_| assert_eq!(site.get("/poll", TOLD_WITHIN), Some(200)))
        },
    },
    Day {
        name: "closed-tabs",
        rate: 0,
        events: |site| {
            release_during(site, |_| assert_eq!(site.get("/poll", Duration::from_secs(2)), None))
        },
    },
    Day { name: "nightly-job", rate: 0, events: nightly_job },
    Day { name: "one-crash", rate: 2, events: |site| site.run("kill @.1") },
    Day { name: "reboot", rate: 2, events: reboot },
];

/// Repeats `round` for as long as an alert would take.
fn release_during(site: &Site<'_>, round: impl Fn(u32) + Sync) {
    thread::scope(|scope| {
        scope.spawn(|| {
            site.run(
                "service update --update-monitor 30s --drain-timeout 30s --env-add RELEASE=2 @",
            )
        });
        let mut rounds = 0;
        stays("the clients go on", TOLD_WITHIN, || {
            rounds += 1;
            round(rounds);
            Ok(())
        });
    });
}

fn crawl(site: &Site<'_>, round: u32) {
    for (path, status) in
        [("/old".to_owned(), 500), (format!("/old/{round}"), 500), (format!("/{round}.php"), 404)]
    {
        assert_eq!(site.get(&path, TOLD_WITHIN), Some(status));
    }
}

fn nightly_job(site: &Site<'_>) {
    site.stage.weft("service create --name dump --mode replicated-job --schedule @yearly --job-timeout 2m --constraint node.role==manager $image sleep 45").ok();
    site.run("service run dump");
}

fn reboot(site: &Site<'_>) {
    site.host(2).stop();
    Host::cut_power(&[site.host(2)]);
    stays_silent(site.stage);
    site.host(2).start();
}

fn stays_silent(stage: &Stage) {
    stays("no alert comes", TOLD_WITHIN, || {
        stage.webhook.alerts().first().map_or(Ok(()), |alert| Err(alert.text.clone()))
    });
}

#[test]
#[ignore = "soak: waits for alerts that must not come"]
fn days_pass_without_alert_or_rollback() {
    let stage = Stage::new(1, 1);
    play_all(
        TABLE,
        |day| day.name,
        |day| {
            let site = stage.site(day.name, &format!("{JUDGED} --constraint node.role==manager"));
            site.visited("/cart", day.rate, |_| {
                (day.events)(&site);
                stays_silent(&stage);
            });
        },
    );
    stage.shows("top", "are healthy");
}
