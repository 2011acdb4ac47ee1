//! The shop across a cloud, a home and an office, and a laptop that reads its database.

use std::fs;

use weft_tests::{Lab, Nat, TIMEOUT, eventually};

use crate::shop::{FILES, Service, Shop};

const CLOUD: &str = "198.51.100.1";
const PLACES: &str = "
services:
  proxy: {deploy: {placement: {constraints: [node.hostname == n1]}}}
  db: {deploy: {placement: {constraints: [node.hostname == n2]}}}
  app: {deploy: {placement: {constraints: [node.hostname == n3]}}}
";
/// Finds Debian's client, which is installed or only unpacked.
const PSQL: &str = r#"
    servers=/usr/local/lib/weft-tests/servers
    export LD_LIBRARY_PATH=$(echo $servers/usr/lib/*-linux-gnu) PGCONNECT_TIMEOUT=10
    $(ls $servers/usr/lib/postgresql/*/bin/psql /usr/lib/postgresql/*/bin/psql 2>/dev/null | head -1)"#;

#[test]
#[ignore = "soak: copies the images of real servers to three sites"]
fn shop_serves_through_a_cloud_node_and_psql_reaches_it_through_wg_quick() {
    let mut shop = Shop::without_cluster(Lab::new("anywhere", 4));
    let tags = Service::ALL.map(|it| (it, shop.publish(it, None))).into();
    let (lab, n1) = (&shop.lab, shop.lab.host(1));
    let cloud = lab.site(1);
    cloud.place(1, "172.31.0.10");
    cloud.map("172.31.0.10", CLOUD);
    let _sites = [(2, Nat::Symmetric), (3, Nat::NoUdp), (4, Nat::Home)].map(|(n, nat)| {
        let site = lab.site_of(n, nat);
        site.add(n);
        site
    });
    (1..=3).for_each(|n| shop.start_daemon(n));
    n1.cli("cluster init --encrypt-overlays").ok();
    for n in [2, 3] {
        lab.host(n).cli(&format!("cluster join --token {} {CLOUD}:2377", lab.token("worker"))).ok();
    }
    lab.nodes_ready(3);
    let places = lab.dir().join("places.yml");
    fs::write(&places, PLACES).unwrap();
    shop.deploy(&tags, "1s", &["-c", places.to_str().unwrap()]).ok();

    let curl = format!("curl -fsS -m 10 --noproxy '*' http://{CLOUD}");
    eventually("an order is taken", TIMEOUT, || {
        lab.outside(&format!("{curl}/orders/7 -X PUT")).text()
    });
    assert_eq!(shop.database_starts(), "n2 on an empty volume\n");
    lab.host(3).cli("node links").prints(&["relay n1", "TLS"]);

    let file = lab.dir().join("shop.conf");
    n1.cli(&format!("device add --network shop_back --allow db:5432 -o {} laptop", file.display()))
        .ok();
    lab.host(4).wg_quick(&file);
    let psql = |statement: &str| {
        let password = format!("export PGPASSWORD=$(cat {FILES}/password.txt)");
        lab.host(4).sh(&format!("{password} {PSQL} -h db.shop_back -U postgres -Atc '{statement}'"))
    };
    eventually("psql reads the order", TIMEOUT, || psql("SELECT id FROM orders").is("7"));
    psql("INSERT INTO orders VALUES (8)").ok();
    assert_eq!(lab.outside(&format!("{curl}/orders")).ok(), "7 8");
    assert_eq!(psql("SELECT generate_series(1, 100000)").ok().lines().count(), 100_000);
    let denied = lab.host(4).sh(&format!("{} tcp cache 6379", lab.peer()));
    assert!(denied.stderr.contains("timed out"), "{denied}");
}
