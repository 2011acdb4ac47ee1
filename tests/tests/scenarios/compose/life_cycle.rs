//! The containers of a project live as they do in Compose.

use weft_tests::{Lab, TIMEOUT, eventually};

use super::{project, sh};

fn until_ok(lab: &Lab, script: &str) -> String {
    eventually(script, TIMEOUT, || sh(lab, script).text())
}

#[test]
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
