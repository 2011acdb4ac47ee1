//! The containers of a project live as they do in Compose.

use weft_tests::{Lab, TIMEOUT, eventually};

use super::{project, project_in, sh};

fn until_ok(lab: &Lab, script: &str) -> String {
    eventually(script, TIMEOUT, || sh(lab, script).text())
}

#[test]
#[ignore = "soak: a further case"]
fn unhealthy_members_keep_running_and_reach_each_other() {
    let lab = project(
        "compose-ready",
        "
x-member: &member
  <<: *base
  entrypoint: [httpd, -f, -h, /data]
  healthcheck: {test: 'wget -qO- http://$$PEER/imported', interval: 200ms, retries: 1}
services:
  one: {<<: *member, environment: {PEER: two}}
  two: {<<: *member, environment: {PEER: one}}
  app: {<<: *base, depends_on: {one: {condition: service_healthy}}}
",
    );
    sh(&lab, "weft compose up --no-wait").ok();
    until_ok(&lab, "test $(weft compose ps | grep -c 'not ready') = 2");
    sh(&lab, "weft compose ps app").prints(&["Pending"]);
    sh(&lab, "for key in one two; do weft compose exec $key touch /data/imported; done").ok();
    sh(&lab, "weft compose up").ok();
    assert_eq!(sh(&lab, "weft compose ps -aq").ok().lines().count(), 3);
}

#[test]
#[ignore = "soak: a further case"]
fn container_keeps_its_files_until_it_is_recreated() {
    let lab = project(
        "compose-restart",
        "
services:
  db: *base
  app:
    <<: *base
    depends_on: [db]
    deploy: {restart_policy: {condition: any, delay: 100ms}, update_config: {monitor: 100ms}}
",
    );
    sh(&lab, "weft compose up; weft compose exec db touch /mark").ok();
    sh(&lab, "weft compose exec app sh -c 'hostname >/mark; touch /data/mark'").ok();
    let first = sh(&lab, "weft compose ps -q app").ok();
    let is_same = "weft compose exec app sh -c 'hostname | cmp - /mark'";
    for step in ["weft compose restart", "weft kill $(weft compose ps -q app)"] {
        let before = sh(&lab, "weft compose ps -q app").ok();
        sh(&lab, step).ok();
        until_ok(&lab, &format!("test $(weft compose ps -q app) != {before}; {is_same}"));
    }
    let hostname = sh(&lab, "weft compose exec app hostname").ok();
    until_ok(&lab, &format!("weft compose exec db ping -c1 -W1 {hostname}"));
    sh(&lab, &format!("weft cp compose.yaml {first}:/")).refused(1, &["in use by container"]);
    sh(&lab, &format!("weft rm $(weft ps -aq --filter status=exited); {is_same}")).ok();

    sh(&lab, "weft compose up --force-recreate app; weft compose exec db ls /mark").ok();
    sh(&lab, "weft compose exec app sh -c 'test ! -e /mark && test -e /data/mark'").ok();

    sh(&lab, "weft compose down").ok();
    let layers = lab.host(1).state_dir().join("shared-layers");
    until_ok(&lab, &format!("rmdir {}", layers.display()));
}

#[test]
#[ignore = "soak: a further case"]
fn one_off_command_shares_only_the_named_volumes() {
    let lab = project(
        "compose-run",
        "
services:
  db: {<<: *base, volumes: [/scratch, 'named:/named']}
volumes: {named: }
",
    );
    sh(&lab, "weft compose up; weft compose exec db touch /data/mark /scratch/mark /named/mark")
        .ok();
    let found = sh(&lab, "weft compose run db find /data /scratch /named -name mark").ok();
    assert_eq!(found, "/named/mark");
    until_ok(&lab, "test $(weft volume ls -q | wc -l) = 3");
}

#[test]
#[ignore = "soak: a further case"]
fn stopped_containers_keep_their_files_until_rm() {
    let lab = project(
        "compose-stop",
        "
services:
  db: *base
  app: {<<: *base, depends_on: [db]}
",
    );
    sh(&lab, "weft compose up; weft compose exec db touch /mark").ok();
    for start in ["start app", "up", "restart"] {
        sh(&lab, "weft compose stop; weft service ls").prints(&["0/0 (stopped)"]);
        assert_eq!(sh(&lab, "weft ps -q").ok(), "");
        sh(&lab, &format!("weft compose cp compose.yaml db:/sent; weft compose {start}")).ok();
        sh(&lab, "weft compose exec db sh -c 'ls /mark && rm /sent'").ok();
    }
    until_ok(&lab, "weft compose exec app ping -c1 -W1 myapp-db-1");
    assert_eq!(sh(&lab, "weft stack history --format '{{.Release}}' myapp").ok(), "1");
    let job = sh(&lab, "weft compose run -d db cat").ok();
    sh(&lab, "weft compose stop db; weft compose rm -f").prints(&["No stopped containers"]);
    sh(&lab, &format!("weft service rm {job}")).ok();
    sh(&lab, "echo n | weft compose rm; weft service inspect myapp_db; weft compose rm -f").ok();
    assert_eq!(sh(&lab, "weft service ls --format '{{.Name}}'").ok(), "myapp_app");
}

#[test]
#[ignore = "soak: a further case"]
fn one_off_command_has_the_present_files_and_releases_nothing() {
    let lab = project(
        "compose-files-run",
        "
services:
  app: {<<: *base, environment: [WORD], volumes: ['./sql:/sql:ro', 'out:/out']}
  other: {<<: *base, volumes: ['./sql:/sql:ro']}
volumes: {out: }
",
    );
    sh(&lab, "mkdir sql; echo 1 >sql/step; echo WORD=old >.env; weft compose up").ok();
    let tasks = sh(&lab, "weft compose ps -q").ok();
    let show = "app sh -c 'echo $WORD $(cat /sql/step)'";
    assert_eq!(
        sh(&lab, &format!("echo 2 >sql/step; echo WORD=new >.env; weft compose run {show}")).ok(),
        "new 2"
    );
    let job = sh(
        &lab,
        "weft compose run -d app sh -c 'until test -e /out/go; do sleep 0.1; done; echo late'",
    )
    .ok();
    sh(&lab, "weft compose exec app touch /out/go").ok();
    until_ok(&lab, &format!("weft service logs {job} | grep late"));
    assert_eq!(sh(&lab, "weft compose ps -q").ok(), tasks);
    sh(&lab, "echo 23 >sql/step; weft compose restart 2>&1").prints(&["myapp_app keeps the files"]);
    assert_eq!(sh(&lab, &format!("weft compose exec {show}")).ok(), "old 1");
    sh(&lab, "weft compose up; weft compose exec other grep 2 /sql/step").ok();
}

#[test]
#[ignore = "soak: a further case"]
fn up_and_start_run_a_replica_that_has_exited() {
    let lab = project(
        "compose-exited",
        "
services:
  app:
    <<: *base
    entrypoint: [sh, -c, 'until rm /quit; do sleep 0.1; done']
    deploy: {replicas: 2}
",
    );
    sh(&lab, "weft compose up; weft compose exec --index 2 app touch /mark").ok();
    let other = "weft ps -q --filter name=myapp_app.1";
    let before = sh(&lab, other).ok();
    for start in ["up", "start"] {
        // A copy fails if its task ends meanwhile.
        sh(&lab, "weft compose cp --index 2 compose.yaml app:/copy").ok();
        sh(&lab, "weft compose exec -d --index 2 app mv /copy /quit").ok();
        until_ok(&lab, "weft service ls | grep 1/2");
        sh(&lab, &format!("weft compose {start}; weft compose exec --index 2 app ls /mark")).ok();
    }
    assert_eq!(sh(&lab, other).ok(), before);
    sh(&lab, "weft compose exec --index 3 app true").refused(1, &["container #3"]);
    sh(&lab, "weft compose stop; weft node update --availability drain n1").ok();
    sh(&lab, "weft compose up --no-wait 2>&1").prints(&["loses the files outside its volumes"]);
}

#[test]
#[ignore = "soak: a further case"]
fn stop_does_not_vouch_for_a_node_that_is_down() {
    let lab = project_in(
        Lab::cluster("compose-lost", 1, 1),
        "
services:
  db: {<<: *base, deploy: {placement: {constraints: [node.role==worker]}}}
",
    );
    sh(&lab, "weft compose up").ok();
    lab.host(2).kill9();
    let stop = sh(&lab, "weft compose stop");
    stop.warns(&["may still run"]);
    assert_eq!(stop.stdout, "");
}

#[test]
fn one_off_command_waits_until_its_migration_has_succeeded() {
    let lab = project(
        "compose-gate",
        "
services:
  migrate: {<<: *base, entrypoint: [ls, /out/fixed], volumes: ['out:/out']}
  test: {<<: *base, depends_on: {migrate: {condition: service_completed_successfully}}}
volumes: {out: }
",
    );
    for _ in 0..2 {
        sh(&lab, "! weft compose run test true 2>&1").prints(&["myapp_migrate.1 failed"]);
    }
    sh(&lab, "weft compose run --entrypoint touch migrate /out/fixed; weft compose run test true")
        .ok();
}
