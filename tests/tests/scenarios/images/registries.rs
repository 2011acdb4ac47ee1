//! Registries with quirks, and the settings and credentials of the nodes that use them.

use weft_mock_registry::{Login, Quirk, Rules};
use weft_tests::{Lab, weft_binary};

use super::REGISTRY;

#[test]
fn mirror_with_a_path_and_name_in_an_insecure_range_are_used() {
    let lab = Lab::new("registry-settings", 1);
    let host = lab.host(1);
    let mirror = lab.mock_registry(5000, Rules { prefix: "/cache", ..Rules::harbor() });
    let target = lab.mock_registry(80, Rules::with(Login::Token, &[Quirk::LocationWithPort]));
    mirror.add_image("library/web:1", &[weft_mock_registry::tar(&[("file", b"content")])]);
    let names = lab.dir().join("hosts").display().to_string();
    host.sh(&format!("echo 10.99.0.254 registry.test >{names}; mount --bind {names} /etc/hosts"))
        .ok();

    let (state, run) =
        (host.state_dir().display().to_string(), host.run_dir().display().to_string());
    let wrong =
        ["daemon", "--state-dir", &state, "--run-dir", &run, "--registry-mirror=ftp://mirror.test"];
    host.weft(&wrong).refused(1, &["invalid registry-mirror", "https://mirror.example"]);

    host.start_with(
        &[&REGISTRY[..], &["--registry-mirror=http://10.99.0.254:5000/cache"]].concat(),
    );
    host.wait_until_ready();
    host.cli("pull web:1").ok();
    host.cli("tag web:1 registry.test/web:1").ok();
    host.cli("push registry.test/web:1").ok();
    assert!(target.state().manifests.contains_key(&("web".to_owned(), "1".to_owned())));
}

#[test]
#[ignore = "soak: a further case"]
fn service_needs_no_credential_helper_and_downloads_each_manifest_once() {
    let lab = Lab::new("registry-helper", 1);
    let (host, program) = (lab.host(1), lab.dir().join("weft"));
    // The program may be below /root.
    std::fs::copy(weft_binary(), &program).expect("the lab's directory can be written");
    host.runs(&program);
    host.sh(r#"mount -t tmpfs none /root; mkdir /root/.docker
               echo '{"credsStore": "absent"}' >/root/.docker/config.json"#)
        .ok();
    super::start(host);
    lab.found(1, 0);
    let (harbor, private) =
        (lab.mock_registry(5000, Rules::harbor()), lab.mock_registry(5001, Rules::ecr()));
    let image = lab.publish(&harbor, "team/web:1");
    host.weft(&["service", "create", "--name", "web", "--stop-grace-period", "10ms", &image]).ok();

    host.kill9();
    super::start(host);
    lab.nodes_ready(1);
    host.weft(&["service", "update", "-d", "--image", &image, "web"]).ok();
    host.weft(&["pull", &image]).ok();
    let seen = harbor.state().seen.clone();
    let downloads =
        seen.iter().filter(|seen| seen.method == "GET" && seen.path.contains("/manifests/"));
    assert_eq!(downloads.count(), 1);

    let image = format!("{}/team/web:1", private.address);
    host.weft(&["service", "create", "-d", "--name", "private", &image])
        .refused(1, &["docker-credential-absent"]);
}
