//! The gRPC library of Python on both sides of a route.

use super::*;

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/scenarios/routes/calls.py");

#[test]
fn calls_streams_and_errors_pass() {
    let lab = Lab::cluster("route-grpc", 1, 0);
    let (ca, python) = (prepare(&lab, NINETY_DAYS), weft_tests::python("grpc"));
    ca.point(SHOP, &NODES[..1]);
    lab.service("api", &["-p", "8080:80"], &["sleep", "1000000"]);
    let task = lab.host(1).container("api").pid().unwrap();
    lab.host(1).sh(&format!("nsenter -t {task} -n {python} {SCRIPT} >/dev/null 2>&1 &")).ok();
    weft(&lab, &format!("route create -d {SHOP} api:80")).ok();
    listed(&lab, "until");
    let client = format!("{python} {SCRIPT} {} {SHOP} {}", NODES[0], ca.root());
    eventually("the calls succeed", TIMEOUT, || lab.outside(&client).is("passed"));
}
