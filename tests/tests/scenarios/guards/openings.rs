//! Changes that open access without a change of the guard itself.

use weft_model::access::Guard;
use weft_tests::{Lab, TIMEOUT, eventually};

use super::{
    OPENS,
    site::{File, Site},
};
use crate::docker_api::{CLIENTS, start_daemon};

fn closed_site(guard: Guard) -> Site {
    let site = Site::new(guard);
    site.close();
    site
}

#[test]
fn each_way_around_a_restricted_route_is_named() {
    let site = closed_site(Guard::Allow);
    let second = "route create -d --no-tls other.test shop_subject:80";
    site.admin(second).refused(1, &["route other.test allows all addresses", "--open-access"]);
    site.admin(&format!("{second} --open-access"))
        .warns(&["opens access: route other.test allows all addresses"]);
    let published = site.admin("service update -d --publish-add 8080:80 shop_subject");
    published.warns(&["published port 8080 opens access"]);
    for flag in ["trusted-proxy", "proxy-protocol"] {
        site.admin(&format!("cluster update --{flag} 10.99.0.254"))
            .warns(&[OPENS, "route shop.test believes"]);
    }
    eventually("the audit has it", TIMEOUT, || {
        site.admin("audit --format json").has("believes the PROXY protocol")
    });
}

#[test]
#[ignore = "soak: a further case"]
fn a_policy_widens_the_rules_of_its_service() {
    let site = closed_site(Guard::Accept);
    let created = site.admin("policy create --network shop_default --from service=shop_stranger --to service=shop_subject");
    site.holds_unless(&created, OPENS);
    let removed = site.admin(&format!("policy rm {}", site.admin("policy ls -q").ok()));
    assert_eq!(removed.stderr, "");
    site.holds();
}

#[test]
#[ignore = "soak: a further case"]
fn a_route_stays_closed_when_a_rollback_returns_it() {
    let site = closed_site(Guard::Allow);
    site.deploy(File { name: "renamed", ..File::CLOSED }, "").ok();
    site.admin("stack rollback shop").ok();
    site.holds();
}

#[test]
fn rollback_by_dockers_client_keeps_the_rules() {
    let lab = Lab::new("docker-rollback", 1);
    let host = lab.host(1);
    let socket = format!("unix://{}/docker.sock", host.run_dir().display());
    start_daemon(host, &["--docker-socket", &socket]);
    lab.found(1, 0);
    lab.serve("db", &[]);
    host.cli("service update -q --accept app:80 db").ok();
    let docker = format!("{CLIENTS}/docker --config {} -H {socket}", lab.dir().display());
    host.sh(&format!("{docker} service rollback -d db")).warns(&["db keeps its present rules"]);
    host.cli("service inspect db").prints(&["app:80"]);
}
