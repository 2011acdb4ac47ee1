//! Tests with certificates and TLS settings that only OpenSSL can serve.

use std::{fs, process::Stdio};

use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::Command,
};
use weft_image::registry::{Client, Settings};

use crate::{password, settings};

/// Logs in to a server, as a checked and as an insecure one, and returns the errors. `key` has the
/// arguments for a new certificate, and `server` those for the server. `before` is a script that may
/// write `ca.crt`; without that file, the client trusts the new certificate itself.
async fn errors(before: &str, key: &str, server: &str) -> [Option<String>; 2] {
    let directory = tempfile::tempdir().unwrap();
    // Since release 3.2, OpenSSL writes version 1 only with a flag that older ones lack.
    let script = format!(
        "printf '[req]\\ndistinguished_name=req\\n' >config
         make() {{ openssl req -x509 -config config -nodes -subj /CN=r -keyout key -out crt \"$@\"; }}
         {before}
         make {key} || make $(echo {key} | sed s/-x509v1//) || exit
         [ -e ca.crt ] || cp crt ca.crt
         exec openssl s_server -www -accept 127.0.0.1:0 -cert crt -key key {server}"
    );
    let mut child = Command::new("sh")
        .args(["-c", &script])
        .current_dir(directory.path())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    let mut output = BufReader::new(child.stdout.take().unwrap()).lines();
    let host = loop {
        let line = output.next_line().await.unwrap().expect("openssl is installed and starts");
        // Linux connects 0.0.0.0 to the loopback interface, but it is not insecure by default.
        if let Some(port) = line.strip_prefix("ACCEPT 127.0.0.1:") {
            break format!("0.0.0.0:{port}");
        }
    };
    fs::create_dir(directory.path().join(&host)).unwrap();
    fs::copy(directory.path().join("ca.crt"), directory.path().join(&host).join("ca.crt")).unwrap();
    let login = async |insecure: Vec<String>| {
        let settings = Settings { certificates: directory.path().into(), insecure, ..settings() };
        let result = Client::new(settings).login(&host, password("x").unwrap()).await;
        result.err().map(|error| error.to_string())
    };
    [login(Vec::new()).await, login(vec![host.clone()]).await]
}

fn named(curve: &str) -> String {
    format!("-newkey ec -pkeyopt ec_paramgen_curve:{curve} -addext subjectAltName=IP:0.0.0.0")
}

#[tokio::test]
async fn signatures_of_authorities_on_all_curves_are_checked() {
    for (curve, hash) in [
        ("P-521", "sha256"),
        ("P-521", "sha384"),
        ("P-521", "sha512"),
        ("P-384", "sha512"),
        ("P-256", "sha512"),
    ] {
        let authority = |name: &str| {
            format!("make {} -subj /CN=a -keyout {name}.key -out {name}.crt\n", named(curve))
        };
        let before = authority("ca") + &authority("other");
        let by =
            |name: &str| format!("{} -{hash} -CA {name}.crt -CAkey {name}.key", named("P-256"));
        assert_eq!(errors(&before, &by("ca"), "").await, [None, None], "{curve} {hash}");
        let [error, _] = errors(&before, &by("other"), "").await;
        assert!(error.as_ref().is_some_and(|e| e.contains("BadSignature")), "{curve} {error:?}");
    }
}

#[tokio::test]
async fn insecure_registry_may_have_any_certificate_and_other_failures_name_their_cause() {
    let old = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -x509v1".to_owned();
    for (key, server, expected) in [
        (named("P-256"), "", [None, None]),
        (named("P-521"), "", [None, None]),
        (named("P-521"), "-tls1_2", [Some("P-521 needs TLS 1.3"); 2]),
        (named("P-256"), "-tls1_2 -sigalgs ECDSA+SHA512", [None, None]),
        (named("P-256"), "-Verify 1", [Some("wants a client certificate"); 2]),
        (named("P-256"), "-tls1_2 -Verify 1", [Some("/client.cert and client.key"); 2]),
        (old, "", [Some("version 1 of X.509"), None]),
        (named("P-256"), "-tls1_2 -cipher ECDHE-ECDSA-AES128-SHA", [Some("AES-GCM"); 2]),
    ] {
        let found = errors("", &key, server).await;
        for (error, expected) in found.iter().zip(expected) {
            let matches = match (error, expected) {
                (Some(error), Some(text)) => error.contains(text),
                (error, text) => error.is_none() && text.is_none(),
            };
            assert!(matches, "{key} {server}: {found:?}");
        }
    }
}
