//! Messages of the commands about failures, lost nodes, and settings that are ignored or undone.

use std::{fs, time::Duration};

use weft_tests::{Lab, eventually};

use crate::secrets::shell;

/// Waits until the output of a script on host `n` has all the words, and returns it.
#[track_caller]
fn shows(lab: &Lab, n: usize, script: &str, words: &[&str]) -> String {
    eventually(&format!("{script} shows {words:?}"), Duration::from_secs(60), || {
        let output = shell(lab, n, script);
        let text = output.stdout + &output.stderr;
        if words.iter().all(|word| text.contains(word)) { Ok(text) } else { Err(text) }
    })
}

fn write_stack(lab: &Lab, services: &str) {
    let base = format!("{{image: '{}', command: [sleep, '1000'], stop_signal: KILL}}", lab.image());
    let text = format!("x-base: &base {base}\nservices:\n{services}");
    fs::write(lab.dir().join("app.yml"), text).expect("the lab's directory can be written");
}

#[test]
#[ignore = "soak: a further case"]
fn failing_update_and_lost_node_are_shown() {
    let lab = Lab::cluster("status", 1, 1);
    let sh = |script: &str| shell(&lab, 1, script);
    let create = "weft service create -q --stop-signal KILL --restart-delay 1s";
    sh(&format!(
        "{create} --name db --constraint node.hostname==n2 $IMAGE sleep 1000 && \
         {create} --name web --replicas 2 $IMAGE sleep 1000 && \
         {create} --name each --mode global $IMAGE sleep 1000"
    ))
    .ok();
    assert_eq!(sh("weft exec db echo here; weft logs db").ok(), "here");
    assert_eq!(shell(&lab, 2, "weft exec db echo here").ok(), "here");
    sh("weft stop db").refused(1, &["no such container", "did you mean its task db.1"]);
    let other = sh("weft run -d --stop-signal KILL -e WHO=container $IMAGE sleep 1000").ok();
    let (name, who) = (&other[..11], format!("weft exec {} sh -c 'echo $WHO'", &other[..11]));
    assert_eq!(sh(&who).ok(), "container");
    sh(&format!("{create} --name {name} -e WHO=service $IMAGE sleep 1000")).ok();
    assert_eq!(sh(&who).ok(), "service");
    for command in ["stop", "kill", "restart", "rm -f"] {
        sh(&format!("weft {command} {name}")).refused(1, &["is a service"]);
    }
    sh(&format!("weft service rm {name} && weft rm -f {other}")).ok();

    sh("weft service update --update-order start-first --args 'no-such-program' db")
        .refused(1, &["the update is paused due to"]);
    shows(&lab, 1, "weft service ls", &["UPDATE", "paused, 0 of 1 done, db.1 failed"]);
    shows(&lab, 1, "weft top", &["problem: service db: the update is paused", "no-such-program"]);
    shows(&lab, 1, "weft events --since 1h --until 0s", &["updatestate.new=paused"]);
    let first = sh("weft service ps --format '{{.CurrentState}}' db").ok();
    assert!(first.starts_with("Running"), "{first}");
    for n in [1, 2] {
        let found = shows(&lab, n, "weft doctor", &["problem  tasks: service db"]);
        assert_eq!(found.matches(" tasks: ").count(), 1, "{found}");
    }
    sh("weft service rollback -q db").ok();
    for n in [1, 2] {
        shows(&lab, n, "weft doctor", &["tasks: none is failing"]);
    }
    shows(&lab, 1, "weft top", &["are healthy", "note: service db: rolled back"]);
    assert!(!sh("weft service ls").ok().contains("UPDATE"));

    lab.cut(2);
    let counts = "weft service ls --format '{{.Name}}={{.Replicas}}'";
    shows(&lab, 1, counts, &["db=0/1", "each=1/1", "web=2/2"]);
    shows(&lab, 1, "weft service ps db", &["Orphaned", "its node n2 is down"]);
    let wanted = sh("weft service ps -f desired-state=running --format '{{.Node}}' db web each");
    assert!(!wanted.ok().contains("n2"), "{wanted}");
    sh("weft exec db true").refused(125, &["node n2", "down"]);
    shows(&lab, 1, "weft top", &["node n2 is down for", "problem: service db"]);
    let updated = sh("weft service update --env-add A=1 each");
    assert!(updated.code == 0 && updated.stderr.contains("not updated on n2 (down)"), "{updated}");
    lab.heal();
    shows(&lab, 1, counts, &["db=1/1", "each=2/2", "web=2/2"]);
}

#[test]
#[ignore = "soak: a further case"]
fn deployment_names_what_it_ignores_and_undoes() {
    let lab = Lab::cluster("words", 1, 0);
    let sh = |script: &str| shell(&lab, 1, script);
    let deploy = |flags: &str| sh(&format!("weft stack deploy -c app.yml {flags} app"));
    let stack = |replicas: u32, tag: u32| {
        format!(
            "  db: {{<<: *base, x-weft-drain-timeout: 0s, \
                     logging: {{driver: local, options: {{gelf-address: here}}}}}}\n  \
               web: {{<<: *base, environment: {{TAG: {tag}}}, deploy: {{replicas: {replicas}}}, \
                      ports: [{{target: 80, published: 8080, x-weft-affinity: client, \
                               x-weft-local: true}}, \
                              {{target: 81, published: 8081, x-weft-proxy-protocol: v2}}]}}\n  \
               job: {{<<: *base, command: ['true'], x-weft-max-concurrent: 1, \
                      deploy: {{mode: replicated-job, replicas: 2}}}}"
        )
    };
    write_stack(&lab, &stack(1, 1));
    let first = deploy("");
    first.ok();
    for words in ["gelf-address: ignored", "app_db: 1/1 converged", "3 services converged"] {
        assert!(first.stderr.contains(words), "{words}: {first}");
    }
    let specs = sh("weft service inspect app_db app_web app_job").json();
    let [db, web, job] = [0, 1, 2].map(|at| &specs[at]["Spec"]);
    assert_eq!(db["EndpointSpec"]["DrainTimeout"], 0);
    assert_eq!(db["TaskTemplate"]["LogDriver"]["Name"], "local");
    assert_eq!(db["TaskTemplate"]["LogDriver"]["Options"]["gelf-address"], "here");
    let ports = &web["EndpointSpec"]["Ports"];
    assert!(ports[0]["Affinity"] == "client" && ports[0]["Local"] == true, "{ports}");
    assert_eq!(ports[1]["ProxyProtocol"], "v2");
    assert_eq!(job["Mode"]["ReplicatedJob"]["MaxConcurrent"], 1);
    let again = sh("weft stack config -c app.yml 2>/dev/null | weft stack deploy -c - app");
    assert!(again.ok() == "No changes" && !again.stderr.contains("converged"), "{again}");

    // A setting without effect replaces no task.
    let before = sh("weft service ps -q app_db").ok();
    sh("weft service update --log-driver fluentd app_db").refused(1, &["would send no logs"]);
    sh("weft service update --log-driver local --log-opt shade=red app_db")
        .warns(&["log option shade has no effect"]);
    assert_eq!(sh("weft service ps -q app_db").ok(), before);
    let options = "--log-driver local --log-opt mode=non-blocking --log-opt shade=blue";
    let plan = sh(&format!("weft service update --plan {options} app_db"));
    assert_eq!(plan.stderr.matches("has no effect").count(), 2, "{plan}");
    sh("weft service update --log-driver local --log-opt max-size=big app_db").refused(1, &["10m"]);
    sh("weft service update -d --limit-memory 64m --mount-add type=tmpfs,dst=/t app_db").ok();
    let pretty = ["Memory:\t64MiB", "Target:\t/t", "Networks:\tapp_default", "Name:\t\tlocal"];
    shows(&lab, 1, "weft service inspect --pretty app_db", &pretty);

    sh("weft service update -d --env-add KEY=tulip app_web; weft service scale -d app_web=2").ok();
    write_stack(&lab, &stack(1, 2));
    // The deployment waits, because scaling during its update would scale the previous spec too.
    for (flags, verb) in [("--plan", "would undo"), ("", "undoes")] {
        let said = deploy(flags).stderr;
        let start = format!("service app_web: the file {verb} a change that was made by hand:");
        assert!(said.contains(&format!("{start} ~ mode.replicated.replicas: 2 -> 1\n")), "{said}");
        assert!(said.contains(&format!("{start} - container.env: KEY\n")), "{said}");
    }
    // A value that the file takes over is no change by hand, and keeps the way back.
    sh("weft service scale -d app_web=0").ok();
    write_stack(&lab, &stack(0, 2));
    assert_eq!(deploy("-d").ok(), "No changes");
    let previous = "weft service inspect -f '{{.PreviousSpec.Mode.Replicated.Replicas}}' app_web";
    assert_eq!(sh(previous).ok(), "1");
    write_stack(&lab, &stack(1, 3));
    assert!(!deploy("-d").stderr.contains("by hand"));
}

#[test]
fn deployment_reports_every_service_that_fails() {
    let lab = Lab::cluster("failures", 1, 0);
    write_stack(
        &lab,
        "  good: *base\n  \
           each: {<<: *base, deploy: {mode: global, placement: {constraints: [node.role==worker]}}}\n  \
           db: {<<: *base, deploy: {placement: {constraints: [node.labels.disk==ssd]}}}\n  \
           app: {<<: *base, depends_on: [db], deploy: {resources: {reservations: {memory: 9000g}}}}\n  \
           bad: {<<: *base, command: [no-such-program], restart: 'no'}",
    );
    let plan = shell(&lab, 1, "weft stack deploy -c app.yml --plan app");
    assert_eq!(plan.stderr.matches("would not start").count(), 3, "{plan}");
    assert!(plan.stderr.contains("app_db: would not start: no suitable node"), "{plan}");
    let errors = ["error: service app_db", "error: service app_app", "error: service app_bad"];
    let deployed = shell(&lab, 1, "weft stack deploy -c app.yml app");
    deployed.refused(1, &errors).refused(1, &["app_good: 1/1 converged", "no progress for 5s"]);
    assert!(!deployed.stderr.contains("error: service app_good"), "{deployed}");
}

#[test]
#[ignore = "soak: a further case"]
fn service_is_not_healthy_for_lack_of_nodes_that_report() {
    let lab = Lab::cluster("no-nodes", 1, 1);
    let sh = |script: &str| shell(&lab, 1, script);
    let flags = "--mode global --constraint node.hostname==n2 --stop-signal KILL";
    sh(&format!("weft service create -q --name agent {flags} $IMAGE sleep 1000")).ok();
    shows(&lab, 1, "weft top", &["are healthy"]);
    let outage = "problem: service agent: all its nodes are down, drained or paused";
    sh("weft node update --availability drain n2").ok();
    shows(&lab, 1, "weft top", &[outage]);
    sh("weft node update --availability active --down-after 1h n2").ok();
    shows(&lab, 1, "weft service ls", &["1/1"]);

    lab.cut(2);
    shows(&lab, 1, "weft top", &["unknown: service agent: 1 of 1 tasks are on nodes that do not"]);
    sh("weft node update --down-after 8s n2").ok();
    shows(&lab, 1, "weft top", &[outage]);
    sh("weft node rm --force n2").ok();
    shows(&lab, 1, "weft top", &["problem: service agent: no node satisfies"]);
}

#[test]
#[ignore = "soak: a further case"]
fn nodes_of_one_name_have_problems_of_their_own() {
    let lab = Lab::new("twins", 3);
    lab.host(1).start_with(&["--metrics-addr", "127.0.0.1:9323"]);
    for n in [2, 3] {
        lab.host(n).start_with(&["--node-name", "twin"]);
    }
    lab.hosts().for_each(|host| host.wait_until_ready());
    lab.found(1, 2);
    lab.cut(2);
    lab.cut(3);
    let scrape = "curl -s --noproxy '*' 127.0.0.1:9323/metrics | grep ^weft_problem";
    shows(&lab, 1, scrape, &["weft_problems{} 2", "name=\"twin\"", "name=\"twin ("]);
}
