//! A first deployment as a company makes it: cloud machines with firewalld, a private Harbor, and no
//! settings.

use std::fs;

use weft_mock_registry::{Login, PASSWORD, Rules, USER, certificate_for};
use weft_tests::{Lab, TIMEOUT, eventually};

use crate::{
    public_addresses::{FIRST, cloud, join, public},
    publish::tasks_behind,
    secrets::shell,
};

const STACK: &str = "
services:
  web:
    image: IMAGE
    command: [peer, serve, '80']
    stop_signal: SIGKILL
    ports: ['8080:80']
    networks: [default, back]
    deploy: {mode: global}
  db:
    image: IMAGE
    command: [peer, serve, '5432']
    stop_signal: SIGKILL
    networks: [back]
    deploy: {placement: {constraints: [node.hostname == n3]}}
networks:
  back:
    driver_opts: {encrypted: ''}
";

#[test]
#[ignore = "soak: takes over half a minute"]
fn three_cloud_hosts_with_firewalld_serve_a_stack_from_harbor() {
    let lab = Lab::new("cloud-stack", 3);
    let _sites = [1, 2, 3].map(|n| cloud(&lab, &[(n, FIRST)]));
    let (certificate, tls) = certificate_for("10.99.0.254");
    let authorities = lab.dir().join("authorities.pem");
    fs::write(&authorities, certificate).expect("the file can be written");
    let rules = Rules { login: Login::PrivateToken, tls: Some(tls), ..Rules::harbor() };
    let harbor = lab.mock_registry(5000, rules);
    let image = lab.publish(&harbor, "team/web:1");
    let _outside = lab.outside_server(7000);
    for host in lab.hosts() {
        host.firewalld("nftables");
        host.trusts(&authorities);
        host.start();
    }

    shell(&lab, 1, "weft cluster init").ok();
    join(&lab, 2, "manager", "198.51.100.1:2377").ok();
    join(&lab, 3, "worker", "198.51.100.1:2377").ok();
    lab.nodes_ready(3);
    fs::write(lab.dir().join("shop.yml"), STACK.replace("IMAGE", &image))
        .expect("the file can be written");
    let deploy = format!(
        "export DOCKER_CONFIG=$PWD/login
         printf %s '{PASSWORD}' | weft login -u {USER} --password-stdin {}
         weft stack deploy --with-registry-auth -c shop.yml shop",
        harbor.address
    );
    shell(&lab, 1, &deploy).ok();

    for n in 1..=3 {
        tasks_behind(lab.outside_pid(), &format!("{}:8080", public(n)), 3);
        let web = lab.host(n).container("shop_web");
        web.eventually("the database answers", 30, |web| web.tcp("db", 5432));
        web.eventually("the internet answers", 30, |web| web.tcp("10.99.0.254", 7000));
    }
    for host in lab.hosts() {
        eventually("doctor finds no problem", TIMEOUT, || host.weft(&["doctor"]).text());
    }
}
