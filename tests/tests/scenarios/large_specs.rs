//! Services whose specs are as large as the limits allow.

use std::fs;

use weft_tests::{Lab, Output, TIMEOUT, eventually};

use crate::publish::weft;

fn create(lab: &Lab, env: &str, flags: &str, command: &str) -> Output {
    let file = lab.dir().join("env");
    fs::write(&file, env).expect("the file can be written");
    let (file, image) = (file.display(), lab.image());
    weft(lab, &format!("service create -d --env-file {file} {flags} {image} {command}"))
}

#[test]
#[ignore = "soak: starts many tasks"]
fn tasks_with_large_specs_start_and_do_not_stay_in_the_assignments() {
    let lab = Lab::cluster("large-specs", 1, 0);
    let host = lab.host(1);
    let env: String = (0..9).map(|n| format!("V{n}={}\n", "x".repeat(100_000))).collect();
    create(&lab, &env, "--name big --replicas 1000", "true").refused(1, &["--replicas", "hint: "]);
    create(&lab, &env, "--name big --replicas 12 --stop-grace-period 0s", "sleep 1000000").ok();
    weft(&lab, "service scale -d big=1000").refused(1, &["--replicas", "hint: "]);
    let all_run = || {
        eventually("all tasks run", TIMEOUT, || {
            weft(&lab, "service ls --format {{.Replicas}}").is("12/12")
        });
    };
    all_run();
    let before = weft(&lab, "ps -q").ok();
    assert_eq!(before.lines().count(), 12);
    host.restart();
    eventually("the saved assignments are small", TIMEOUT, || {
        let size = fs::metadata(host.state_dir().join("assignments")).map_or(0, |it| it.len());
        if (1..100_000).contains(&size) { Ok(()) } else { Err(format!("{size} bytes")) }
    });
    all_run();
    assert_eq!(weft(&lab, "ps -q").ok(), before);
    for id in before.lines() {
        assert_eq!(host.weft(&["exec", id, "sh", "-c", "echo ${#V8}"]).ok(), "100000");
    }
}

#[test]
fn limits_apply_after_templates_are_expanded() {
    let lab = Lab::cluster("large-templates", 1, 0);
    let doubling = "{{$a = print $a $a}}".repeat(11);
    let large = format!("{{{{$a := printf \"%1000s\" .Task.Slot}}}}{doubling}{{{{$a}}}}");
    let limit = "after templates are expanded";
    create(&lab, &format!("X={large}"), "--name all", "true").refused(1, &[limit, "hint: "]);
    let loops =
        r#"{{$a := split (printf "%400s" .Task.Slot) ""}}{{range $a}}{{range $a}}{{end}}{{end}}"#;
    let slow: String = (0..10).map(|n| format!("V{n}={loops}\n")).collect();
    create(&lab, &slow, "--name slow", "true").refused(1, &["steps"]);

    let second = format!("X={{{{if eq .Task.Slot \"2\"}}}}{large}{{{{end}}}}");
    create(&lab, &second, "--name one --replicas 2 --restart-condition none", "sleep 1000000").ok();
    eventually("one task runs and one is rejected", TIMEOUT, || {
        let line = "service ps one --no-trunc --format {{.CurrentState}}{{.Error}}";
        let shown = lab.host(1).cli(line).text()?;
        if shown.contains("Running") && shown.contains(limit) { Ok(()) } else { Err(shown) }
    });
    weft(&lab, "service rm one").ok();
}
