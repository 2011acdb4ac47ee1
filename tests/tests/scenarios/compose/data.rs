//! The services of a project see the data that they would see on one host.

use weft_tests::{Lab, TIMEOUT, eventually};

use super::{project, project_in, sh};

#[test]
#[ignore = "soak: a further case"]
fn directories_are_copied_once_and_only_on_request() {
    let lab = project_in(
        Lab::cluster("compose-copy", 1, 1),
        "
services:
  db:
    <<: *base
    volumes: ['./pgdata:/pg']
    deploy: {placement: {constraints: [node.role==worker]}}
  app: {<<: *base, user: '70:71', volumes: ['./logs:/logs']}
",
    );
    sh(
        &lab,
        "mkdir pgdata logs; echo 1 >pgdata/row; chmod -R go= pgdata; chown -R 70:71 pgdata logs",
    )
    .ok();
    sh(&lab, "weft compose up").refused(1, &["./pgdata", "--copy-data", "--no-copy-data"]);
    assert_eq!(sh(&lab, "weft service ls -q; weft volume ls -q").ok(), "");
    sh(&lab, "weft compose up --copy-data; weft compose exec app touch /logs/line").ok();
    assert_eq!(
        sh(&lab, "weft compose exec db stat -c %u:%g:%a /pg /pg/row").ok(),
        "70:71:700\n70:71:600"
    );
    sh(&lab, "chown 0 logs; weft compose up").prints(&["No changes"]);
    sh(&lab, "echo 2 >pgdata/row; weft compose down; weft compose up --copy-data").ok();
    assert_eq!(sh(&lab, "weft compose exec db cat /pg/row").ok(), "1");
    sh(&lab, "mkdir pgdata/part; echo stale >pgdata/part/row; weft compose exec db sh -c 'mkdir /pg/part; cp /pg/row /pg/part'").ok();
    sh(&lab, "sed -i s,pgdata:,pgdata/part:, compose.yaml; weft compose up").ok();
    assert_eq!(sh(&lab, "weft compose exec db cat /pg/row").ok(), "1");
}

#[test]
#[ignore = "soak: a further case"]
fn overlapping_directories_have_the_same_data() {
    let lab = project(
        "compose-nested",
        "
services:
  db: {<<: *base, volumes: ['./state/db:/db', './files:/files']}
  reader: {<<: *base, volumes: ['./state:/backup:ro', './files/public:/www:ro']}
",
    );
    sh(&lab, "weft compose up; weft compose exec db touch /db/row /files/public/photo").ok();
    let read = "weft compose exec reader ls /backup/db/row /www/photo";
    sh(&lab, read).ok();
    // A link in the volume must not lead to the files of the node.
    sh(&lab, "weft compose exec db sh -c 'cd /files; mv public etc; ln -s /etc public'").ok();
    sh(
        &lab,
        &format!("weft compose down; sed -i '/^  db:/d' compose.yaml; weft compose up; {read}"),
    )
    .ok();
}

#[test]
#[ignore = "soak: a further case"]
fn host_path_is_found_again_through_another_manager() {
    let lab = project_in(
        Lab::cluster("compose-host", 2, 0),
        "
services:
  db: {<<: *base, volumes: ['~/db:/db']}
",
    );
    let other = lab.host(1).weft_argv(&["-H", &lab.host(2).uri()]).join(" ");
    sh(&lab, "HOME=$PWD/../one; weft compose up; weft compose down").ok();
    let again = sh(&lab, &format!("HOME=$PWD/../two {other} compose up 2>&1"));
    again.prints(&["stays on node n1", "one/db, whose data stays on n1"]);
    let node = "weft compose -p myapp ps --format '{{.Node}}'";
    assert_eq!(sh(&lab, node).ok(), "n1");
    let forget = "export HOME=${PWD%/*}/two; weft volume forget $HOME/db";
    sh(&lab, forget).refused(1, &["in use by myapp_db.1 on n1", "--force"]);
    sh(&lab, &format!("weft compose -p myapp down -v; {forget}; {other} compose up")).ok();
    assert_eq!(sh(&lab, node).ok(), "n2");
}

#[test]
#[ignore = "soak: a further case"]
fn service_of_a_profile_finds_its_volumes_and_its_host_on_one_node() {
    let lab = project_in(Lab::cluster("compose-gather", 1, 1), "
services:
  one: {<<: *base, volumes: ['named:/own']}
  two: {<<: *base, volumes: ['./state/two:/own']}
  backup: {<<: *base, profiles: [tools], volumes: ['named:/one', './state:/state:ro', '$PWD/../out:/out']}
volumes: {named: }
");
    sh(
        &lab,
        "weft compose up; for key in one two; do weft compose exec $key touch /own/$key; done",
    )
    .ok();
    sh(&lab, "weft compose run backup cp /one/one /state/two/two /out; ls ../out/two").ok();
}

#[test]
#[ignore = "soak: a further case"]
fn readers_see_the_data_of_other_profiles_and_files() {
    let lab = project(
        "compose-readers",
        "
services:
  web: {<<: *base, volumes: ['./uploads:/uploads:ro', './dist:/dist:ro']}
  tool: {<<: *base, profiles: [tools], volumes: ['./uploads:/uploads']}
",
    );
    sh(&lab, "mkdir uploads; touch uploads/old; weft compose up --copy-data").ok();
    sh(&lab, "weft compose run tool touch /uploads/new; weft compose exec web ls /uploads/new")
        .ok();
    // A directory that nothing writes does not become data by being missing once.
    sh(&lab, "mkdir dist; touch dist/page; sed -i /tools/d compose.yaml; weft compose up").ok();
    sh(&lab, "weft compose exec web ls /uploads/old /uploads/new /dist/page").ok();
}

#[test]
#[ignore = "soak: a further case"]
fn command_with_further_mounts_runs_where_all_its_data_is() {
    let lab = project_in(
        Lab::cluster("compose-run-v", 2, 0),
        "
services:
  db: {<<: *base, volumes: ['rows:/rows', '$PWD/../db:/db']}
  tool: {<<: *base, volumes: ['$PWD/../db:/db']}
volumes: {rows: }
",
    );
    sh(&lab, "weft compose up; weft compose exec db touch /rows/one").ok();
    sh(&lab, r#"weft compose run -v rows:/in:ro -v "$PWD:/out" tool cp /in/one /out; ls one"#).ok();
    let other = lab.host(1).weft_argv(&["-H", &lab.host(2).uri()]).join(" ");
    sh(&lab, &format!(r#"! {other} compose run -v "$PWD:/out" tool true 2>&1"#))
        .prints(&["../db is on n1, which does not satisfy node.hostname==n2"]);
    sh(&lab, "weft compose config --no-interpolate").prints(&["$PWD/../db"]);
}

#[test]
#[ignore = "soak: a further case"]
fn data_of_a_sidecar_is_copied_to_the_node_of_its_network() {
    let lab = project_in(
        Lab::cluster("compose-sidecar", 1, 1),
        "
services:
  vpn: {<<: *base, deploy: {placement: {constraints: [node.role==worker]}}}
  app: {<<: *base, network_mode: 'service:vpn', volumes: ['./data:/data']}
",
    );
    sh(&lab, "mkdir data; touch data/row; weft compose up --copy-data; weft compose exec app ls /data/row").ok();
}

#[test]
#[ignore = "soak: a further case"]
fn copy_follows_a_mounted_link_and_leaves_nothing_if_it_fails() {
    let lab = project(
        "compose-recopy",
        "
services:
  db: {<<: *base, volumes: ['./data:/data', './data/db:/db', './logs:/logs']}
",
    );
    sh(&lab, "mkdir data disk logs; ln -s ../disk data/db; touch disk/row logs/line; chmod 0 logs")
        .ok();
    let weft = lab.host(1).weft_argv(&[]).join(" ");
    let blind = format!("setpriv --bounding-set -dac_override,-dac_read_search {weft}");
    sh(&lab, &format!("! {blind} compose up --copy-data"))
        .prints(&["Removing volume myapp_data-db"]);
    sh(&lab, "touch disk/later; weft compose up --copy-data; weft compose exec db ls /db/later /logs/line").ok();
}

#[test]
fn data_that_a_service_will_not_see_is_named() {
    let lab = project(
        "compose-unseen",
        "
services:
  db:
    <<: *base
    volumes: ['typo:/rows', '$PWD/../host:/host', './dumps:/docker-entrypoint-initdb.d']
    deploy: {placement: {constraints: [node.role==manager]}}
  tool: {<<: *base, profiles: [tools]}
volumes: {typo: {external: true}}
",
    );
    sh(&lab, "mkdir dumps ../host; touch ../host/row; weft compose up")
        .refused(1, &["it is external, but no node has it"]);
    sh(&lab, "weft volume create typo; weft compose up --copy-data 2>&1").prints(&[
        "/host is not copied",
        "no data is copied for myapp_tool",
        "./dumps: files",
    ]);
    sh(&lab, "sed -i 's/external: true/driver_opts: {o: bind, device: .}/' compose.yaml; ! weft compose up 2>&1").prints(&["relative `device`"]);
}

#[test]
#[ignore = "soak: a further case"]
fn mount_of_the_docker_socket_names_the_services_that_it_may_not_see() {
    let lab = project_in(
        Lab::cluster("compose-socket", 1, 1),
        "
services:
  proxy: {<<: *base, volumes: ['$PWD/../docker.sock:/run/docker.sock']}
  web: *base
",
    );
    sh(&lab, "weft compose up").warns(&["docker-socket", "myapp_web may run elsewhere"]);

    let socket = lab.dir().join("docker.sock");
    assert!(socket.is_dir(), "the mount has left a directory");
    lab.host(1).stop();
    lab.host(1).start_with(&["--docker-socket", &socket.display().to_string()]);
    eventually("the daemon serves the socket", TIMEOUT, || {
        std::os::unix::net::UnixStream::connect(&socket).map_err(|error| error.to_string())
    });
}
