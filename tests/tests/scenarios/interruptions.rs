//! A bad release against each command that interrupts it. It stays in its first batch, and its rollback
//! returns to the release before it.

use std::fs;

use serde_json::json;
use weft_tests::{Lab, TIMEOUT, eventually};

use crate::secrets::shell;

/// The first one is the control.
const INTERRUPTIONS: [&str; 16] = [
    "true",
    "weft service scale -d $app=4",
    "weft service update -d --label-add team=web $app",
    "weft service update -d --env-add OTHER=1 $app",
    "weft service update -d --force $app",
    "weft service update -d --publish-add 80 $app",
    "weft service update -d --egress none $app",
    "! weft service rebalance -d $app",
    "weft route create -d --no-tls $stack.test $app:80",
    "echo new | weft secret update -d ${stack}_key -",
    "echo new | weft config update -d ${stack}_site -",
    "echo new >content; weft stack deploy -d -c bad.yml $stack",
    "weft stack deploy -d -c bad.yml $stack",
    "weft system prune -af; weft secret prune -f; weft config prune -f",
    "weft network prune -f --filter until=0s",
    "weft node update --availability drain $(weft service ps --format {{.Node}} -f name=$app.2 $app | head -1)",
];

/// The release `bad` exits once the file `crash` exists. Each task notes its release and slot.
fn stack_file(lab: &Lab, release: &str) -> String {
    let script = "touch /lab/ran/$$RELEASE.$$SLOT
        until test $$RELEASE = bad -a -e /lab/crash; do sleep 0.1; done; exit 1";
    let service = json!({
        "image": lab.image(),
        "command": ["sh", "-c", script],
        "stop_signal": "KILL",
        "environment": { "RELEASE": release, "SLOT": "{{.Task.Slot}}" },
        "volumes": [format!("{}:/lab", lab.dir().display())],
        "secrets": ["key"],
        "configs": ["site"],
        "deploy": {
            "replicas": 3,
            "update_config": {
                "failure_action": "rollback",
                "monitor": if release == "bad" { "1h" } else { "100ms" },
            },
            "rollback_config": { "monitor": "100ms" },
        },
    });
    let content = json!({ "file": "content" });
    json!({ "services": { "app": service }, "secrets": { "key": content }, "configs": { "site": content } })
        .to_string()
}

#[test]
#[ignore = "soak: takes minutes"]
fn bad_release_is_rolled_back_after_each_interruption() {
    let lab = Lab::cluster("interruptions", 1, 1);
    for release in ["good", "bad"] {
        fs::write(lab.dir().join(format!("{release}.yml")), stack_file(&lab, release)).unwrap();
    }
    for (number, interruption) in INTERRUPTIONS.into_iter().enumerate() {
        println!("against `{interruption}`");
        let names = format!("stack=s{number}; app=s{number}_app");
        let sh = |script: &str| shell(&lab, 1, &format!("{names}; {script}"));
        sh("rm -rf crash ran; mkdir ran; echo old >content
            for node in n1 n2; do weft node update --availability active $node; done
            weft stack deploy -q -c good.yml $stack
            weft stack deploy -d -c bad.yml $stack")
        .ok();
        eventually("the first batch runs", TIMEOUT, || sh("ls ran").has("bad"));
        sh(interruption).ok();
        sh("touch crash").ok();
        eventually("the release is rolled back", TIMEOUT, || {
            sh("weft service inspect -f {{.UpdateStatus.State}} $app").has("rollback_completed")
        });
        sh("weft service inspect -f '{{json .Spec}}' $app").prints(&["RELEASE=good"]);
        let slots = sh("ls ran | grep bad").ok();
        assert_eq!(slots.lines().count(), 1, "against `{interruption}`, these have run:\n{slots}");
        sh("weft stack rm $stack").ok();
    }
}
