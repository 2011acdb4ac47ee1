//! Secrets and configs: their files in containers, their versions, and where they must not appear.

mod rotation;

use std::{fs, time::Duration};

use weft_tests::{Lab, Output, eventually};

use super::autolock::find_secrets;

const PATIENCE: Duration = Duration::from_secs(60);
const FIRST: &str = "first-hunter2";
const SECOND: &str = "second-hunter2";

/// Runs a script on host `n`, in the lab's directory, with the command `weft` and `$IMAGE`.
pub(super) fn shell(lab: &Lab, n: usize, script: &str) -> Output {
    let (host, dir, image) = (lab.host(n), lab.dir().display(), lab.image());
    let weft = host.weft_argv(&[]).join(" ");
    host.sh(&format!("set -e; cd {dir}; IMAGE={image}; weft() {{ {weft} \"$@\"; }}; {script}"))
}

#[test]
fn secret_is_rolled_out_rolled_back_and_restored_without_reaching_a_disk() {
    let lab = Lab::cluster_with_real_timers("secrets", 1, 1);
    let sh = |script: &str| shell(&lab, 1, script);
    let on_worker = |script: &str| shell(&lab, 2, script);
    sh(&format!("printf {FIRST} | weft secret create -l tier=db db -")).ok();
    sh("head -c 1023999 /dev/urandom >big; weft config create big big").ok();
    sh(r#"echo '{{.Task.Slot}} {{env "A"}} {{secret "pass"}}' | weft config create --template-driver golang site -"#).ok();
    sh("weft service create --name web --constraint node.role==worker --read-only --init -u 7 \
        -e 'A={{.Node.Hostname}}' --secret src=db,Target=pass,uid=7,gid=8,mode=0400 --config big \
        --config source=site,target=/etc/app/site $IMAGE sleep 1000")
    .ok();
    let content = || on_worker("weft exec web.1 cat /run/secrets/pass").ok();
    assert_eq!(content(), FIRST);
    assert_eq!(
        sh("weft exec web.1 stat -c %u:%g:%a /run/secrets/pass /big").ok(),
        "7:8:400\n0:0:444"
    );
    assert_eq!(sh("weft exec web.1 cat /etc/app/site").ok(), format!("1 n2 {FIRST}"));
    sh("weft exec web.1 grep '/run/secrets/pass tmpfs ro' /proc/mounts").ok();
    sh("weft exec web.1 cat /big | cmp - big").ok();
    sh("weft config inspect -f '{{.Spec.Data}}' big | base64 -d | cmp - big").ok();
    let before = sh("weft secret inspect db").json()[0].clone();
    assert!(before["Spec"].get("Data").is_none() && before["Services"]["web"] == 1, "{before}");

    sh("weft run -d --name own --init --secret db $IMAGE sleep 1000").ok();
    on_worker("weft run --secret db $IMAGE true").refused(125, &["needs a manager"]);
    let update = format!("printf {SECOND} | weft secret update db -");
    sh(&update).ok();
    assert_eq!(content(), SECOND);
    assert_ne!(sh("weft inspect --type secret db").json()[0]["Digest"], before["Digest"]);
    let tasks = sh("weft service ps -q web").ok();
    sh(&update).ok();
    assert_eq!(sh("weft service ps -q web").ok(), tasks, "the same content restarts nothing");
    assert_eq!(sh("weft exec own cat /run/secrets/db").ok(), FIRST);
    assert_eq!(sh("weft restart own >&2; weft exec own cat /run/secrets/db").ok(), SECOND);
    sh("weft service rollback web; weft service update --label-add a=b web").ok();
    assert_eq!(content(), FIRST);

    sh("mkdir out; weft cluster backup out/backup; weft inspect web own db >out/inspect").ok();
    let mut places = vec![lab.dir().join("out")];
    for host in lab.hosts() {
        fs::copy(host.log(), places[0].join(host.name())).expect("the daemon has a log");
        places.extend([host.state_dir(), host.run_dir()]);
    }
    for place in places {
        assert_eq!(find_secrets(&place, &["hunter2"]), Vec::<String>::new());
    }
    lab.host(1).kill9();
    lab.host(2).restart();
    assert_eq!(content(), FIRST, "a task keeps its secret without managers");

    let restore =
        format!("weft cluster restore --advertise-addr {} out/backup </dev/null", lab.host(2).ip());
    on_worker("weft cluster leave --force; mv .config/weft/backup-keys/* key").ok();
    on_worker(&restore).refused(1, &["encrypted"]);
    on_worker(&format!("mv key out/backup.key; {restore}")).ok();
    let read = || on_worker("weft run --rm --secret db $IMAGE cat /run/secrets/db").text();
    assert_eq!(eventually("the restored manager answers", PATIENCE, read), SECOND);
}

#[test]
#[ignore = "soak: a further case"]
fn new_content_during_a_bad_release_keeps_the_way_back() {
    let lab = Lab::cluster("secrets-trial", 1, 0);
    let sh = |script: &str| shell(&lab, 1, script);
    for kind in ["secret", "config"] {
        sh(&format!(
            "echo one | weft {kind} create key -
             weft service create -q --name {kind} --{kind} key --init --stop-signal KILL -e RELEASE=good $IMAGE sleep 1000
             weft service update -d --update-failure-action rollback --update-monitor 1h --env-add RELEASE=bad {kind}
             echo two | weft {kind} update -d key -"
        ))
        .ok();
        let previous = sh(&format!("weft service inspect -f '{{{{json .PreviousSpec}}}}' {kind}"));
        previous.prints(&["RELEASE=good"]);
    }
}

#[test]
#[ignore = "soak: a further case"]
fn bad_secrets_are_refused_and_unused_ones_pruned() {
    let lab = Lab::cluster("secrets-input", 1, 0);
    let sh = |script: &str| shell(&lab, 1, script);
    sh("echo x >x; weft secret create db x; weft secret create spare x; weft config create db x")
        .ok();
    sh(r#"echo '{{secret "db"}}' | weft config create --template-driver golang site -"#).ok();
    sh("weft service create --name web --replicas 0 --secret db $IMAGE true").ok();
    let everything = "weft inspect web db; weft secret ls -q; weft config ls -q; weft ps -aq";
    let before = sh(everything).ok();
    for (script, code, error) in [
        ("weft secret create DB x", 1, "weft secret update"),
        ("weft secret create ../a x", 1, "invalid secret name"),
        ("weft secret create a /dev/null", 1, "is empty"),
        ("weft secret create a - </dev/zero", 1, "511999 bytes"),
        ("weft secret create a nowhere", 1, "nowhere"),
        ("weft secret update db", 2, "FILE"),
        ("weft secret rm db", 1, "in use by service web"),
        ("weft config rm spare", 1, "no such config"),
        ("echo '{{if' | weft config update site -", 1, "invalid template"),
        ("weft service update --secret-rm spare web", 1, "does not use it"),
        ("weft service update --secret-add target=a web", 2, "source=NAME"),
        ("weft service update --secret-add db,uid=me web", 2, "uid must be a number"),
        ("weft service update --secret-add db,mode=4755 web", 1, "0777"),
        ("weft service update --secret-add db,target=a/.. web", 1, "path of a file"),
        ("weft service update --config-add db,target=/run/secrets web", 1, "below this path"),
        ("weft run --secret none $IMAGE true", 125, "no such secret"),
        ("weft run --config site $IMAGE true", 125, "only services"),
    ] {
        sh(script).refused(code, &[error]);
    }
    assert_eq!(sh(everything).ok(), before);
    sh("weft service create --restart-condition none --config site $IMAGE true")
        .refused(1, &["config site", "does not have"]);
    assert_eq!(sh("weft secret prune -f").ok(), "Deleted Secrets:\nspare");
    sh("weft service update -d --replicas 1 --secret-rm db --constraint-add node.labels.no==ne web").ok();
    assert_eq!(sh("weft secret prune -f").ok(), "", "the unfinished update may be rolled back");
    sh("weft service rollback web").ok();
    sh("weft service update --secret-rm db web; weft secret rm db").ok();
    sh("weft service rollback web").refused(1, &["no such secret: db"]);
    assert_eq!(sh("weft config ls --format '{{.Name}}'").ok(), "db\nsite");
}
