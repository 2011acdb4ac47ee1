//! PostgreSQL under load on a node behind NAT, which is then lost.

use weft_tests::{Host, Lab};

use super::shows;
use crate::public_addresses::{FIRST, join};
use crate::secrets::shell;

/// The programs are those of this host, installed or unpacked by deploy/setup.sh.
const CREATE: &str = r#"
    unpacked=/usr/local/lib/weft-tests/servers
    path=$(echo $unpacked/usr/lib/postgresql/*/bin /usr/lib/postgresql/*/bin /bin | tr ' ' :)
    libraries=$(echo $unpacked/usr/lib/*-linux-gnu | tr ' ' :)
    echo postgres:x:999:999::/:/bin/sh >>rootfs/etc/passwd
    install -d -o 999 -m 700 rootfs/data
    weft service create -d --name db --user 999 --stop-signal INT --constraint node.labels.db==yes \
      --mount src=data,dst=/data --mount type=bind,src=/usr,dst=/usr,readonly \
      -e "PATH=$path" -e "LD_LIBRARY_PATH=$libraries" -e PGDATA=/data -e PGHOST=/data $IMAGE sh -c \
      '[ -e /data/PG_VERSION ] || initdb -kN --no-locale --wal-segsize 1; exec postgres -k /data -c jit=off'"#;
const COMMITS: &str = "select count(*) from pgbench_history";
const BALANCED: &str =
    "select sum(abalance) = (select sum(delta) from pgbench_history) from pgbench_accounts";

fn sql(query: &str) -> String {
    format!("weft exec db.1 psql -Atc '{query}'")
}

#[test]
#[ignore = "soak: starts PostgreSQL several times"]
fn database_returns_with_all_commits_from_before_its_backup() {
    let lab = Lab::new("backups-postgres", 2);
    let sh = |script: &str| shell(&lab, 1, script);
    let home = lab.site(2);
    home.place(2, FIRST);
    lab.hosts().for_each(Host::start);
    lab.found(1, 0);
    join(&lab, 2, "worker", "10.99.0.1:2377").ok();
    lab.nodes_ready(2);
    sh(&format!("weft node update --label-add db=yes n2; {CREATE}")).ok();
    shows(&lab, &sql("select 1"), "1");
    sh("weft exec db.1 pgbench -iq; weft exec -d db.1 pgbench -c 2 -R 200 -T 900").ok();
    shows(&lab, &sql(&format!("select ({COMMITS}) > 100")), "t");

    let before = sh(&sql(COMMITS)).ok();
    sh("weft volume backup data -o data.tar.zst 2>&1").prints(&["db.1 was paused for"]);
    sh(&sql("drop table pgbench_accounts")).ok();
    let is_intact = || {
        shows(&lab, &sql(BALANCED), "t");
        assert_eq!(sh(&sql(&format!("select ({COMMITS}) >= {before}"))).ok(), "t");
    };
    let restore = "weft volume restore data data.tar.zst";
    for flags in ["", "--node n1"] {
        sh(&format!("{restore} {flags}")).refused(1, &["in use by db.1", "service scale db=0"]);
    }
    shell(&lab, 2, "weft volume create spare").ok();
    let list = "weft volume ls --format '{{.Name}} {{.Node}} {{.UsedBy}}.'";
    assert_eq!(sh(list).ok(), "data n2 db.\nspare n2 .");
    assert_eq!(sh("weft volume ls -q").ok(), "");

    sh(&format!("weft service scale db=0; {restore}")).prints(&["Restored data on n2"]);
    sh("weft service scale -d db=1").ok();
    is_intact();

    lab.host(2).lose_power();
    shows(&lab, "weft volume ls | grep -c 'n2 (down)'", "1");
    sh("weft volume backup data -o data.tar.zst").refused(1, &["on n2, which is down"]);
    sh(&format!("weft node update --label-add db=yes n1; {restore}"))
        .prints(&["Restored data on n1"]);
    is_intact();
    assert_eq!(sh(list).ok(), "data n1 db.");
}
