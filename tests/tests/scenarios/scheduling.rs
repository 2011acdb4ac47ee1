//! Scheduled jobs, affinity and rebalancing, from the command line.

use std::time::Duration;

use weft_tests::{Lab, TIMEOUT, eventually};

use super::secrets::shell;

#[test]
fn a_job_runs_on_request_and_by_its_schedule_under_a_new_leader() {
    let lab = Lab::cluster_with_real_timers("schedule", 3, 0);
    let leader = eventually("there is a leader", TIMEOUT, || lab.leader(1));
    let sh = |script: &str| shell(&lab, leader % 3 + 1, script);
    let create = "weft service create --name dump --mount type=bind,src=$PWD/out,dst=/out";
    let command = "$IMAGE sh -c 'echo $A >>/out/runs; while test -e /out/hold; do sleep 1; done'";
    let create = |flags: &str| sh(&format!("mkdir -p out; {create} {flags} {command}"));
    create("--schedule @daily").refused(1, &["only a job", "replicated-job"]);
    create("--mode global-job --schedule '0 24 * * *'").refused(1, &["hour", "0 to 23"]);
    create("--mode global-job --time-zone UTC").refused(2, &["requires --schedule"]);
    // A February 29 that is a Sunday.
    let created = create("--mode replicated-job --schedule '0 3 29 2 */7' --time-zone asia/tokyo");
    assert!(created.stderr.contains("-02-29 03:00 JST"), "{created}");
    sh("weft service update --env-add A=asked dump; weft service ls")
        .prints(&["NEXT RUN", "never"]);
    sh("weft service run dump; weft service update --force dump").ok();
    assert_eq!(sh("cat out/runs").ok(), "asked\nasked");
    sh("touch out/hold; weft service run -d dump").ok();
    sh("weft service run dump").refused(1, &["has not ended", "--force"]);
    sh("rm out/hold").ok();
    eventually("the run ends", TIMEOUT, || sh("weft service ls").has("JST (complete)"));

    sh("weft service update --schedule '* * * * *' --env-add A=due dump").ok();
    lab.host(leader).kill9();
    eventually("the time comes", TIMEOUT + Duration::from_secs(60), || {
        sh("cat out/runs").has("due")
    });
    sh("weft service update --schedule none dump").ok();
    assert!(sh("weft service inspect dump").json()[0]["Spec"]["Schedule"].is_null());
}

#[test]
fn a_stack_is_placed_by_affinity_and_rebalanced() {
    let lab = Lab::cluster("affinity", 1, 2);
    let sh = |script: &str| shell(&lab, 1, script);
    let file = "
x-base: &base {image: IMAGE, command: sleep 1000, init: true, x-weft-drain-timeout: 0s}
services:
  web:
    <<: *base
    deploy: {replicas: 2, placement: {constraints: [service != db]}, update_config: {monitor: 1s}}
  db:
    <<: *base
    deploy: {placement: {constraints: [node.hostname==n1]}}
  dump:
    image: IMAGE
    command: 'true'
    deploy: {mode: replicated-job, placement: {constraints: [service==db]}}
    x-weft-schedule: 0 3 29 2 */7 # optional
    x-weft-prefer-near: node # optional
";
    std::fs::write(lab.dir().join("app.yml"), file.replace("IMAGE", &lab.image())).unwrap();
    let nodes = |args: &str| sh(&format!("weft service ps --format '{{{{.Node}}}}' {args}")).ok();
    let web = || nodes("-f desired-state=running app_web");
    sh("weft node update --availability pause n3; weft stack deploy -c app.yml app").ok();
    sh("weft service run app_dump; weft node update --availability active n3").ok();
    sh("weft service update --constraint-add service==dump app_db").refused(1, &["cycle"]);
    sh("weft service run app_web").refused(1, &["not a job"]);
    sh("weft service rebalance app_dump").refused(1, &["not replicated"]);

    assert_eq!(sh("weft service rebalance --plan app_web").ok(), "app_web.2  n2 -> n3");
    assert_eq!(web(), "n2\nn2");
    assert_eq!(sh("weft service rebalance app_web").ok(), "app_web.2  n2 -> n3");
    assert_eq!(web(), "n2\nn3");
    assert_eq!(sh("weft service rebalance app_web").ok(), "");

    sh("sed -i /optional/d app.yml; weft stack deploy -c app.yml app").ok();
    let spec = sh("weft service inspect --format '{{json .Spec}}' app_dump").ok();
    assert!(!spec.contains("Schedule") && !spec.contains("PreferNear"), "{spec}");
    assert_eq!(nodes("app_dump"), "n1");
}
