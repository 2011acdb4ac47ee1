//! The edge beside Caddy and Traefik, each between wrk and the same nginx on one host.

use std::{fs, process::Child, thread, time::Duration};

use serde_json::json;
use weft_edge::{Certificate, Client, Config, Route};
use weft_tests::{Host, Lab, Output, eventually};

use crate::{
    cluster::{PATIENCE, spawn_logged},
    figure::Bench,
    image,
    memory::megabytes,
    stats::Sample,
};

const ROUNDS: usize = 3;
const SECONDS: u64 = 3;
const REPLACEMENTS: u64 = 8;
const LOADS: [(&str, &[&str]); 3] = [
    ("HTTPS, 64 connections", &["-c64", "https://localhost/"]),
    (
        "HTTPS, a connection for each request",
        &["-c16", "-HConnection: close", "https://localhost/"],
    ),
    ("HTTP, 64 connections", &["-c64", "http://localhost/"]),
];
/// By default, wrk counts a response after 2 seconds as an error.
const TIMEOUT: &str = "--timeout=10s";
const EDGE: &str = "edge --run-dir . --http [::]:80 --https [::]:443";
const TRAEFIK: &str = "--entrypoints.http.address=:80 --entrypoints.https.address=:443 \
    --providers.file.filename=routes.yml --global.checknewversion=false";
const CADDYFILE: &str = "{
    admin off
    auto_https off
}
(app) {
    reverse_proxy 127.0.0.1:8080 {
        transport http {
            keepalive_idle_conns_per_host 200
        }
    }
}
http://localhost {
    import app
}
https://localhost {
    tls cert.pem key.pem
    import app
}";

/// Ends when it is dropped.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = (self.0.kill(), self.0.wait());
    }
}

pub fn run(bench: &Bench) {
    let lab = &Lab::new("bench-edge", 1);
    let (host, config) = (lab.host(1), prepare(lab));
    let nginx = "/usr/local/lib/weft-tests/servers/usr/sbin/nginx -e stderr -p . -c nginx.conf";
    let _nginx = start(lab, nginx);
    let edge = format!("{} {EDGE}", image::release().display());
    let mut proxies = vec![("Weft", edge.clone())];
    if bench.with_peer() {
        let peers = image::built().with_file_name("peers/proxies/bin").display().to_string();
        proxies.push(("Caddy", format!("{peers}/caddy run")));
        proxies.push(("Traefik", format!("{peers}/traefik {TRAEFIK}")));
    }
    let runtime = tokio::runtime::Runtime::new().expect("threads can be started");
    let client = Client::new(lab.dir());
    let serve = |command: &str| {
        let running = start(lab, command);
        eventually("the proxy answers", PATIENCE, || {
            if command == edge {
                runtime.block_on(client.set(&config)).map_err(|error| error.to_string())?;
            }
            host.sh("curl -fsk --noproxy '*' https://localhost/").has("xxxx")
        });
        running
    };

    let mut samples = vec![vec![Sample::default(); proxies.len()]; LOADS.len() + 1];
    for _ in 0..ROUNDS {
        for (column, (name, command)) in proxies.iter().enumerate() {
            let running = serve(command);
            for (row, (_, flags)) in LOADS.iter().enumerate() {
                let (requests, failed) = counts(&wrk(host, SECONDS, flags).ok());
                assert!(failed <= requests / 10, "{name}: {failed} of {requests} requests failed");
                samples[row][column].add((requests - failed) as f64 / SECONDS as f64);
            }
            let peak = megabytes(running.0.id().cast_signed(), "status", "VmHWM:");
            samples[LOADS.len()][column].add(peak.expect("the proxy runs"));
        }
    }

    let mut processes = vec![serve(&edge)];
    let mut load = host.command(&["wrk", "-t1", TIMEOUT, &format!("-d{}", REPLACEMENTS + 2)]);
    let load = thread::spawn(move || Output::of(load.args(LOADS[0].1), &["wrk"]));
    for _ in 0..REPLACEMENTS {
        thread::sleep(Duration::from_secs(1));
        processes.push(start(lab, &edge));
    }
    let (requests, failed) = counts(&load.join().expect("wrk runs").ok());
    let last = runtime.block_on(client.status()).ok().map(|status| status.pid);
    assert_eq!(last, processes.last().map(|it| it.0.id()), "the last process has taken over");

    let labels = LOADS.iter().map(|(label, _)| (*label, "requests/s"));
    let rows =
        labels.chain([("peak resident memory", "MB")]).zip(&samples).map(|((label, unit), row)| {
            let ratio = row.get(1).map(|caddy| row[0].ratio_to(caddy).show(""));
            Vec::from_iter(
                [label.to_owned()]
                    .into_iter()
                    .chain(row.iter().map(|it| it.show(unit)))
                    .chain(ratio),
            )
        });
    let names = proxies.iter().map(|(name, _)| *name);
    let head = [""].into_iter().chain(names).chain(bench.with_peer().then_some("ratio to Caddy"));
    let note = format!(
        "{ROUNDS} runs of {SECONDS} s in turns, with HTTP/1.1 and responses of 1 kB. wrk and nginx share the processors with \
         the proxy. While the edge was replaced {REPLACEMENTS} times, {failed} of {requests} requests failed."
    );
    bench.page.put_table("edge", &Vec::from_iter(head), &Vec::from_iter(rows), &[note]);
}

/// Writes the settings of the other programs, and returns those of the edge.
fn prepare(lab: &Lab) -> Config {
    let write =
        |name, text: &str| fs::write(lab.dir().join(name), text).expect("the lab is writable");
    let read = |name| fs::read_to_string(lab.dir().join(name)).expect("openssl has written it");
    lab.outside(&format!(
        "cd {}; openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=localhost \
         -addext subjectAltName=DNS:localhost -keyout key.pem -out cert.pem",
        lab.dir().display()
    ))
    .ok();
    let temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
        .map(|it| format!("{it}_temp_path nginx;"));
    let nginx = format!(
        "daemon off; master_process off; pid nginx.pid; events {{}} http {{ access_log off; {} \
         keepalive_requests 1000000; server {{ listen 8080; return 200 {}; }} }}",
        temporary.concat(),
        "x".repeat(1000)
    );
    write("nginx.conf", &nginx);
    write("Caddyfile", CADDYFILE);
    let rule = "Host(`localhost`)";
    let routers = json!({"a": {"rule": rule, "service": "app"}, "b": {"rule": rule, "service": "app", "tls": {}}});
    let app = json!({"loadBalancer": {"servers": [{"url": "http://127.0.0.1:8080"}]}});
    let tls = json!({"certificates": [{"certFile": "cert.pem", "keyFile": "key.pem"}]});
    write(
        "routes.yml",
        &json!({"http": {"routers": routers, "services": {"app": app}}, "tls": tls}).to_string(),
    );
    let (host, tasks) = ("localhost".to_owned(), vec![([127, 0, 0, 1], 8080).into()]);
    Config {
        certificates: vec![Certificate {
            hosts: vec![host.clone()],
            chain: read("cert.pem"),
            key: read("key.pem"),
        }],
        routes: vec![Route { host, tasks, ..Route::default() }],
        ..Config::default()
    }
}

fn start(lab: &Lab, command: &str) -> Running {
    let script = format!("cd {}; HOME=$PWD exec {command}", lab.dir().display());
    Running(spawn_logged(lab.host(1), &["sh", "-fec", &script]))
}

fn wrk(host: &Host, seconds: u64, flags: &[&str]) -> Output {
    host.run(&[&["wrk", "-t1", TIMEOUT, &format!("-d{seconds}")], flags].concat())
}

/// Returns the requests and the failures in a report of wrk.
fn counts(report: &str) -> (u64, u64) {
    let sum = |mark: &str| -> u64 {
        let words =
            report.lines().filter(|line| line.contains(mark)).flat_map(|it| it.split([' ', ',']));
        words.filter_map(|word| word.parse::<u64>().ok()).sum()
    };
    (sum("requests in") + sum("Socket errors"), sum("Socket errors") + sum("Non-2xx"))
}
