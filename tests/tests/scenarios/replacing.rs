//! Tasks keep serving through bad releases, and come back after a reboot.

use weft_tests::{Lab, TIMEOUT, eventually};

use super::secrets::shell;

/// A program that exits with 0 when it is asked to stop.
const POLITE: &str = r#"trap "exit 0" TERM; sleep 1000 & wait"#;

#[test]
fn bad_releases_leave_the_good_tasks_running() {
    let lab = Lab::cluster("bad-releases", 1, 0);
    let sh = |script: &str| shell(&lab, 1, script);
    sh(&format!(
        "weft service create --name web --replicas 2 --update-failure-action rollback \
         --health-cmd 'test -z $SICK' --health-interval 200ms --health-retries 1 \
         $IMAGE sh -c '{POLITE}'"
    ))
    .ok();
    let containers = || sh("weft ps -q | sort").ok();
    let (before, spec) = (containers(), sh("weft service inspect web").json());

    sh("weft service update --constraint-add node.labels.a==b web")
        .refused(1, &["cannot begin", "node.labels.a==b", "--detach"]);
    assert_eq!(sh("weft service inspect web").json(), spec);

    for (flags, cause) in [
        ("--image rootfs:/absent", "/absent"),
        ("--mount-add type=bind,src=/absent,dst=/data", "/absent"),
        ("--update-order start-first --env-add SICK=1", "unhealthy"),
        ("--update-order start-first --args 'sleep 1'", "finished"),
    ] {
        sh(&format!("weft service update {flags} web")).refused(1, &["rolled back", cause]);
        eventually(&format!("only the first tasks run after {flags}"), TIMEOUT, || {
            Some(containers()).filter(|now| *now == before).ok_or_else(containers)
        });
    }

    let drained = sh(&format!("weft node update --availability drain {}", lab.host(1).name()));
    assert!(
        drained.stderr.contains("no other node can take the tasks of service web"),
        "{drained}"
    );
}

#[test]
#[ignore = "soak: a further case"]
fn changes_during_a_bad_release_outlast_its_rollback() {
    let lab = Lab::cluster("amend", 1, 0);
    let sh = |script: &str| shell(&lab, 1, script);
    sh(&format!(
        "mkdir flags; weft service create --name web --label old=1 --update-failure-action rollback \
         --mount type=bind,src=$PWD/flags,dst=/flags,ro --rollback-monitor 100ms \
         --health-cmd 'test -z $SICK || test ! -e /flags/fail' --health-interval 200ms --health-retries 1 \
         $IMAGE sh -c '{POLITE}'
         weft service update -d --update-monitor 1h --env-add SICK=1 --label-add release=bad web
         weft service scale -d web=2
         weft service update -d --label-rm old --label-add new=1 web
         weft service update -d --force web
         touch flags/fail"
    ))
    .ok();
    eventually("the good release runs, with the later changes", TIMEOUT, || {
        sh("weft service inspect -f '{{.UpdateStatus.State}} {{json .Spec.Labels}}' web")
            .is(r#"rollback_completed {"new":"1"}"#)?;
        sh("weft service ls --format '{{.Replicas}}'").is("2/2")
    });
    sh("weft service rollback -d web").refused(1, &["the one that has failed", "unhealthy"]);
}

#[test]
#[ignore = "soak: a further case"]
fn requested_rollback_undoes_a_scaling_during_an_update() {
    let lab = Lab::cluster("adjust", 1, 0);
    let sh = |script: &str| shell(&lab, 1, script);
    let show = |spec: &str| {
        let fields =
            "{{.Spec.Mode.Replicated.Replicas}} {{json .Spec.TaskTemplate.ContainerSpec.Env}}";
        sh(&format!("weft service inspect -f '{}' web", fields.replace(".Spec", spec)))
    };
    sh(&format!(
        "mkdir flags; weft service create --name web -e V=good --update-failure-action rollback \
         --mount type=bind,src=$PWD/flags,dst=/flags,ro --rollback-monitor 100ms \
         --health-cmd 'test ! -e /flags/$V' --health-interval 200ms --health-retries 1 \
         $IMAGE sh -c '{POLITE}'
         weft service update -d --update-monitor 1h --env-add V=bad web
         weft service scale -d web=2"
    ))
    .ok();
    show(".PreviousSpec").is(r#"1 ["V=bad"]"#).unwrap();

    sh("weft service rollback -d web").warns(&["undoes only that change"]);
    show(".Spec").is(r#"1 ["V=bad"]"#).unwrap();
    show(".PreviousSpec").is(r#"2 ["V=bad"]"#).unwrap();

    sh("touch flags/bad").ok();
    eventually("the update is still taken back", TIMEOUT, || show(".Spec").is(r#"1 ["V=good"]"#));
}

#[test]
#[ignore = "soak: a further case"]
fn stack_returns_to_no_release_that_had_the_failed_tasks() {
    const FILE: &str = "
services:
  web:
    image: $IMAGE
    init: true
    command: [sh, -c, 'until test -e /flags/$TAG; do sleep 0.1; done; exit 1']
    volumes: ['./flags:/flags']
    deploy:
      replicas: $COUNT
      update_config: {failure_action: rollback, monitor: 1h}
      rollback_config: {monitor: 100ms}";
    let lab = Lab::cluster("amend-stack", 1, 0);
    let sh = |script: &str| shell(&lab, 1, script);
    std::fs::write(lab.dir().join("s.yml"), FILE.replace("$IMAGE", &lab.image())).unwrap();
    sh("mkdir flags; TAG=good COUNT=1 weft stack deploy -c s.yml s
        for count in 1 2; do TAG=bad COUNT=$count weft stack deploy -d -c s.yml s; done; touch flags/bad").ok();
    eventually("the release is taken back", TIMEOUT, || {
        sh("weft service inspect -f '{{.UpdateStatus.State}}' s_web").is("rollback_completed")
    });
    sh("weft stack rollback -d s; weft service inspect -f '{{json .Spec}}' s_web")
        .prints(&["/flags/good"]);

    sh("TAG=good COUNT=2 weft stack deploy -c s.yml s
        for count in 2 3; do TAG=canary COUNT=$count weft stack deploy -d --pause-after 1 -c s.yml s; done
        weft stack rollback -d s").ok();
    sh("weft service inspect -f '{{json .Spec}}' s_web").prints(&["/flags/good"]);
}

const TAGGED: &str = "
services:
  web:
    image: $IMAGE
    init: true
    command: [sleep, '9999']
    environment: [TAG=$TAG]
    healthcheck: {test: [CMD, test, $TAG, '!=', unready], interval: 100ms, start_period: 1h}
    deploy: {replicas: 2, update_config: {monitor: 100ms}}";

#[test]
#[ignore = "soak: a further case"]
fn rollback_undoes_a_canary_that_was_completed() {
    let lab = Lab::cluster("completed-canary", 1, 0);
    std::fs::write(lab.dir().join("s.yml"), TAGGED.replace("$IMAGE", &lab.image())).unwrap();
    let script = "TAG=old weft stack deploy -c s.yml s
        TAG=new weft stack deploy --pause-after 1 -c s.yml s; TAG=new weft stack deploy -c s.yml s
        weft stack rollback -d s; weft service inspect -f '{{json .Spec}}' s_web";
    shell(&lab, 1, script).prints(&["Release 1 of s", "TAG=old"]);
}

#[test]
#[ignore = "soak: a further case"]
fn deployment_that_another_has_replaced_is_no_success() {
    let lab = Lab::cluster("replaced-release", 1, 0);
    std::fs::write(lab.dir().join("s.yml"), TAGGED.replace("$IMAGE", &lab.image())).unwrap();
    shell(&lab, 1, "TAG=old weft stack deploy -c s.yml s").ok();
    let script = "TAG=unready weft stack deploy -c s.yml s & first=$!
        until weft service inspect -f '{{json .Spec}}' s_web | grep -q TAG=unready; do sleep 0.1; done
        TAG=new weft stack deploy -d -c s.yml s; wait $first";
    shell(&lab, 1, script).refused(1, &["service s_web", "after this deployment"]);
}

#[test]
#[ignore = "soak: a further case"]
fn scaling_down_and_up_does_not_spread_a_canary() {
    let lab = Lab::cluster("scaled-canary", 1, 0);
    let script = format!(
        "weft service create --name web --replicas 2 --update-monitor 100ms -e TAG=old $IMAGE sh -c '{POLITE}'
         weft service update --pause-after 1 --env-add TAG=canary web
         weft service scale web=1; weft service scale web=2"
    );
    shell(&lab, 1, &script).ok();
    eventually("both tasks have the old release", TIMEOUT, || {
        shell(&lab, 1, "for id in $(weft ps -q); do weft exec $id sh -c 'echo $TAG'; done")
            .is("old\nold")
    });
}

#[test]
#[ignore = "soak: a further case"]
fn job_that_ends_during_a_health_check_has_finished() {
    let lab = Lab::cluster("probe-at-end", 1, 0);
    let script = "weft service create -d --name job --mode replicated-job --replicas 6 --restart-condition none \
        --health-cmd 'mkdir /probed || { touch /end; sleep 1000; }' --health-interval 200ms --health-retries 1 \
        $IMAGE sh -c 'until test -e /end; do sleep 0.1; done'";
    shell(&lab, 1, script).ok();
    eventually("all tasks are complete", TIMEOUT, || {
        shell(&lab, 1, "weft service ps --format '{{.CurrentState}}' job | grep -c ^Complete")
            .is("6")
    });
}

#[test]
#[ignore = "soak: a further case"]
fn top_names_a_stopped_task_and_a_global_service_without_a_node() {
    let lab = Lab::cluster("unnoticed-ends", 1, 0);
    let sh = |script: &str| shell(&lab, 1, script);
    let top = |line: &str| eventually(line, TIMEOUT, || sh("weft top || true").has(line));
    sh("weft service create -d --name once --restart-condition none $IMAGE true").ok();
    sh("weft service create -d --name gpu --mode global --constraint node.labels.gpu==1 $IMAGE true")
        .ok();
    for flags in ["--name db --restart-condition on-failure", "--name agent --mode global"] {
        sh(&format!("weft service create {flags} $IMAGE sh -c '{POLITE}'")).ok();
    }

    sh("weft stop $(weft ps -q -f service=db)").ok();
    top("problem: service db: 0 of 1 tasks run: db.1 was stopped by a command on its node");
    sh("weft service update -d --constraint-add node.role==worker agent").ok();
    top("problem: service agent: no node satisfies node.role==worker; no task runs");
    top("note: service gpu: no node satisfies");

    sh("weft service update --force db; weft service rollback agent").ok();
    eventually("no problem is left", TIMEOUT, || {
        let shown = sh("weft top").text()?;
        if shown.contains("problem:") { Err(shown) } else { Ok(()) }
    });
}

#[test]
#[ignore = "soak: a further case"]
fn tasks_that_a_shutdown_has_stopped_have_not_finished() {
    let lab = Lab::cluster("shutdown", 1, 0);
    let (host, sh) = (lab.host(1), |script: &str| shell(&lab, 1, script));
    for (name, condition) in [("web", "on-failure"), ("once", "none")] {
        let flags = format!("--name {name} --restart-condition {condition}");
        sh(&format!("weft service create {flags} $IMAGE sh -c '{POLITE}'")).ok();
    }
    sh(&format!(
        "mkdir out; weft service create -d --name backup --mode replicated-job \
         --mount type=bind,src=$PWD/out,dst=/out $IMAGE \
         sh -c 'test -e /out/begun && exec touch /out/whole; trap \"exit 0\" TERM; \
                touch /out/begun; {POLITE}'"
    ))
    .ok();
    eventually("the job has begun", TIMEOUT, || sh("test -e out/begun").text());

    host.stop();
    let state = host.state_dir().display().to_string();
    host.weft(&["system", "reset", "--force", "--keep-state", "--state-dir", &state]).ok();
    host.start();

    eventually("the job is run to its end", TIMEOUT, || sh("test -e out/whole").text());
    eventually("the service is back", TIMEOUT, || sh("weft exec web.1 true").text());
    let history = sh("weft service ps --no-trunc --format '{{.DesiredState}}: {{.Error}}' once");
    assert_eq!(history.ok().replace('"', ""), "Shutdown: stopped by a restart of its node");
}
