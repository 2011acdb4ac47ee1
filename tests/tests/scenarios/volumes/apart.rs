//! Services that have one volume name or host path on different nodes never get the data of each other.

use weft_tests::{Lab, Output};

use super::{shell, shows, warns};

/// A service of a stack file, with its mount and the label of its nodes.
struct Member<'a> {
    name: &'a str,
    source: &'a str,
    label: &'a str,
    seconds: &'a str,
    /// Further keys, each with a comma after it.
    keys: &'a str,
}

fn member<'a>(name: &'a str, label: &'a str) -> Member<'a> {
    Member { name, source: "data", label, seconds: "1000", keys: "" }
}

/// Returns a cluster in which the node nX has the label mX.
fn labelled(name: &str, nodes: usize) -> Lab {
    let lab = Lab::cluster(name, 1, nodes - 1);
    for number in 1..=nodes {
        shell(&lab, 1, &format!("weft node update --label-add m{number}=y n{number}")).ok();
    }
    lab
}

fn deploy(lab: &Lab, members: &[Member<'_>]) -> Output {
    let describe = |Member { name, source, label, seconds, keys }: &Member<'_>| {
        format!(
            "{name}: {{{keys} image: $IMAGE, command: sleep {seconds}, stop_grace_period: 100ms, \
             volumes: ['{source}:/data'], deploy: {{update_config: {{monitor: 100ms}}, \
             placement: {{constraints: [node.labels.{label}==y]}}}}}}"
        )
    };
    let services = Vec::from_iter(members.iter().map(describe)).join(", ");
    let file = format!("{{services: {{{services}}}, volumes: {{data: {{name: data}}}}}}");
    shell(lab, 1, &format!("echo \"{file}\" >s.yml; weft stack deploy --detach -c s.yml s"))
}

#[track_caller]
fn runs_on(lab: &Lab, name: &str, node: &str) {
    let format = "--format '{{.Node}} {{.CurrentState}}'";
    let script = format!("weft service ps -f desired-state=running {format} s_{name}");
    shows(lab, &script, &format!("{node} Running"));
}

fn host_directory(lab: &Lab) -> String {
    let path = lab.dir().join("data");
    std::fs::create_dir(&path).expect("the directory");
    path.display().to_string()
}

#[test]
#[ignore = "soak: a further case"]
fn corrected_constraint_does_not_put_a_renamed_service_beside_its_former_name() {
    let lab = labelled("apart-rename", 2);
    let path = host_directory(&lab);
    // The last new name runs another program.
    for (source, seconds) in [("data", "1000"), (path.as_str(), "1000"), ("data", "1h")] {
        deploy(&lab, &[Member { source, ..member("db", "m1") }]).ok();
        runs_on(&lab, "db", "n1");
        deploy(&lab, &[Member { source, seconds, ..member("pg", "m2") }]).ok();
        runs_on(&lab, "pg", "n2");
        deploy(&lab, &[Member { source, seconds, ..member("pg", "m1") }]).ok();
        shows(&lab, "weft service ps --no-trunc s_pg", "is on n2, which does not satisfy");
        runs_on(&lab, "pg", "n2");
        shell(&lab, 1, "weft stack rm s").ok();
    }
}

#[test]
fn moved_label_puts_no_member_on_the_path_of_another() {
    let lab = labelled("apart-label", 2);
    let source = &host_directory(&lab);
    let keys = "x-weft-member-of: db,";
    let members =
        [member("p1", "m1"), member("p2", "m2")].map(|one| Member { source, keys, ..one });
    deploy(&lab, &members).ok();
    runs_on(&lab, "p1", "n1");
    runs_on(&lab, "p2", "n2");
    shell(&lab, 1, "weft node update --label-add m2=y n1; weft node update --label-rm m2 n2").ok();
    shell(&lab, 1, "weft service update -d --env-add A=1 s_p2").ok();
    shows(&lab, "weft service ps --no-trunc s_p2", &format!("{source} is on n2, which does not"));
    runs_on(&lab, "p2", "n2");
}

/// Starts two members, and removes the node of one.
fn lose_member(name: &str, lost: usize) -> Lab {
    let lab = labelled(name, 3);
    deploy(&lab, &[member("p2", "m2")]).ok();
    runs_on(&lab, "p2", "n2");
    deploy(&lab, &[member("p2", "m2"), member("p3", "m3")]).ok();
    runs_on(&lab, "p3", "n3");
    shell(&lab, 1, "weft exec s_p2.1 touch /data/p2; weft exec s_p3.1 touch /data/p3").ok();
    shell(&lab, 1, "weft volume backup --node n2 data -o p2.tar").ok();
    lab.host(lost).kill9();
    shows(&lab, "weft node ls", "Down");
    shell(&lab, 1, &format!("weft node rm --force n{lost}")).ok();
    shell(&lab, 1, &format!("weft node update --label-add m{lost}=y n1")).ok();
    lab
}

#[test]
#[ignore = "soak: a further case"]
fn forget_spares_the_member_that_survives() {
    let lab = lose_member("apart-forget", 3);
    let sh = |script: &str| shell(&lab, 1, script);
    let task = sh("weft service ps -q s_p2").ok();
    let forgotten = sh("weft volume forget data");
    warns(&forgotten, "on the removed node is not used any more");
    assert!(!forgotten.stderr.contains("volume rm"), "{forgotten}");
    runs_on(&lab, "p3", "n1");
    assert_eq!(sh("weft service ps -q s_p2").ok(), task);
    assert_eq!(sh("weft volume ls --cluster --format '{{.Node}}' | sort").ok(), "n1\nn2");

    let forced = sh("weft volume forget --force data");
    warns(&forced, "s_p2 can run only on n2");
    assert!(!forced.stderr.contains("volume rm"), "{forced}");
}

#[test]
#[ignore = "soak: a further case"]
fn restore_spares_the_member_that_survives() {
    let lab = lose_member("apart-restore", 2);
    let sh = |script: &str| shell(&lab, 1, script);
    let task = sh("weft service ps -q s_p3").ok();
    let restored = sh("weft volume restore --node n1 data p2.tar");
    restored.ok();
    assert!(!restored.stderr.contains("volume rm"), "{restored}");
    runs_on(&lab, "p2", "n1");
    assert_eq!(sh("weft exec s_p2.1 ls /data").ok(), "p2");
    assert_eq!(sh("weft service ps -q s_p3").ok(), task);
}

#[test]
fn restore_of_one_member_never_replaces_the_files_of_another() {
    let lab = lose_member("apart-overwrite", 3);
    let sh = |script: &str| shell(&lab, 1, script);
    sh("weft volume restore data p2.tar").refused(1, &["several volumes are named data", "--node"]);
}

#[test]
#[ignore = "soak: a further case"]
fn members_are_saved_and_restored_by_their_nodes() {
    let lab = labelled("apart-unbound", 3);
    let sh = |script: &str| shell(&lab, 1, script);
    deploy(&lab, &[member("p1", "m1"), member("p2", "m2")]).ok();
    runs_on(&lab, "p1", "n1");
    runs_on(&lab, "p2", "n2");
    sh("weft exec s_p1.1 touch /data/p1; weft exec s_p2.1 touch /data/p2").ok();
    shows(&lab, "weft volume backup data -o any.tar 2>&1 || true", "choose one with --node");
    sh("weft volume backup --node n2 data -o p2.tar").ok();

    lab.host(2).kill9();
    shows(&lab, "weft node ls", "Down");
    sh("weft node rm --force n2; weft node update --label-add m2=y n3").ok();
    sh("weft volume restore --node n3 data p2.tar").ok();
    runs_on(&lab, "p2", "n3");
    assert_eq!(sh("weft exec s_p1.1 ls /data; weft exec s_p2.1 ls /data").ok(), "p1\np2");
    sh("weft volume move --plan data n1").refused(1, &["--service NAME"]);
    sh("weft volume move --plan --service s_p2 data n1").refused(1, &["it has the data of s_p1"]);
}

#[test]
#[ignore = "soak: a further case"]
fn restore_for_a_standby_leaves_the_binding_with_the_primary() {
    let lab = labelled("apart-standby", 2);
    let sh = |script: &str| shell(&lab, 1, script);
    deploy(&lab, &[member("p1", "m1")]).ok();
    runs_on(&lab, "p1", "n1");
    deploy(&lab, &[member("p1", "m1"), member("p2", "m2")]).ok();
    runs_on(&lab, "p2", "n2");
    sh("weft service scale s_p2=0; weft exec s_p1.1 touch /data/first").ok();
    sh("weft volume backup --node n1 data -o night.tar").ok();
    sh("weft volume restore --node n2 data night.tar").ok();

    sh("weft exec s_p1.1 touch /data/second; weft volume backup --node n1 data -o night.tar").ok();
    sh("tar tf night.tar | grep second").ok();
    sh("weft service scale s_p2=1").ok();
    assert_eq!(sh("weft exec s_p2.1 ls /data").ok(), "first");
}

#[test]
#[ignore = "soak: a further case"]
fn bind_gives_up_no_member_that_it_does_not_name() {
    let lab = labelled("apart-unlabelled", 3);
    let sh = |script: &str| shell(&lab, 1, script);
    deploy(&lab, &[member("p2", "m2"), member("p3", "m3")]).ok();
    runs_on(&lab, "p2", "n2");
    runs_on(&lab, "p3", "n3");
    sh("weft volume create data; weft volume bind --force data n1").refused(1, &["--service NAME"]);
    let bound = sh("weft volume bind --force --service s_p2 data n1");
    warns(&bound, "data on n2 is not used any more");
    assert!(!bound.stderr.contains("n3"), "{bound}");
}
