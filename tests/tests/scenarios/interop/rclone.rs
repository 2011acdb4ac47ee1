//! `rclone serve docker` as a volume driver: on a socket, and as a managed plugin.

use serde_json::json;
use weft_tests::Lab;

use crate::{
    docker_api::{OTHER_CLIENTS, start_daemon},
    guests::prints,
    plugins::private_directories,
    secrets::shell,
};

#[test]
#[ignore = "interop: needs other programs"]
fn rclone_serves_volumes() {
    let rclone = format!("{}/rclone", std::env::var(OTHER_CLIENTS).expect("set by make interop"));
    let lab = Lab::new("rclone", 1);
    let (host, registry) = (lab.host(1), lab.registry(5000));
    let sh = |script: &str| shell(&lab, 1, script);
    private_directories(host);
    start_daemon(host, &[]);
    host.weft(&["cluster", "init", "--advertise-addr", &host.ip()]).ok();
    sh(&format!(
        "mkdir remote; HOME=$PWD {rclone} serve docker --base-dir /run/rclone >rclone.log 2>&1 &"
    ))
    .ok();
    sh(&format!("echo seed >{}/www/file", lab.image().replace("rootfs:", ""))).ok();
    prints("rclone", || sh("weft info -f '{{.Plugins.Volume}}'"));
    let remote = lab.dir().join("remote").display().to_string();
    let config = json!({
        "interface": { "types": ["docker.volumedriver/1.0"], "socket": "rclone.sock" },
        "entrypoint": ["/rclone", "serve", "docker", "--base-dir", "/mnt"],
        "propagatedMount": "/mnt",
        "linux": { "capabilities": ["CAP_SYS_ADMIN"], "devices": [{ "path": "/dev/fuse" }] },
        "mounts": [
            { "source": "/usr", "destination": "/usr", "type": "bind", "options": ["ro"] },
            { "source": remote, "destination": remote, "type": "bind" },
        ],
    });
    let files = format!("cp {rclone} .; ln -s usr/bin usr/lib usr/lib64 .");
    let name = lab.push_plugin(&registry, "rclone/volumes:1", &files, &config);
    sh(&format!("weft plugin install --grant-all-permissions --alias managed {name}")).ok();

    for driver in ["rclone", "managed"] {
        let (volume, path) = (format!("of-{driver}"), format!("{remote}/{driver}"));
        sh(&format!("mkdir {path}; weft volume create -d {driver} -o remote={path} {volume}")).ok();
        sh(&format!("weft run --rm -v {volume}:/v $IMAGE grep ' /v ' /proc/mounts"))
            .prints(&["fuse.rclone"]);
        // The volume gets the image's files.
        sh(&format!("weft run --rm -v {volume}:/www $IMAGE grep -q seed /www/file")).ok();
        sh(&format!(
            "weft service create --name db --init --mount src={volume},dst=/v $IMAGE sleep 1000
             weft exec db.1 sh -c 'echo orders >/v/table'"
        ))
        .ok();
        prints("orders", || sh(&format!("cat {path}/table")));
        host.kill9();
        start_daemon(host, &[]);
        prints("orders", || sh("weft exec db.1 cat /v/table"));
        prints("db", || sh("weft service rm db"));
        // rclone refuses to remove a volume that lacks an Unmount.
        prints(&volume, || sh(&format!("weft volume rm {volume}")));
        sh("! grep fuse.rclone /proc/mounts").ok();
        assert_eq!(sh(&format!("ls -A {path}")).ok(), "file\ntable");
    }
    sh("weft plugin disable managed; weft plugin rm managed").ok();
}
