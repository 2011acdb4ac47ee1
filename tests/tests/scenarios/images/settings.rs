//! Settings and directories that a container inherits from its image, here an OCI layout.

use std::{fs, path::Path};

use serde_json::{Value, json};
use weft_tests::{ARCHITECTURE, Host, Lab};

use super::shows;

const HOUR: u64 = 3_600_000_000_000;
const TYPE: &str = "application/vnd.oci.image";

/// Writes a layout with one image, whose /etc is in the lower of two layers.
fn write_layout(lab: &Lab, dir: &Path) {
    let blobs = dir.join("blobs/sha256");
    fs::create_dir_all(&blobs).expect("the directory is writable");
    let blob = |kind: &str, script: &str| {
        let script = format!("set -e; cd {}; {script} >new; sha256sum new", dir.display());
        let hex = lab.outside(&script).ok()[..64].to_owned();
        fs::rename(dir.join("new"), blobs.join(&hex)).expect("the directory is writable");
        let size = fs::metadata(blobs.join(&hex)).expect("the directory is writable").len();
        json!({"mediaType": format!("{TYPE}.{kind}"), "digest": format!("sha256:{hex}"), "size": size})
    };
    let document = |kind: &str, value: Value| blob(kind, &format!("echo '{value}'"));
    let layers = [
        "mkdir -m 775 etc; chown 33:34 etc; tar -c etc",
        "mkdir bin; cp /bin/busybox bin; bin/busybox --install bin; tar -c bin",
    ]
    .map(|script| blob("layer.v1.tar", script));
    let config = json!({
        "architecture": ARCHITECTURE,
        "os": "linux",
        "config": {
            "Cmd": ["sleep", "1000000"],
            "Env": ["PATH=/bin", "WEFT_TEST_UNSET=1"],
            "ExposedPorts": {"70-71/udp": {}, "71/udp": {}},
            "Healthcheck": {
                "Test": ["CMD", "true"],
                "Interval": HOUR,
                "StartPeriod": HOUR,
                "StartInterval": 1_000_000,
            },
        },
        "rootfs": {"type": "layers", "diff_ids": [layers[0]["digest"], layers[1]["digest"]]},
    });
    let config = document("config.v1+json", config);
    let manifest = json!({"schemaVersion": 2, "config": config, "layers": layers});
    let index = json!({"schemaVersion": 2, "manifests": [document("manifest.v1+json", manifest)]});
    fs::write(dir.join("index.json"), index.to_string()).expect("the directory is writable");
    fs::write(dir.join("oci-layout"), r#"{"imageLayoutVersion": "1.0.0"}"#)
        .expect("the directory is writable");
}

pub(super) fn check(lab: &Lab, host: &Host) {
    write_layout(lab, &lab.dir().join("layout"));
    let run = "run -d --name oci --health-retries 7 -e WEFT_TEST_UNSET -v short:/short \
               --mount src=long,dst=/long --mount type=tmpfs,dst=/memory oci:./layout";
    let run = host.weft_argv(&run.split_whitespace().collect::<Vec<_>>()).join(" ");
    host.sh(&format!("cd {} && {run}", lab.dir().display())).ok();
    let look = "stat -c '%u:%g %a' /etc; echo ${WEFT_TEST_UNSET-unset}";
    assert_eq!(host.weft(&["exec", "oci", "sh", "-c", look]).ok(), "33:34 775\nunset");
    // Only the start interval leads to a probe within the hour.
    shows(host, &["inspect", "-f", "{{.State.Health.Status}}", "oci"], "healthy");

    let inspect = |name: &str| {
        serde_json::from_str::<Value>(&host.weft(&["inspect", name]).ok()).expect("valid JSON")[0]
            .take()
    };
    let shown = inspect("oci");
    assert_eq!(shown["Config"]["Env"], json!(["PATH=/bin"]));
    assert_eq!(shown["Config"]["ExposedPorts"], json!({"70/udp": {}, "71/udp": {}}));
    assert!(shown["LogPath"].as_str().is_some_and(|path| path.ends_with("/log")), "{shown}");
    let (binds, mounts) = (&shown["HostConfig"]["Binds"], &shown["HostConfig"]["Mounts"]);
    assert_eq!((binds, &shown["HostConfig"]["Tmpfs"]), (&json!(["short:/short"]), &json!({})));
    assert_eq!([&mounts[0]["Source"], &mounts[1]["Target"]], ["long", "/memory"]);

    host.cli("commit oci again").ok();
    for health in [shown, inspect("again")].map(|mut it| it["Config"]["Healthcheck"].take()) {
        assert_eq!(health["Test"], json!(["CMD", "true"]));
        let numbers = ["Interval", "StartInterval", "Retries"].map(|key| health[key].as_u64());
        assert_eq!(numbers, [HOUR, 1_000_000, 7].map(Some));
    }
}
