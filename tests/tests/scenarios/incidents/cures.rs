//! The ways out of what hangs or is full.

use std::{fs, thread, time::Duration};

use weft_tests::TIMEOUT;

use super::stage::{Stage, hang_share};

#[test]
fn every_request_has_an_outcome() {
    let stage = Stage::new(1, 0);
    let site = stage.site("web", "");
    site.set_mode("hang");
    assert_eq!(site.get("/cart", Duration::from_secs(2)), None);
    stage.shows("route logs --errors", "GET /cart 499");
    thread::scope(|scope| {
        scope.spawn(|| site.get("/cart", TIMEOUT * 2));
        stage.shows("route stats --format {{.Abandoned}},{{.Waiting}}", "1,1");
        stage.shows("top", "problem: http://web.test");
        site.run("kill web.1");
    });
    site.weft("route create --replace --no-tls --timeout 25h web.test web:80")
        .refused(1, &["at most 24h"]);
    site.run("route create -d --replace --no-tls --timeout 500ms web.test web:80");
    weft_tests::eventually("the timeout applies", TIMEOUT, || {
        site.get("/cart", Duration::from_secs(3))
            .filter(|status| *status == 504)
            .ok_or("no 504".to_owned())
    });
    site.set_mode("");
    site.await_answer();
    stage.shows("top", "are healthy");
}

#[test]
fn job_and_share_that_hang_can_be_given_up() {
    let stage = Stage::new(1, 0);
    let host = stage.lab.host(1);
    stage.weft("service create --job-timeout 1s $image true").refused(1, &["only to a job"]);
    stage.weft("service create -d --init --name job --mode replicated-job --restart-condition none $image sleep 1000").ok();
    stage.shows("service ps --format {{.CurrentState}} job", "Running");
    stage.weft("pause job.1").ok();
    stage.shows("top", "job.1 is paused");
    stage.weft("unpause job.1").ok();
    stage.weft("service update -d --job-timeout 2s job").ok();
    stage.shows("top", "job.1 failed: task: timeout after 2s");

    hang_share(&stage, host);
    stage.weft("service create -d --init --name files --mount type=bind,src=$dir/share,dst=/m $image sleep 1000").ok();
    stage.shows("top", "share, whose file system does not answer");
    stage.weft("service update --mount-rm /m files").ok();
    host.stop();
    let log = fs::read_to_string(host.log()).unwrap();
    assert!(
        log.lines().any(|line| ["a task has failed", "job.1", "n1", "timeout"]
            .iter()
            .all(|word| line.contains(word))),
        "{log}"
    );
}

#[test]
fn release_passes_over_a_node_with_a_read_only_disk() {
    let stage = Stage::new(1, 1);
    stage.weft("service create --init --name web --replicas 2 --update-parallelism 0 --update-monitor 1s $image sleep 1000").ok();
    stage.lab.host(2).break_disk();
    stage.weft("service update --env-add RELEASE=2 web").ok();
    assert_eq!(
        stage.weft("service ps -f desired-state=running --format {{.Node}} web").ok(),
        "n1\nn1"
    );
    stage.shows("top", "problem: node n2 cannot start tasks");
}

#[test]
fn full_manager_restarts_tasks_and_removes_the_culprit() {
    let stage = Stage::new(1, 1);
    stage.weft("service create --init --name web --restart-delay 1s --constraint node.role==worker $image sleep 1000").ok();
    stage
        .weft("service create --init --name hog --constraint node.role==manager $image sleep 1000")
        .ok();
    stage.lab.host(1).leave_free(80);
    for size in ["1M", "4k"] {
        let filled = stage.weft(&format!("exec hog dd if=/dev/zero of=/{size} bs={size}"));
        assert!(filled.stderr.contains("No space"), "{filled}");
    }
    stage.weft("service create -d $image true").refused(1, &["disk"]);
    stage.weft("kill web.1").ok();
    stage.shows("service ps web", "Failed");
    stage.shows("service ls -f name=web --format {{.Replicas}}", "1/1");
    stage.weft("service rm hog").ok();
    stage.shows("top", "are healthy");
}
