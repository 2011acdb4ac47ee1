//! Tokens, keys and certificates as people paste them, and the errors that they cause.

use std::fs;

use weft_tests::{Lab, Output, TIMEOUT, eventually};

use crate::publish::weft;

/// Lists the nodes over TCP with the files of these names in the lab's directory.
fn list(lab: &Lab, address: &str, [ca, cert, key]: [&str; 3]) -> Output {
    let dir = lab.dir().display();
    let files = format!("--tls-ca {dir}/{ca} --tls-cert {dir}/{cert} --tls-key {dir}/{key}");
    weft(lab, &format!("-H tcp://{address}:2377 {files} node ls"))
}

fn issue(lab: &Lab, name: &str) {
    let dir = lab.dir().join(name);
    fs::create_dir_all(&dir).expect("the directory can be created");
    weft(lab, &format!("cluster client-cert ci --ttl 1h --dir {}", dir.display())).ok();
}

fn list_as(lab: &Lab, address: &str, name: &str) -> Output {
    let files = ["ca.crt", "ci.crt", "ci.key"].map(|file| format!("{name}/{file}"));
    list(lab, address, files.each_ref().map(String::as_str))
}

#[test]
fn pasted_credentials_work_or_are_refused_without_being_printed() {
    let lab = Lab::started("pasted", 2);
    lab.found(1, 0);
    issue(&lab, "good");
    weft(&lab, "cluster client-cert ca").refused(2, &["ca.crt"]);
    let key = fs::read_to_string(lab.dir().join("good/ci.key")).expect("the key was written");
    let with_key = |text: String| {
        fs::write(lab.dir().join("pasted.key"), text).expect("the file can be written");
        list(&lab, "10.99.0.1", ["good/ca.crt", "good/ci.crt", "pasted.key"])
    };
    with_key(format!("  {}", key.replace('\n', "\n  "))).ok();
    let flat = with_key(key.replace('\n', " "));
    assert!(flat.refused(2, &["pasted.key", "line breaks"]).stderr.len() < 250, "{flat}");
    list(&lab, "10.99.0.1", ["good/ci.key", "good/ci.crt", "good/ci.key"])
        .refused(2, &["--tls-ca", "no certificate"]);

    let token = lab.token("worker");
    let secrets = [&token[token.len() - 25..], key.lines().nth(2).expect("a second line")];
    let inline = format!("--tls-key={key}");
    let misplaced: [&[&str]; 5] = [
        &["cluster", "join", &token, "10.99.0.1:2377"],
        &["cluster", "join", "--token", "10.99.0.1:2377", &token],
        &["cluster", "unlock", &token],
        &["--tls-key", &key, "node", "ls"],
        &["-H", "tcp://10.99.0.1:2377", &inline, "node", "ls"],
    ];
    for args in misplaced {
        let said = lab.host(2).weft(args);
        assert!(said.code != 0 && !secrets.iter().any(|it| said.stderr.contains(it)), "{said}");
    }
    let pasted = format!("\u{feff} {token}\r");
    lab.host(2).weft(&["cluster", "join", "--token", &pasted, "10.99.0.1:2377"]).ok();
    list_as(&lab, "10.99.0.2", "good").refused(125, &["is a worker, not a manager"]);

    lab.host(2).cli("cluster leave").ok();
    list_as(&lab, "10.99.0.2", "good").refused(125, &["refused", "its port is open"]);
    lab.host(2).cli("cluster init --advertise-addr eth0").ok();
    list_as(&lab, "10.99.0.2", "good").refused(125, &["not signed by", "another cluster"]);
}

#[test]
#[ignore = "soak: a further case"]
fn certificate_outside_of_its_validity_is_named() {
    let lab = Lab::new("validity", 1);
    let host = lab.host(1);
    host.clock("-3h");
    host.start();
    lab.found(1, 0);
    issue(&lab, "past");
    // The daemon notices a new time within a second.
    let says = |name: &str, wanted: &[&str]| {
        eventually(&format!("the certificate is refused with {wanted:?}"), TIMEOUT, || {
            let said = list_as(&lab, "10.99.0.1", name);
            let fits = said.code == 125 && wanted.iter().all(|word| said.stderr.contains(word));
            if fits { Ok(()) } else { Err(said.to_string()) }
        });
    };
    host.clock("+0");
    says("past", &["certificate expired at", "weft cluster client-cert"]);
    issue(&lab, "present");
    host.clock("+3h");
    says("present", &["not at the manager's", "clocks"]);
    issue(&lab, "future");
    host.clock("+0");
    says("future", &["not valid before", "clocks"]);
}
