//! Planned and monitored updates, reservations, jobs and templates.

use weft_tests::{Lab, TIMEOUT, eventually};

use super::secrets::shell;

#[test]
fn update_is_planned_and_rolled_back_when_a_task_fails() {
    let lab = Lab::cluster("updates", 1, 0);
    let sh = |script: &str| shell(&lab, 1, script);
    sh(r#"printf '\357\273\277A=1\r\nB=1\r\nROLE={{if eq .Task.Slot "1"}}first{{else}}other{{end}}\r\n' >env"#).ok();
    sh("weft service create --name web --replicas 2 --init --env-file env -e B=2 \
        --hostname 'w{{.Task.Slot}}' --reserve-memory 8m --update-monitor 1m \
        --mount 'src=data{{.Task.Slot}},dst=/data,volume-label=of={{.Service.Name}}' \
        --update-failure-action rollback --rollback-parallelism 0 $IMAGE sleep 1000")
    .ok();
    let seen = sh("for n in 1 2; do weft exec web.$n sh -c 'echo $A $B $ROLE $HOSTNAME'; done");
    assert_eq!(seen.ok(), "1 2 first w1\n1 2 other w2");
    assert_eq!(sh("weft volume inspect -f '{{.Labels.of}}' data2").ok(), "web");

    let before = sh("weft service inspect web").json();
    let plan =
        sh("weft service update --plan --env-add B=3 --replicas 3 --update-delay 2s web").ok();
    let expected = [
        "~ container.env: B=*** -> B=***",
        "~ mode.replicated.replicas: 2 -> 3",
        "~ update.delay: 0s -> 2s",
        "Tasks: 2 replaced, 1 added, 0 removed",
        "Batches: 2, with 2m0s of delays and monitoring",
        "Running throughout: at least 1",
    ];
    assert_eq!(plan, expected.join("\n"));
    sh("weft service update --plan --reserve-memory 900000g web")
        .prints(&["Would not converge: no suitable node (insufficient"]);
    for (flags, code, error) in [
        ("--update-max-failure-ratio NaN", 2, "from 0 to 1"),
        ("--rollback-failure-action rollback", 1, "pause or continue"),
        ("--rollback-monitor 25h", 1, "at most 24h"),
        ("--restart-window 1m --restart-max-attempts 1001", 1, "at most 1000"),
        ("--max-concurrent 2", 2, "replicated-job"),
    ] {
        sh(&format!("weft service update {flags} web")).refused(code, &[error]);
    }
    assert_eq!(sh("weft service inspect web").json(), before);

    sh(r#"weft service update --args 'sh -c "sleep 2; exit 3"' web"#)
        .refused(1, &["rolled back", "non-zero exit (3)"]);
    assert_eq!(sh("weft service inspect web").json()[0]["Spec"], before[0]["Spec"]);
    sh("weft service create --reserve-memory 900000g $IMAGE true")
        .refused(1, &["for 5s", "insufficient resources on 1 node: memory", "--reserve-memory"]);
}

#[test]
fn jobs_run_to_completion_and_again_on_request() {
    let lab = Lab::cluster("jobs", 1, 1);
    let sh = |script: &str| shell(&lab, 1, script);
    sh("mkdir out; printf a | weft config create mark -").ok();
    let created = sh("weft service create --name batch --mode replicated-job --replicas 3 \
        --max-concurrent 1 --config mark -e 'N={{.Task.Slot}}' \
        --mount type=bind,src=$PWD/out,dst=/out $IMAGE sh -c 'echo -n $N$(cat /mark) >>/out/runs'");
    assert!(created.stderr.ends_with("job complete\n"), "{created}");
    sh("printf b | weft config update mark -").ok();
    sh("weft service create --name each --mode global-job --network host $IMAGE sleep 1").ok();
    assert_eq!(
        sh("weft service ls --format '{{.Mode}} {{.Replicas}}'").ok(),
        "replicated job 0/0 (3/3 completed)\nglobal job 0/0 (2/2 completed)"
    );
    assert_eq!(sh("cat out/runs").ok(), "1a2a3a");
    assert_eq!(sh("weft service update --force batch >&2; cat out/runs").ok(), "1a2a3a1b2b3b");
    sh("weft service update --update-delay 1s batch").refused(2, &["job"]);
    sh("weft service create --mode replicated-job --restart-delay 0s --restart-max-attempts 1 \
        --restart-window 10m $IMAGE false")
    .refused(1, &["failed: task: non-zero exit (1)"]);
}

#[test]
#[ignore = "soak: a further case"]
fn prune_keeps_the_network_of_the_way_back() {
    let lab = Lab::cluster("prune-way-back", 1, 0);
    let sh = |script: &str| shell(&lab, 1, script);
    sh("weft network create -d overlay old; weft network create -d overlay new
        weft service create -q --name web --network old --stop-signal KILL --update-monitor 100ms $IMAGE sleep 1000
        weft service update -d --update-monitor 1h --rollback-monitor 100ms --network-rm old --network-add new web")
    .ok();
    eventually("the old task has left", TIMEOUT, || {
        sh("weft service ps --format '{{.CurrentState}}' web | head -1").has("Running")?;
        sh("weft network inspect -f '{{len .Containers}}' old").is("0")
    });
    sh("weft network prune -f; weft network prune -f --filter until=0s; weft service rollback web")
        .ok();
    sh("weft network prune -f").prints(&["new"]);
}
