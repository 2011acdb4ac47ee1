//! A command touches only what its files and profiles select, and finds the same project each time.

use weft_tests::Lab;

use super::{project, sh};

fn services(lab: &Lab) -> String {
    sh(lab, "weft service ls --format '{{.Name}}' | LC_ALL=C sort | xargs").ok()
}

#[test]
#[ignore = "soak: a further case"]
fn down_keeps_the_services_and_volumes_of_other_profiles_and_files() {
    let lab = project(
        "compose-down",
        "
services:
  web: {<<: *base, networks: [front], volumes: ['cache:/own', 'both:/both:ro']}
  web_db: {<<: *base, profiles: [db], volumes: ['rows:/own', 'both:/both']}
networks: {front: }
volumes: {cache: , rows: , both: }
",
    );
    sh(
        &lab,
        "echo 'services: {docs: {image: app, init: true}}' >docs.yaml
        weft compose -f compose.yaml -f docs.yaml --profile db up
        weft compose exec web touch /own/mark /data/mark
        weft compose exec web_db touch /own/mark /data/mark /both/mark",
    )
    .ok();
    let tasks = |keys: &str| sh(&lab, &format!("weft compose ps -q {keys}")).ok();
    let selected = tasks("web");
    let others = tasks("web_db docs");
    sh(&lab, "weft compose restart").ok();
    assert_ne!(tasks("web"), selected);
    assert_eq!(tasks("web_db docs"), others);

    sh(&lab, "weft compose down web docs").refused(1, &["no such service: docs"]);
    sh(&lab, "weft compose -f docs.yaml down -v").warns(&["myapp_web stays", "--remove-orphans"]);
    assert_eq!(services(&lab), "myapp_web myapp_web_db");
    sh(&lab, "weft compose exec web ls /own/mark /data/mark").ok();

    let down = sh(&lab, "weft compose down -v");
    down.prints(&["Removing network myapp_front", "Removing volume myapp_cache"]);
    down.warns(&["profile is not active", "because myapp_web_db mounts it"]);
    assert!(!down.stderr.contains("myapp_cache"), "{down}");
    sh(&lab, "weft compose exec web_db ls /both/mark").ok();

    // No container protects the volumes now.
    sh(&lab, "weft compose down web_db; weft compose down -v; weft compose --profile db up").ok();
    sh(&lab, "weft compose exec web_db ls /own/mark /data/mark").ok();
    assert_eq!(sh(&lab, "weft compose exec web find /own /data -name mark").ok(), "");

    sh(&lab, "weft compose -p myapp -f missing.yaml down -v").refused(1, &["missing.yaml"]);
    sh(&lab, "weft compose -p myapp -f missing.yaml down").warns(&["as it is deployed"]);
    assert_eq!(services(&lab), "");
}

#[test]
fn down_stops_a_service_before_its_database() {
    let lab = project(
        "compose-order",
        r#"
services:
  db: {<<: *base, entrypoint: [nc, -ll, -p, "5", -e, sh, -c, "head -1 >>/data/rows"]}
  app:
    <<: *base
    depends_on: [db]
    entrypoint: [sh, -c, 'trap "sleep 3; echo flushed | nc db 5; exit" TERM; sleep 1000 & wait']
    stop_grace_period: 30s
"#,
    );
    sh(&lab, "weft compose up; weft compose down; weft compose up db").ok();
    assert_eq!(sh(&lab, "weft compose exec db cat /data/rows").ok(), "flushed");
}

#[test]
#[ignore = "soak: a further case"]
fn reader_sees_what_a_tool_of_another_profile_writes() {
    let lab = project(
        "compose-reader",
        "
services:
  web: {<<: *base, volumes: ['./certs:/certs:ro']}
  tool: {<<: *base, profiles: [tools], volumes: ['./certs:/certs']}
",
    );
    sh(
        &lab,
        "mkdir certs; touch certs/.gitkeep; echo SITE=shop >.env; weft compose up
        weft compose run -e SITE tool sh -c 'echo $SITE >/certs/name'",
    )
    .ok();
    sh(&lab, "touch certs/README; weft compose up").prints(&["No changes"]);
    assert_eq!(sh(&lab, "weft compose exec web cat /certs/name").ok(), "shop");
    sh(&lab, "weft compose down").ok();
    assert_eq!(services(&lab), "");
}

#[test]
#[ignore = "soak: a further case"]
fn link_names_a_project_unless_its_target_already_does() {
    let lab = project("compose-link", "\nservices: {db: *base}");
    sh(
        &lab,
        "for name in one two old; do mkdir -p $name/sub; cp compose.yaml $name; done
        ln -s one shop; cd shop; weft compose up; weft compose exec db touch /data/shop",
    )
    .ok();
    sh(&lab, "ln -sfn two shop; cd shop/sub; weft compose up").prints(&["No changes"]);
    sh(&lab, "weft compose -f shop/compose.yaml exec db ls /data/shop").ok();

    // It is deployed under the name of the target.
    sh(
        &lab,
        "ln -s old blog; cd blog; weft compose -p old up; weft compose exec db touch /data/blog",
    )
    .warns(&["name: old"]);
    sh(&lab, "cd blog; weft compose down; weft compose up; weft compose exec db ls /data/blog")
        .ok();
    assert_eq!(services(&lab), "old_db shop_db");
}
