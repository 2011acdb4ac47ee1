//! A service, a directory or the folder of a project gets another name, or a checkout lacks a directory.

use weft_tests::{TIMEOUT, eventually};

use super::{project, sh};

const RENAME: &str = "sed -i 's/^  old:/  new:/' compose.yaml";

#[test]
#[ignore = "soak: a further case"]
fn two_names_of_a_service_never_write_one_path_of_the_host() {
    let lab = project(
        "rename-path",
        "
services:
  old: {<<: *base, volumes: ['$PWD/../db:/db']}
",
    );
    sh(&lab, &format!("weft compose up; {RENAME}")).ok();
    sh(&lab, "weft compose up").refused(1, &["myapp_new would write", "beside myapp_old"]);
    sh(&lab, r"sed -i 's/base, volumes/base, environment: [V=2], volumes/' compose.yaml").ok();
    sh(&lab, "weft compose up").refused(1, &["myapp_new would write", "beside myapp_old"]);
    sh(&lab, "weft compose up --remove-orphans").ok();
    sh(&lab, "weft stack rollback myapp")
        .refused(1, &["myapp_old would write", "beside myapp_new"]);
    sh(&lab, "weft compose -p moved up").warns(&["moved_new and myapp_new both write"]);
}

#[test]
fn second_writer_of_a_path_is_refused_also_with_other_mounts() {
    let lab = project(
        "rename-former",
        "
services:
  old: {<<: *base, volumes: ['$PWD/../db:/db']}
",
    );
    sh(&lab, &format!("weft compose up; {RENAME}")).ok();
    sh(&lab, r"sed 's|^  new:|  other:|; s|:/db.|&, /logs|' compose.yaml >other.yaml").ok();
    let other = "weft compose -f other.yaml up";
    sh(&lab, other).refused(1, &["myapp_other would write", "beside myapp_old"]);

    sh(&lab, "weft compose up").refused(1, &["myapp_new would write", "beside myapp_old"]);
}

/// Renames a service with this mount, and gives it a constraint that no node meets yet.
fn writer_that_waits_for_a_node_counts(name: &str, mount: &str) {
    let lab = project(
        name,
        &format!("\nservices:\n  old: {{<<: *base, volumes: ['{mount}']}}\nvolumes: {{db: }}\n"),
    );
    let constrain =
        "s/base, volumes/base, deploy: {placement: {constraints: [node.labels.ssd==1]}}, volumes/";
    sh(&lab, &format!("weft compose up; cp compose.yaml first.yaml; {RENAME}")).ok();
    sh(&lab, &format!("sed -i '{constrain}' compose.yaml")).ok();
    assert_ne!(sh(&lab, "weft compose up --remove-orphans").code, 0);

    let refusal = ["myapp_old would write", "beside myapp_new"];
    sh(&lab, "weft stack rollback myapp 1").refused(1, &refusal);
    sh(&lab, "weft compose -f first.yaml up").refused(1, &refusal);
}

#[test]
#[ignore = "soak: a further case"]
fn renamed_service_without_a_node_counts_as_a_writer_of_its_volume() {
    writer_that_waits_for_a_node_counts("waiting-volume", "db:/db");
}

#[test]
#[ignore = "soak: a further case"]
fn renamed_service_without_a_node_counts_as_a_writer_of_its_path() {
    writer_that_waits_for_a_node_counts("waiting-path", "$PWD/../db:/db");
}

#[test]
fn new_name_waits_for_the_writer_of_a_path_that_it_spells_differently() {
    let lab = project(
        "rename-slash",
        "
services:
  old:
    <<: *base
    init: false
    command: [sleep, '1000']
    stop_grace_period: 10m
    volumes: ['$PWD/../db:/db']
",
    );
    let deploy = "weft stack deploy myapp --prune -c compose.yaml";
    let add_slashes = "sed -i 's|db:/db|db/:/db/|' compose.yaml";
    sh(&lab, &format!("mkdir -p ../db; {deploy}; {RENAME}; {add_slashes}")).ok();
    sh(&lab, &format!("{deploy} --detach")).ok();
    eventually("the new task waits", TIMEOUT, || {
        sh(&lab, "weft inspect --type task $(weft service ps -q myapp_new)")
            .has("waits for myapp_old.1 to release")
    });
}

#[test]
fn new_volume_names_the_one_that_a_rename_leaves_behind() {
    let lab = project(
        "rename-folder",
        "
services:
  db: {<<: *base, volumes: ['./dbdata:/db']}
",
    );
    sh(&lab, "weft compose up; weft compose exec db touch /db/row; weft compose down").ok();
    sh(&lab, "mkdir ../moved; cp compose.yaml ../moved; cd ../moved; weft compose up")
        .refused(1, &["would start empty", "name: myapp"]);
    sh(&lab, "weft compose -p moved up --plan").warns(&["myapp_dbdata-", "name: myapp"]);

    let up = sh(&lab, "sed -i s/dbdata/rowdata/ compose.yaml; weft compose up");
    up.warns(&["nothing uses the data in myapp_dbdata-"]);
    let advice = up.stderr.lines().find_map(|line| line.split_once("was renamed: "));
    let (_, commands) = advice.expect("the warning has commands");
    sh(&lab, &format!("{commands}; weft compose up; weft compose exec db ls /db/row")).ok();
}

#[test]
#[ignore = "soak: a further case"]
fn checkout_without_a_deployed_directory_does_not_empty_it() {
    let lab = project(
        "rename-checkout",
        "
services:
  app: {<<: *base, volumes: ['./config:/config', './later:/later:ro']}
",
    );
    sh(&lab, "mkdir config; echo on >config/auth; weft compose up; mv config away").ok();
    sh(&lab, "weft compose up").refused(1, &["./config", "deployed with files"]);
    // A directory that has never had files may become data.
    sh(&lab, "mv away config; sed -i s/:ro// compose.yaml; weft compose up").ok();
    sh(&lab, "weft compose exec app sh -c 'touch /later/new; cat /config/auth'").prints(&["on"]);
}

#[test]
#[ignore = "soak: a further case"]
fn rollback_takes_the_route_from_a_renamed_service_that_does_not_run() {
    let lab = project(
        "rename-route",
        "
services:
  old:
    <<: *base
    command: [httpd, -f, -h, /www]
    x-weft-routes: [{name: shop.test, port: 80, tls: false}]
",
    );
    let breaks = "sed -i 's|command: .*|command: [/missing]|' compose.yaml";
    sh(&lab, &format!("weft compose up; {RENAME}; {breaks}")).ok();
    assert_ne!(sh(&lab, "weft compose up --remove-orphans").code, 0);

    sh(&lab, "weft stack rollback -d myapp").ok();
    eventually("the former service has the route", TIMEOUT, || {
        sh(&lab, "weft route ls").has("myapp_old")
    });
}
