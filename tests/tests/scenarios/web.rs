//! `weft ui` and `weft service stats`.

mod browser;

use std::fs;

use serde_json::Value;
use weft_tests::{Host, Lab, TIMEOUT, eventually, weft_binary};

use crate::{observe::shows, publish::weft};
use browser::Browser;

const PAGE: &str = "http://127.0.0.1:9325/";
const CURL: &str = "curl -s --noproxy '*'";
const STACK: &str = r#"
x-task: &task {image: 'IMAGE', stop_signal: SIGKILL}
services:
  db:
    <<: *task
    command: sh -c 'head -c 30000000 /dev/zero >/dev/shm/table; echo row >/data/log; exec sleep 1000000'
    environment: {PASSWORD: tulip}
    volumes: [data:/data]
    deploy: {placement: {constraints: [node.hostname==n1]}}
  web:
    <<: *task
    command: sh -c 'echo listening; while :; do ping -q -i 0.1 -s 1000 tasks.db >/dev/null; sleep 1; done'
    x-weft-routes: [{name: shop.test, port: 80, tls: false}]
    deploy: {replicas: 2, placement: {constraints: [node.hostname==n2]}}
volumes: {data: {}}
"#;

/// Deploys the stack, and runs `weft ui` on host 2 with the certificate of a reader.
fn shop(name: &str) -> Lab {
    let lab = Lab::cluster(name, 1, 1);
    let (dir, program) = (lab.dir().display(), weft_binary().display().to_string());
    weft(&lab, "cluster update --encrypt-overlays --allow-faults").ok();
    fs::write(lab.dir().join("shop.yml"), STACK.replace("IMAGE", &lab.image()))
        .expect("a new file");
    weft(&lab, &format!("stack deploy -d -c {dir}/shop.yml shop")).ok();
    lab.host(1).sh(&format!("cd {dir}; {program} cluster client-cert reader --role read")).ok();
    let login =
        "-H tcp://10.99.0.1:2377 --tls-ca ca.crt --tls-cert reader.crt --tls-key reader.key";
    lab.host(2).sh(&format!("cd {dir}; {program} {login} ui --no-open >ui.log 2>&1 &")).ok();
    shows(&[PAGE], || fs::read_to_string(lab.dir().join("ui.log")).unwrap_or_default());
    lab
}

/// Waits until a page has all the words.
fn view(host: &Host, address: &str, words: &[&str]) -> Value {
    let text = shows(words, || host.sh(&format!("{CURL} '{PAGE}view/{address}'")).stdout);
    assert!(!text.contains("tulip"), "{text}");
    serde_json::from_str(&text).expect("a view is JSON")
}

fn crash(lab: &Lab) {
    let create =
        format!("service create -d --name crash --restart-condition none {} sh -c", lab.image());
    let script = r"printf '\033[31m<b>no disk</b>\033[0m \377\n'; exit 7";
    lab.host(1).weft(&Vec::from_iter(create.split(' ').chain([script]))).ok();
}

#[test]
fn pages_and_stats_show_the_cluster_to_their_user_only() {
    let lab = shop("ui");
    let (manager, own) = (lab.host(1), lab.host(2));
    view(own, "", &["All nodes and services are healthy", "services/shop_web"]);
    view(own, "stacks/SHOP/", &["Stack shop", "2/2", "http://shop.test", "shop_data", "kB/s"]);
    view(own, "nodes/n2", &["Node n2", "shop_web.2", "iB"]);
    view(own, "links", &["direct"]);
    view(own, "volumes", &["shop_data", "shop_db"]);
    view(own, "networks/shop_default", &["encrypted", "shop_db"]);
    view(own, "services/none", &["Not found"]);
    let found = view(own, "search?q=WEB%20n2", &["shop_web.1"]).to_string();
    assert!(!found.contains("shop_db"), "{found}");
    eventually("the memory is that of the table", TIMEOUT, || {
        let text =
            manager.cli("service stats --no-stream --format {{.MemUsage}} shop_db").text()?;
        let size = text.strip_suffix("MiB").and_then(|it| it.parse::<f64>().ok());
        size.filter(|size| (28.0..40.0).contains(size)).ok_or(text)
    });
    manager.cli("service stats none").refused(1, &["no such service"]);
    own.cli("ui").refused(1, &["manager"]);

    let stranger = format!("setpriv --reuid 65534 --regid 65534 --clear-groups {CURL}");
    for address in [PAGE, "http://[::ffff:127.0.0.1]:9325/"] {
        own.sh(&format!("{CURL} {address}")).prints(&["<title>"]);
        own.sh(&format!("{stranger} {address}log/shop_web")).prints(&["another user"]);
    }
    own.sh(&format!("{CURL} -H 'Host: example.org' {PAGE}view/")).prints(&["as localhost"]);

    crash(&lab);
    let failures = view(own, "failures", &["crash.1", "(7)"]);
    let log = format!("{CURL} -m 30 {PAGE}log/{}", failures["log"]["target"].as_str().unwrap());
    own.sh(&log).prints(&["<b>no disk</b>"]);
    weft(&lab, "fault add --from shop_web --to shop_db --delay 5ms --for 5m").ok();
    view(own, "faults", &["5ms", "shop_web"]);
    let waiting = "service create -d --name many --replicas 120 --constraint node.hostname==none";
    weft(&lab, &format!("{waiting} {} true", lab.image())).ok();
    view(own, "services/many?tasks=99", &["101 to 120 of 120", "many.120"]);

    own.freeze(true);
    view(own, "services/shop_web", &["problem"]);
    manager.kill9();
    assert!(view(own, "", &["\"error\""])["blocks"].is_null());
    manager.start();
    view(own, "", &["node n2 is"]);
}

#[test]
#[ignore = "soak: needs Debian's Chromium, because the snap of Ubuntu cannot run in the lab"]
fn browser_follows_links_updates_and_logs() {
    let lab = shop("browser");
    let browser = Browser::start(&lab, lab.host(2));
    browser.open(PAGE);
    browser.shows(&["All nodes and services are healthy"]);
    ["Stacks", "shop", "shop_web"].into_iter().for_each(|link| browser.click(link));
    browser.shows(&["Service shop_web", "listening", "5 min ago"]);
    assert_eq!(browser.script("location.hash"), "#/services/shop_web");
    let write = |script: &str| lab.host(1).weft(&["exec", "shop_web.2", "sh", "-c", script]).ok();
    write(r#"exec >/proc/1/fd/2; seq 50000; echo '"quoted" <img src=x>'"#);
    browser.shows(&["\"quoted\" <img src=x>"]);
    assert_eq!(browser.script("document.querySelectorAll('#log-lines > *, img').length"), 2000);
    weft(&lab, "service update -d --force --update-delay 1h shop_web").ok();
    browser.shows(&["updating, 1 of 2 done"]);
    assert_eq!(browser.script("document.querySelector('progress').position"), 0.5);

    crash(&lab);
    browser.fill("#search", "Crash");
    browser.click("crash.1");
    browser.shows(&["Task crash.1", "(7)", "crash.1  <b>no disk</b> \u{fffd}"]);
    browser.script("history.back()");
    browser.shows(&["Search", "crash.1"]);
    for page in ["Tasks", "Failures", "Nodes", "Links", "Networks", "Routes", "Volumes", "Faults"] {
        browser.click(page);
        shows(&[page], || browser.script("document.title").to_string());
    }
    assert_eq!(browser.errors(), serde_json::json!([]));
    lab.host(1).kill9();
    browser.shows(&["The state of the cluster is unknown"]);
}
