//! Releases whose tasks run and pass their checks, but fail their visitors.

use std::{
    fs,
    time::{Duration, Instant},
};

use super::{
    play_all,
    stage::{Site, Stage},
};

pub const JUDGED: &str =
    "--max-error-ratio 0.05 --update-order start-first --update-failure-action rollback";

/// Returns the time until the command has failed, and the old release serves alone.
fn take_back(stage: &Stage, mode: &str, rate: u32) -> Duration {
    let name = format!("s-{mode}-{rate}");
    let site = stage.site(&name, JUDGED);
    site.visited("/cart", rate, |_| {
        let began = Instant::now();
        site.weft(&format!("service update -q --env-add MODE={mode} @"))
            .refused(1, &["rolled back", "new release", ".test/"]);
        assert_eq!(site.get("/cart", Duration::from_secs(10)), Some(200));
        began.elapsed()
    })
}

#[test]
#[ignore = "soak: has a time limit"]
fn bad_release_is_taken_back_within_30_seconds_at_any_rate() {
    let stage = Stage::new(1, 0);
    for (rate, modes) in [
        (0, &["500", "hang"][..]),
        (1, &["500", "hang", "cart-500", "cart-hang"]),
        (100, &["500", "hang"]),
    ] {
        play_all(
            modes,
            |mode| mode,
            |mode| {
                let time = take_back(&stage, mode, rate);
                eprintln!("{mode} at {rate}/s: taken back in {time:.0?}");
                assert!(time < Duration::from_secs(30));
            },
        );
    }
}

#[test]
#[ignore = "soak: takes over half a minute"]
fn quiet_release_is_probed_and_the_history_blames_it() {
    let stage = Stage::new(1, 0);
    let site = Site { stage: &stage, name: "shop" };
    let up = |variable: &str| {
        let text = format!(
            "services: {{web: {{image: '{}', init: true, command: site, environment: [MODE_FILE=/modes/shop, {variable}],
               volumes: ['{}/modes:/modes:ro'], x-weft-routes: [{{name: shop.test, port: 80, tls: false}}],
               deploy: {{update_config: {{monitor: 1s}}}}}}}}",
            stage.lab.image(),
            stage.lab.dir().display()
        );
        fs::write(stage.lab.dir().join("shop.yml"), text).unwrap();
        stage.weft("compose -f $dir/shop.yml -p shop up -d")
    };
    let history = || stage.weft("stack history --format {{.State}} shop").ok().replace('\n', " ");
    up("RELEASE=1").ok();
    up("MODE=hang").refused(1, &["rolled back: GET shop.test/ gets no answer"]);
    assert_eq!(history(), "replaced failed current");
    site.await_answer();

    // The old release fails too, so there is nothing to return to.
    site.set_mode("500");
    up("RELEASE=3").refused(1, &["route shop.test", "gets 500"]);
    up("MODE=ok").ok();
    assert_eq!(history(), "replaced failed replaced failed current");
    assert!(stage.webhook.alerts().iter().any(|alert| alert.subject == "rollback shop_web"));
}
