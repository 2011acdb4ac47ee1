//! Users, the audit record, alerts and routine work.

mod guides;
mod owners;
mod rotation;
pub(crate) mod table;

use std::{collections::BTreeSet, fs, thread};

use serde_json::json;
use weft_client::{Client, call, request_id};
use weft_proto::v1;
use weft_tests::{Lab, TIMEOUT, eventually};

#[test]
#[ignore = "soak: makes many writes while leaders die"]
fn each_write_is_recorded_once_although_the_leader_dies() {
    let lab = Lab::cluster_with_real_timers("audit", 3, 0);
    let leader = lab.host(eventually("a leader", TIMEOUT, || lab.leader(1)));
    let other = lab.hosts().find(|it| it.name() != leader.name()).unwrap();
    other.cli("user add dev --read shop").ok();
    let socket = other.uri().replace("unix://", "");
    let write = async |client: &Client, n| {
        let spec =
            v1::SecretSpec { name: format!("s{n}"), data: b"VALUE".to_vec(), ..Default::default() };
        call!(
            client,
            "create",
            secrets.create(v1::CreateSecretRequest { spec: Some(spec), request_id: request_id() })
        )
        .unwrap();
    };
    let recorded = || {
        Vec::from_iter(
            other
                .cli("audit --format {{.Action}}/{{.Object}}")
                .ok()
                .lines()
                .filter(|it| it.starts_with("secret create"))
                .map(str::to_owned),
        )
    };
    thread::scope(|scope| {
        scope.spawn(|| {
            tokio::runtime::Runtime::new().unwrap().block_on(async {
                let client = Client::local(socket.as_ref());
                for n in 0..1_000 {
                    write(&client, n).await;
                }
            })
        });
        eventually("writes begin", TIMEOUT, || recorded().pop().ok_or("none".to_owned()));
        leader.kill9();
    });
    let answer = other.cli("audit --format json");
    assert!(
        answer.stderr.contains(&leader.name()) && !answer.ok().contains("VALUE"),
        "{}",
        answer.stderr
    );
    leader.start();
    assert_eq!((recorded().len(), BTreeSet::from_iter(recorded()).len()), (1_000, 1_000));
}

/// promtool gets real scrapes as its input, so the rules cannot drift from the metrics.
#[test]
fn prometheus_rules_fire_for_a_failed_job_and_for_silence() {
    const RULES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/prometheus-rules.yml");
    let lab = Lab::new("promtool", 1);
    let host = lab.host(1);
    host.start_with(&["--metrics-addr", "127.0.0.1:9323"]);
    host.wait_until_ready();
    lab.found(1, 0);
    lab.network("net", "10.20.0.0/24");
    let scrape = || host.sh("curl -s --noproxy '*' 127.0.0.1:9323/metrics").ok();
    let fires = |scrape: &str, alerts: &[&str]| {
        let series = scrape
            .lines()
            .filter(|it| it.starts_with("weft_") && !it.starts_with("weft_disk"))
            .filter_map(|it| it.rsplit_once(' '));
        let series = Vec::from_iter(
            series
                .map(|(name, value)| json!({ "series": name, "values": format!("{value}+0x10") })),
        );
        let samples = Vec::from_iter(alerts.iter().map(|it| json!({ "labels": it, "value": 1 })));
        let check = json!({ "expr": "sum by (alertname, name) (ALERTS{alertstate='firing'})", "eval_time": "9m", "exp_samples": samples });
        let file = lab.dir().join("test.yml");
        fs::write(&file, json!({ "rule_files": [RULES], "tests": [{ "interval": "1m", "input_series": series, "promql_expr_test": [check] }] }).to_string()).unwrap();
        host.sh(&format!(
            "/usr/local/lib/weft-tests/clients/usr/bin/promtool test rules {}",
            file.display()
        ))
        .text()
    };
    eventually("a healthy cluster is silent", TIMEOUT, || fires(&scrape(), &[]));
    host.cli(&format!(
        "service create -d --name job --mode replicated-job --restart-condition none {} false",
        lab.image()
    ))
    .ok();
    eventually("the job fires", TIMEOUT, || {
        fires(&scrape(), &["{alertname='WeftProblem',name='job'}"])
    });
    fires("", &["{alertname='WeftNoLeader'}"]).unwrap();

    // From minute 4 on, `later` replaces the leader's series.
    let stays_open = |later: &[(&str, &str)]| {
        let first = [
            ("weft_problem{instance='a',kind='route',name='r'}", "1+0x3 stale"),
            ("weft_problems{instance='a'}", "1+0x3 stale"),
        ];
        let series = first.iter().chain(later);
        let series = Vec::from_iter(
            series.map(|(name, values)| json!({ "series": name, "values": values })),
        );
        let check = json!({
            "expr": "count_over_time(ALERTS{alertname='WeftProblem',alertstate='firing'}[330s]) > bool 5",
            "eval_time": "9m",
            "exp_samples": [{
                "labels": "{alertname='WeftProblem',alertstate='firing',kind='route',name='r'}",
                "value": 1,
            }],
        });
        let test = json!({ "interval": "1m", "input_series": series, "promql_expr_test": [check] });
        let file = lab.dir().join("open.yml");
        fs::write(&file, json!({ "rule_files": [RULES], "tests": [test] }).to_string()).unwrap();
        let promtool = "/usr/local/lib/weft-tests/clients/usr/bin/promtool";
        host.sh(&format!("{promtool} test rules {}", file.display())).text()
    };
    let leader = ("weft_problems{instance='b'}", "_x7 0+0x5");
    stays_open(&[leader, ("weft_problem{instance='b',kind='route',name='r'}", "_x7 1+0x5")])
        .unwrap();
    let unknown = "weft_problem_cause{instance='b',kind='route',name='r',severity='unknown'}";
    stays_open(&[leader, (unknown, "_x7 1+0x5")]).unwrap();
    stays_open(&[leader]).expect_err("a problem that has ended is resolved");

    let (rules, served) = (fs::read_to_string(RULES).unwrap(), scrape());
    for name in regex::Regex::new(r"weft_\w+").unwrap().find_iter(&rules) {
        assert!(served.contains(name.as_str()), "{name:?}");
    }
}
