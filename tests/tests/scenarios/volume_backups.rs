//! Backups of volumes: what they do to containers, and what a failed one leaves behind.

mod postgres;

use std::time::Duration;

use weft_tests::{Lab, eventually};

use super::secrets::shell;

const TIMEOUT: Duration = Duration::from_secs(90);
/// Leaves a line in the volume at each start and orderly stop.
const WITNESS: &str =
    "sh -c 'trap \"echo down >>/data/$0; exit\" TERM; echo up >>/data/$0; sleep 1000 & wait'";

#[track_caller]
fn shows(lab: &Lab, script: &str, expected: &str) {
    eventually(&format!("{script} shows {expected}"), TIMEOUT, || {
        shell(lab, 1, script).is(expected)
    });
}

#[track_caller]
fn has_no_leftovers(lab: &Lab) {
    let volumes = lab.host(1).state_dir().join("volumes");
    shows(lab, &format!("find {} . -maxdepth 1 -name '.*.*'", volumes.display()), "");
}

#[test]
#[ignore = "soak: a further case"]
fn refused_backups_and_restores_change_nothing() {
    let lab = Lab::new("backups-refused", 1);
    let sh = |script: &str| shell(&lab, 1, script);
    let volumes = lab.host(1).state_dir().join("volumes").display().to_string();
    sh(&format!("mkdir -p {volumes}; mount -t tmpfs -o size=30m none {volumes}")).ok();
    lab.host(1).start();
    let data = format!("{volumes}/data/_data");
    sh(&format!(
        "weft volume create --label team=shop data; head -c 9000000 /dev/urandom >{data}/table
         weft volume backup data -o good; weft volume backup data -o plain.tar; cp good kept
         echo later >{data}/later"
    ))
    .ok();
    assert_eq!(sh("stat -c %a good; tar -t data/table <plain.tar").ok(), "600\ndata/table");

    sh("head -c -1 good | weft volume restore data").refused(1, &["incomplete"]);
    sh("weft volume restore new /dev/null").refused(1, &["incomplete"]);
    for file in ["good", "plain.tar"] {
        sh(&format!("cp {file} bad; echo damage | dd of=bad seek=999 conv=notrunc status=none"))
            .ok();
        sh("weft volume restore data bad").refused(1, &["damaged", "nothing was changed"]);
    }
    sh("tar -cf other good; weft volume restore data other").refused(1, &["not a backup"]);
    sh("weft volume restore data .").refused(1, &["cannot read the archive"]);
    sh("weft volume restore ../data good").refused(1, &["name"]);
    sh("weft volume backup missing -o good").refused(1, &["no such volume"]);
    sh("weft volume backup data -o /dev/full").refused(1, &["No space left"]);
    assert_eq!(sh("(weft volume backup data || echo $? >code) | true; cat code").ok(), "1");
    sh("weft volume create -o type=tmpfs -o device=tmpfs far").ok();
    sh("weft volume backup far -o good").refused(1, &["another file system"]);
    sh("weft volume restore far good").refused(1, &["another file system"]);
    has_no_leftovers(&lab);

    sh(&format!("head -c 15000000 /dev/zero >{data}/ballast")).ok();
    sh("weft volume backup data -o good").refused(1, &["not enough space", "--live"]);
    sh("weft volume restore data good").refused(1, &["not enough space"]);
    sh(&format!("weft volume backup --live data >/dev/null; rm {data}/ballast; cmp good kept"))
        .ok();
    assert_eq!(sh(&format!("weft volume ls -q; ls {data}")).ok(), "data\nfar\nlater\ntable");

    sh("weft volume restore data plain.tar; weft volume backup data | weft volume restore copy")
        .ok();
    sh(&format!("cmp {data}/table {volumes}/copy/_data/table")).ok();
    assert_eq!(sh(&format!("ls {data}; weft volume ls -qf label=team")).ok(), "table\ncopy\ndata");
    has_no_leftovers(&lab);
}

#[test]
fn containers_are_as_before_after_a_backup_or_a_crash_in_one() {
    let lab = Lab::alone("backups-crash", 1);
    let (host, sh) = (lab.host(1), |script: &str| shell(&lab, 1, script));
    sh("for name in busy paused stopped; do weft run -d --name $name -v data:/data $IMAGE sleep 1000; done
        weft run -d --name reader -v data:/data:ro $IMAGE sleep 1000
        weft pause paused; weft stop -t 0 stopped")
    .ok();
    let states = "weft inspect -f '{{.State.Status}}' busy paused stopped";
    assert!(sh("weft volume backup data -o first 2>&1").ok().starts_with("busy was paused for"));
    assert_eq!(sh(states).ok(), "running\npaused\nexited");
    sh("weft volume restore data first").refused(1, &["in use by", "weft stop"]);

    let crash = |point: &str, command: &str| {
        host.stop();
        host.start_dying_at(point);
        assert_ne!(sh(command).code, 0);
        eventually("the daemon dies", TIMEOUT, || {
            host.has_died().then_some(()).ok_or(String::new())
        });
        host.start();
        has_no_leftovers(&lab);
    };
    crash("container.suspended", "weft volume backup data -o second");
    shows(&lab, states, "running\npaused\nexited");
    sh("test ! -e second; weft exec busy touch /data/later; weft rm -f busy paused reader").ok();
    crash("volume.restore.unpacked", "weft volume restore data first");
    assert_eq!(sh("weft run --rm -v data:/data $IMAGE ls /data").ok(), "later");
}

#[test]
fn stop_is_orderly_and_followed_by_a_start_whatever_the_policy() {
    let lab = Lab::cluster("backups-stop", 1, 0);
    let sh = |script: &str| shell(&lab, 1, script);
    sh(&format!(
        "weft service create -d --name db --restart-condition none --mount src=data,dst=/data $IMAGE {WITNESS} task
         weft run -d --rm --name own -v data:/data $IMAGE {WITNESS} own"
    ))
    .ok();
    let lines = "weft exec own cat /data/own /data/task | xargs";
    shows(&lab, lines, "up up");
    sh("weft volume backup --stop data -o data.tar 2>&1").prints(&["db.1, own were stopped"]);
    assert_eq!(sh("tar -xOf data.tar data | xargs").ok(), "up down up down");
    shows(&lab, lines, "up down up up down up");
}

#[test]
fn service_that_is_created_right_after_a_restore_gets_the_data() {
    let lab = Lab::cluster("backups-new", 1, 1);
    let sh = |script: &str| shell(&lab, 1, script);
    // The scheduler would choose n1, which has fewer tasks.
    sh("weft service create -q --name other --constraint node.hostname==n2 $IMAGE sleep 1000
        weft run --rm -v old:/data $IMAGE touch /data/orders
        weft volume backup old | weft volume restore data --node n2")
    .ok();
    assert_eq!(sh("weft volume ls --cluster -q").ok(), "data");
    sh("weft service create -q --name db --mount src=data,dst=/data $IMAGE sleep 1000").ok();
    assert_eq!(sh("weft exec db ls /data").ok(), "orders");
}

#[test]
#[ignore = "soak: a further case"]
fn health_check_that_a_pause_interrupts_does_not_count() {
    let lab = Lab::alone("backups-health", 1);
    let sh = |script: &str| shell(&lab, 1, script);
    // The first probe fails when it is told to, and all others succeed.
    sh("weft run -d --name db --health-interval 1s --health-timeout 5m --health-retries 1 -v data:/data \
        --health-cmd 'mkdir /begun || exit 0; until [ -e /go ]; do sleep 0.1; done; exit 1' $IMAGE sleep 1000")
    .ok();
    shows(&lab, "weft exec db ls -d /begun", "/begun");
    sh("weft volume backup data -o data.tar; weft exec db touch /go").ok();
    shows(&lab, "weft inspect -f '{{.State.Health.Status}}' db", "healthy");
    let events = sh("weft events --since 1h --until 0s --format '{{.Action}}'").ok();
    assert!(events.contains("backup") && !events.contains("unhealthy"), "{events}");
}

#[test]
#[ignore = "soak: a further case"]
fn files_are_not_lost_to_an_empty_archive_or_that_of_another_volume() {
    let lab = Lab::alone("backups-mistakes", 1);
    let sh = |script: &str| shell(&lab, 1, script);
    sh("weft run --rm -v data:/data -v uploads:/up -v none:/none $IMAGE touch /data/orders /up/photo
        weft volume backup data -o good.tar; gzip -k good.tar
        weft volume backup none -o empty; weft volume backup none -o empty")
    .ok();
    sh("weft volume backup none -o good.tar").refused(1, &["is empty", "--allow-empty"]);
    sh("zcat good.tar.gz | cmp - good.tar; weft volume backup none -o good.tar --allow-empty").ok();
    sh("weft volume backup data -o named.tgz 2>&1").prints(&["should end in .tar.zst"]);

    sh("weft volume restore uploads good.tar.gz 2>&1")
        .prints(&["kept in volume uploads.replaced-"]);
    sh("for name in uploads none new data; do weft volume restore $name good.tar.gz; done").ok();
    sh("weft volume restore data empty").ok();
    let kept = "for name in $(weft volume ls -q | grep replaced); do weft run --rm -v $name:/v $IMAGE ls /v; done";
    assert_eq!(sh(kept).ok(), "orders\nphoto");
}

#[test]
#[ignore = "soak: a further case"]
fn whoever_names_a_volume_on_the_wrong_node_is_told_where_it_is() {
    let lab = Lab::cluster("backups-place", 1, 1);
    let (sh, on_worker) = (|it: &str| shell(&lab, 1, it), |it: &str| shell(&lab, 2, it));
    on_worker("weft run --rm -v data:/data $IMAGE touch /data/orders").ok();
    shows(&lab, "weft volume backup data -o good.tar; tar -tf good.tar data/orders", "data/orders");
    sh("weft volume create data").ok();
    for command in ["backup data -o new.tar", "restore data good.tar"] {
        sh(&format!("weft volume {command}")).refused(1, &["several nodes", "--node"]);
    }

    sh("weft volume bind data n1").ok();
    assert_eq!(sh("weft volume create data 2>&1").ok(), "data");
    for command in
        ["create -v data:/data $IMAGE ls", "volume create data", "volume restore data good.tar"]
    {
        on_worker(&format!("weft {command} 2>&1")).prints(&["warning: volume data is on n1"]);
    }
    on_worker("weft volume backup data -o new.tar").refused(1, &["it is on n1", "--node self"]);
    on_worker("weft volume backup data -o new.tar --node self 2>&1").prints(&["bound to n1"]);

    // With the same address, the node would replace its former entry.
    on_worker("weft cluster leave; ip addr add 10.99.0.22/24 dev eth0").ok();
    let flags = format!("--advertise-addr 10.99.0.22 --token {}", lab.token("worker"));
    on_worker(&format!("weft cluster join {flags} 10.99.0.1:2377")).ok();
    shows(&lab, "weft node ls -f name=n2 --format '{{.Status}}' | sort | xargs", "Down Ready");
    sh("weft volume restore data good.tar --node n2").prints(&["Restored data on n2"]);
}

#[test]
#[ignore = "soak: a further case"]
fn nightly_backup_saves_the_own_volume_of_a_node_also_when_it_has_become_empty() {
    let lab = Lab::cluster("backups-nightly", 1, 1);
    let sh = |script: &str| shell(&lab, 1, script);
    sh("weft service create -q --name agent --mode global --mount src=spool,dst=/s \
        -e 'NODE={{.Node.Hostname}}' $IMAGE sh -c 'touch /s/of-$NODE; sleep 9999'")
    .ok();
    sh("weft volume backup spool -o spool.tar; tar tf spool.tar").prints(&["of-n1"]);

    lab.host(1).container("agent").sh("rm /s/of-n1").ok();
    for _night in 0..2 {
        sh("weft volume backup spool -o spool.tar").ok();
    }
    assert!(!sh("tar tf spool.tar").ok().contains("of-n"));
    sh("tar tf spool.tar.before-empty").prints(&["of-n1"]);
}

#[test]
fn backup_that_the_client_cannot_store_does_not_count() {
    let lab = Lab::cluster("unstored", 1, 0);
    let sh = |script: &str| shell(&lab, 1, script);
    let recorded = || {
        std::fs::read_to_string(lab.host(1).state_dir().join("backups.json")).unwrap_or_default()
    };
    sh("weft run --rm -v data:/data $IMAGE touch /data/table").ok();
    sh("! weft volume backup data -o /dev/full && ! weft cluster backup /dev/full").ok();
    assert_eq!(recorded(), "");
    sh("weft volume backup data -o saved; weft cluster backup state").ok();
    assert!(recorded().contains("data") && recorded().contains("(cluster)"), "{}", recorded());
}

#[test]
#[ignore = "soak: a further case"]
fn backup_of_an_unused_copy_hides_no_late_one() {
    let lab = Lab::cluster("unused-copy", 1, 1);
    shell(
        &lab,
        1,
        "weft run --rm -v data:/data $IMAGE touch /data/table; weft volume bind data n1",
    )
    .ok();
    shell(&lab, 2, "weft volume create data; weft --node self volume backup data -o unused").ok();
    let times = lab.host(1).state_dir().join("backups.json");
    std::fs::write(times, r#"{"data": [1000]}"#).unwrap();
    lab.host(2).restart();
    lab.host(1).restart();
    weft_tests::eventually("both nodes have reported", weft_tests::TIMEOUT, || {
        shell(&lab, 1, "weft node ls --format {{.Status}}").is("Ready\nReady")?;
        shell(&lab, 1, "weft top").has("the last backup of volume data")
    });
}

#[test]
#[ignore = "soak: a further case"]
fn backups_of_a_removed_node_are_still_expected() {
    let lab = Lab::cluster("former-backups", 1, 1);
    let times = lab.host(2).state_dir().join("backups.json");
    std::fs::write(times, r#"{"(cluster)": [1000]}"#).unwrap();
    lab.host(2).restart();
    let late = "the last backup of the cluster";
    weft_tests::eventually("the node has reported", weft_tests::TIMEOUT, || {
        shell(&lab, 1, "weft top").has(late)
    });
    shell(&lab, 1, "weft node rm --force n2; weft top").prints(&[late]);
}
