//! Tests the public gRPC API with standard Python clients that only use reflection, over the Unix
//! socket and with mutual TLS on port 2377.

use std::{fs, path::Path};

use weft_tests::{Lab, python};

#[test]
fn python_client_uses_the_api_by_reflection() {
    let python = python("grpc, grpc_reflection, grpc_status");
    let lab = Lab::cluster("grpc", 1, 1);
    let host = lab.host(1);
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/scenarios/grpc/client.py");
    let script = script.display().to_string();
    let image = lab.image();
    let unix = format!("unix:{}", host.run_dir().join("weft.sock").display());
    let client = |more: &[&str]| {
        let mut argv = vec![python, script.as_str()];
        argv.extend(more);
        host.run(&argv).ok()
    };
    let said = client(&[&unix, &image]);
    assert!(said.ends_with("done"), "{said}");
    host.eventually("the network of the removed service is unused", 20, |host| {
        host.cli("network rm py").text()
    });

    let dir = lab.dir().join("certs");
    fs::create_dir(&dir).expect("the directory can be created");
    let dir = dir.display().to_string();
    host.weft(&["cluster", "client-cert", "robot", "--dir", &dir]).ok();
    let files = ["ca.crt", "robot.crt", "robot.key"].map(|name| format!("{dir}/{name}"));
    let said = client(&["10.99.0.1:2377", &image, &files[0], &files[1], &files[2]]);
    assert!(said.ends_with("done"), "{said}");

    host.weft(&["cluster", "client-cert", "guest", "--role", "read", "--dir", &dir]).ok();
    let [ca, cert, key] = &files;
    let (guest, secret) = (format!("{dir}/guest.crt"), format!("{dir}/guest.key"));
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/scenarios/grpc/tools.py");
    let script = script.display().to_string();
    let files = [ca, cert, key, &guest, &secret].map(String::as_str);
    let argv = [&[python, &script, "10.99.0.1:2377", &image, "n2"][..], &files].concat();
    let said = host.run(&argv).ok();
    assert!(said.ends_with("done"), "{said}");
    // The command line can also access the other node.
    let tcp = ["-H", "tcp://10.99.0.1:2377", "--tls-ca", ca, "--tls-cert", cert, "--tls-key", key];
    let far = [&tcp[..], &["--node", "n2", "run", "--rm", &image, "hostname", "-s"]].concat();
    assert_eq!(host.weft(&far).ok().len(), 12, "the output is not a short container ID");
}

#[test]
fn line_of_the_manual_generates_a_client() {
    let (root, dir) =
        (concat!(env!("CARGO_MANIFEST_DIR"), "/.."), tempfile::tempdir().expect("a directory"));
    let page = include_str!("../../../docs/reference/api.md");
    let line = page.lines().find(|line| line.contains("grpc_tools.protoc")).expect("a command");
    let script = format!(
        "python() {{ {} \"$@\"; }}; ln -s {root}/proto; {line}
         python -c 'from weft.v1 import api_pb2, api_pb2_grpc, types_pb2'
         {line} proto/weft/v1/fault.proto
         python -c 'from weft.v1 import fault_pb2; fault_pb2.FaultSpec'",
        python("grpc_tools")
    );
    let mut bash = std::process::Command::new("bash");
    weft_tests::Output::of(bash.args(["-ec", &script]).current_dir(&dir), &[&script]).ok();
}
