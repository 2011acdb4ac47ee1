//! Tests of authentication.

use std::{
    fs,
    os::unix::fs::{PermissionsExt, symlink},
    process::Command,
};

use serde_json::{Value, json};
use weft_image::auth::{AuthError, ConfigFile, CredentialStore, Credentials};

fn password(password: &str) -> Credentials {
    Credentials::Password { user: "ann".into(), password: password.into() }
}

#[test]
fn credentials_are_read_in_all_formats() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("config.json");
    let config = json!({ "auths": {
        "https://index.docker.io/v1/": { "auth": "YW5uOmE6Yg==" },
        "https://old.example/v2/": { "username": "ann", "password": "old" },
        "token.example:5000": { "auth": "YW5uOg==", "identitytoken": "long" },
        "helper.example": {},
        "bad.example": { "auth": "?" },
    }});
    fs::write(&path, config.to_string()).unwrap();
    let file = ConfigFile::new(&path);
    let read = |host: &str| file.credentials(host).unwrap();
    assert_eq!(read("docker.io"), Some(password("a:b")));
    assert_eq!(read("old.example"), Some(password("old")));
    assert_eq!(read("token.example:5000"), Some(Credentials::IdentityToken("long".into())));
    assert_eq!((read("token.example"), read("helper.example")), (None, None));
    let error = file.credentials("bad.example").unwrap_err();
    assert!(matches!(error, AuthError::Entry { .. }), "{error}");

    fs::write(&path, "{").unwrap();
    assert!(matches!(file.credentials("a"), Err(AuthError::Invalid { .. })));
}

#[test]
fn file_is_read_as_editors_and_scripts_write_it() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("config.json");
    let file = ConfigFile::new(&path);
    let plain = r#"{"auths": {"docker.io": {"auth": "YW5uOng="}}}"#;
    let wide: Vec<u8> =
        format!("\u{feff}{plain}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    let texts: [&str; 4] = [
        &format!("\u{feff}{plain}"),
        &format!("{plain}}}"),
        r#"{"Auths": {"registry-1.docker.io": {"Auth": "YW5u\nOng="}}, "credsStore": null}"#,
        r#"{"auths": {"index.docker.io": {"Username": "ann", "PASSWORD": "x"}}, "AUTHS": {}}"#,
    ];
    for bytes in texts.map(|text: &str| text.as_bytes().to_vec()).into_iter().chain([wide]) {
        fs::write(&path, &bytes).unwrap();
        let text = String::from_utf8_lossy(&bytes);
        for host in ["docker.io", "registry-1.docker.io"] {
            assert_eq!(file.credentials(host).unwrap(), Some(password("x")), "{text}");
        }
        file.store("a", &password("y")).unwrap();
        assert!(file.erase("docker.io").unwrap(), "{text}");
        let after: Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
        assert_eq!(after, json!({ "auths": { "a": { "auth": "YW5uOnk=" } } }), "{text}");
    }
    fs::write(&path, r#""s3cret""#).unwrap();
    assert!(!file.credentials("a").unwrap_err().to_string().contains("s3cret"));
    fs::write(&path, b"{\n\"psFormat\": \"\xe4\"}").unwrap();
    let error = file.store("a", &password("y")).unwrap_err().to_string();
    assert!(error.contains("config.json") && error.contains("line 2 is not UTF-8"), "{error}");
}

#[test]
fn login_changes_only_its_own_entry() {
    let directory = tempfile::tempdir().unwrap();
    let (path, link) = (directory.path().join("real.json"), directory.path().join("config.json"));
    let before =
        json!({ "psFormat": "x", "auths": { "b": { "auth": "YTpi" } }, "HttpHeaders": {} });
    fs::write(&path, before.to_string()).unwrap();
    fs::set_permissions(&path, fs::Permissions::from_mode(0o644)).unwrap();
    symlink("real.json", &link).unwrap();

    let file = ConfigFile::new(&link);
    assert_eq!(
        file.store("docker.io", &password("x")).unwrap(),
        CredentialStore::File(link.clone())
    );
    assert_eq!(file.credentials("docker.io").unwrap(), Some(password("x")));
    assert!(fs::symlink_metadata(&link).unwrap().is_symlink());
    assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);

    assert!(file.erase("docker.io").unwrap());
    assert!(!file.erase("docker.io").unwrap());
    let after: Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
    assert_eq!(after, before);
    assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 2);
}

#[test]
fn login_creates_a_missing_file() {
    let directory = tempfile::tempdir().unwrap();
    let file = ConfigFile::new(directory.path().join("new/config.json"));
    assert_eq!(file.credentials("a").unwrap(), None);
    assert!(!file.erase("a").unwrap());
    file.store("a", &Credentials::IdentityToken("t".into())).unwrap();
    assert_eq!(file.credentials("a").unwrap(), Some(Credentials::IdentityToken("t".into())));
}

/// Credential helper that keeps one entry in a file next to it.
const HELPER: &str = r#"#!/bin/sh
entry="$(dirname "$0")/entry"
case $1 in
store) cat >"$entry" ;;
get) read -r host
    case $host in
    locked.example) exec sleep 1000 ;;
    odd.example) echo '"s3cret"'; exit ;;
    empty.example) echo '{"username": "", "secret": ""}'; exit ;;
    esac
    grep -s "\"$host\"" "$entry" || { echo credentials not found in native keychain; exit 1; } ;;
erase) rm "$entry" ;;
esac
"#;

/// Runs the next test in a process with its own `PATH`, which is where helpers are found.
#[test]
fn credential_helper_is_used() {
    let directory = tempfile::tempdir().unwrap();
    let program = directory.path().join("docker-credential-test");
    fs::write(&program, HELPER).unwrap();
    fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).unwrap();
    let config = json!({
        "credHelpers": { "own.example": "test", "locked.example": "test", "odd.example": "test",
            "empty.example": "test", "missing.example": "no-such-helper" },
        "auths": { "other.example": { "auth": "YW5uOng=" } },
    });
    fs::write(directory.path().join("config.json"), config.to_string()).unwrap();
    let path = format!("{}:{}", directory.path().display(), std::env::var("PATH").unwrap());
    let output = Command::new(std::env::current_exe().unwrap())
        .args(["auth::helper_stores_and_erases_credentials", "--exact", "--ignored"])
        .env("PATH", path)
        .env("DOCKER_CONFIG", directory.path())
        .env("DOCKER_AUTH_CONFIG", r#"{"auths": {"ci.example": {"auth": "YW5uOng="}}}"#)
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && text.contains("1 passed"), "{text}");
}

#[test]
#[ignore = "child: run by credential_helper_is_used"]
fn helper_stores_and_erases_credentials() {
    let file = ConfigFile::of_user().unwrap();
    assert_eq!(file.credentials("own.example").unwrap(), None);
    assert_eq!(
        file.store("own.example", &password("p")).unwrap(),
        CredentialStore::Helper("test".into())
    );
    assert_eq!(file.credentials("own.example").unwrap(), Some(password("p")));
    assert!(file.erase("own.example").unwrap());
    assert_eq!(file.credentials("own.example").unwrap(), None);

    let token = Credentials::IdentityToken("long".into());
    file.store("own.example", &token).unwrap();
    assert_eq!(file.credentials("own.example").unwrap(), Some(token));

    assert_eq!(file.credentials("other.example").unwrap(), Some(password("x")));
    let error = file.credentials("missing.example").unwrap_err().to_string();
    assert!(error.contains("docker-credential-no-such-helper"), "{error}");

    assert_eq!(file.credentials("ci.example").unwrap(), Some(password("x")));
    assert_eq!(file.credentials("empty.example").unwrap(), None);
    let error = file.credentials("odd.example").unwrap_err().to_string();
    assert!(error.contains("expected JSON") && !error.contains("s3cret"), "{error}");
    let impatient = file.with_timeout(std::time::Duration::from_millis(10));
    let error = impatient.credentials("locked.example").unwrap_err().to_string();
    assert!(error.contains("no answer"), "{error}");
}
