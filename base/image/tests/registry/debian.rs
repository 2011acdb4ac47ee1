//! Tests with the registry that Debian packages as `docker-registry`.

use std::{fs, process::Stdio};

use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::{Child, Command},
};
use weft_image::{
    platform::Platform,
    pull::pull,
    push::push,
    registry::{Error, Repository},
};

use crate::{
    Current as _, client, password,
    pull::{layers, store},
    push::local_image,
    server::{PASSWORD, USER},
};

/// Hash of `PASSWORD`.
const BCRYPT: &str = "$2b$04$abcdefghijklmnopqrstuurcCtTXCa1Xa1JU0ihxbOJD6MlST3AKG";

/// Starts a registry, and returns its process and its address. The registry ends with the process
/// value.
async fn start(directory: &std::path::Path) -> (Child, String) {
    let (users, config) = (directory.join("users"), directory.join("config.json"));
    fs::write(&users, format!("{USER}:{BCRYPT}\n")).unwrap();
    let settings = serde_json::json!({
        "version": 0.1,
        "storage": { "filesystem": { "rootdirectory": directory.join("data") } },
        "auth": { "htpasswd": { "realm": "test", "path": users } },
        "http": { "addr": "127.0.0.1:0" },
    });
    // The registry expects YAML, which includes JSON.
    fs::write(&config, settings.to_string()).unwrap();
    let mut child = Command::new("docker-registry")
        .arg("serve")
        .arg(config)
        .stderr(Stdio::piped())
        .stdout(Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .expect("the package docker-registry is installed: see `make setup`");
    let mut log = BufReader::new(child.stderr.take().unwrap()).lines();
    let address = loop {
        let line = log.next_line().await.unwrap().expect("the registry starts");
        if let Some((_, rest)) = line.split_once("listening on ") {
            break rest.split('"').next().unwrap().to_owned();
        }
    };
    // The registry would exit if its log were closed.
    tokio::spawn(async move { while let Ok(Some(_)) = log.next_line().await {} });
    (child, address)
}

#[tokio::test]
async fn pushed_image_can_be_pulled_and_copied() {
    let directory = tempfile::tempdir().unwrap();
    let (_registry, address) = start(directory.path()).await;
    let open = |name: &str, secret: &str| -> Repository {
        let name = format!("{address}/{name}").parse().unwrap();
        client().repository(&name, password(secret)).unwrap()
    };
    let ((_one, first), (_two, second)) = (store(), store());
    let id = local_image(&first, &layers(3));
    let pushed = push(&open("a/b:1", PASSWORD), &first, &id, &|_| ()).await.unwrap();

    assert_eq!(open("a/b:1", PASSWORD).current().await, Ok(pushed.digest));
    let pulled = pull(&open("a/b:1", PASSWORD), &second, &Platform::host(), &|_| ()).await.unwrap();
    assert_eq!((pulled.id, pulled.digest), (id, pushed.digest));

    // The layers are mounted, and the manifest stays as it is.
    let copied = push(&open("c:1", PASSWORD), &second, &id, &|_| ()).await.unwrap();
    assert_eq!(copied.digest, pushed.digest);

    let error = open("a/b:2", PASSWORD).current().await.unwrap_err();
    assert!(matches!(error, Error::NotFound { .. }), "{error}");
    let error = open("a/b:1", "wrong").current().await.unwrap_err();
    assert!(matches!(error, Error::Login { .. }), "{error}");
}
