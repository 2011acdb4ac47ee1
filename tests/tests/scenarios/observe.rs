//! `weft trace`, `weft top` and the web page.

use std::net::TcpListener;

use weft_tests::{Lab, eventually, inside};

use crate::publish::weft;

const PAGE: &str = "http://127.0.0.1:9324/";

fn shop(name: &str) -> Lab {
    let lab = Lab::cluster(name, 1, 1);
    let create = "network create -d overlay --ipv6 --subnet 10.20.0.0/24 --subnet fd20::/64 shop";
    weft(&lab, create).ok();
    lab.serve("db", &["--network", "shop", "--constraint", "node.hostname==n1"]);
    lab.serve("web", &["--network", "shop", "--constraint", "node.hostname==n2"]);
    lab
}

/// Waits until `output` has all the words, and returns it.
pub fn shows(words: &[&str], output: impl Fn() -> String) -> String {
    eventually(&format!("the output has {words:?}"), std::time::Duration::from_secs(60), || {
        let text = output();
        if words.iter().all(|word| text.contains(word)) { Ok(text) } else { Err(text) }
    })
}

#[test]
fn trace_names_the_hop_at_which_a_connection_stops() {
    let lab = shop("trace");
    let manager = lab.host(1);
    let trace = |to: &str| manager.weft(&["trace", "web.1", to]);
    let stops = |to: &str, words: &[&str]| shows(words, || trace(to).to_string());
    for to in ["db:80", "db"] {
        let hops = ["db is 10.20.0.", "on network shop", "ready tasks: 1", "VXLAN", "db.1 at"];
        shows(&hops, || trace(to).text().unwrap_or_default());
    }
    assert!(manager.cli("trace web db:80").ok().contains("db.1 at"));
    let trace6 = |to: &str| manager.weft(&["trace", "-6", "web.1", to]);
    for to in ["db:80", "db"] {
        let hops = ["db is fd20::", "from fd20::", "on network shop", "ready tasks: 1", "VXLAN"];
        shows(&hops, || trace6(to).text().unwrap_or_default());
    }
    let task = manager.container("db").lookup_type("tasks.db", "aaaa").expect("a task").remove(0);
    for to in [format!("[{task}]:80"), task] {
        shows(&[&format!("db.1 at {to} answers")], || trace(&to).text().unwrap_or_default());
    }
    trace6("db:81").refused(1, &["db.1 at [fd20::", "refuses the connection", "or IPv4"]);
    trace6("nobody").refused(1, &["nobody", "a network with IPv6"]);
    trace("db:81").refused(1, &["db.1", "refuses the connection", "listens on port 81"]);
    trace("nobody:80").refused(1, &["nobody", "share a network"]);
    manager.cli("trace nobody db").refused(1, &["no such container"]);

    manager.sh("nft 'add table inet wall; add chain inet wall in { type filter hook input priority 0; }; \
                add rule inet wall in udp dport 4789 drop'").ok();
    trace("db:80").refused(1, &["UDP port 4789", "firewall"]);
    trace6("db:80").refused(1, &["UDP port 4789", "firewall"]);
    manager.sh("nft delete table inet wall").ok();

    let policy = "policy create --network shop --from service=web --to service=db --port 5432/tcp";
    manager.cli(policy).ok();
    stops("db:80", &["STOPS", "no policy allows"]);
    trace6("db:80").refused(1, &["no policy allows"]);
    manager.cli("service scale -d db=0").ok();
    stops("db:80", &["STOPS", "ready tasks: 0"]);
}

#[test]
fn top_and_the_web_page_show_traffic_and_problems() {
    let lab = shop("overview");
    let manager = lab.host(1);
    let fetch = |options: &str, path: &str| {
        manager.sh(&format!("busybox wget -Y off -qO- {options} {PAGE}{path}"))
    };
    assert!(fetch("", "").text().is_err(), "the page is off by default");
    manager.stop();
    manager.start_with(&["--web-addr", "127.0.0.1:9324"]);
    let top = || manager.weft(&["top"]).to_string();
    shows(&["are healthy"], top);
    manager.cli("exec -d web.1 ping -i 0.1 -s 1000 db").ok();
    shows(&["are healthy", "leader", "1/1", "kB/s", "10.20.0.0/24"], top);

    // The node of the other program has no task of the service.
    let program = inside(lab.host(2).holder(), || TcpListener::bind("0.0.0.0:8080")).expect("free");
    lab.serve("edge", &["--constraint", "node.hostname==n1", "-p", "8080:80"]);
    let taken = "port 8080/tcp is in use or cannot be bound on n2";
    shows(&["problem: service edge", taken], top);
    shows(&[taken], || fetch("", "overview.json").ok());
    shows(&[taken], || manager.cli("service update edge").stderr);
    drop(program);
    shows(&["are healthy"], top);

    let create = "service create -d --name stuck -e PASSWORD=tulip --constraint node.labels.disk==<b>ssd</b>";
    manager.weft(&create.split(' ').chain([lab.image().as_str(), "true"]).collect::<Vec<_>>()).ok();
    shows(&["problem: service stuck", "node.labels.disk"], top);
    let json = shows(&["service stuck"], || fetch("", "overview.json").ok());
    assert!(!json.contains("tulip"), "{json}");
    let page = shows(&["Service stuck"], || fetch("", "view/services/stuck").ok());
    assert!(page.contains("shows no logs") && !page.contains("tulip"), "{page}");
    assert!(fetch("", "log/web").to_string().contains("403"));
    assert!(fetch("--header 'Host: example.org'", "").to_string().contains("403"));
    assert!(fetch("--post-data x", "").to_string().contains("405"));
    lab.host(2).kill9();
    shows(&["problem: node n2"], top);
    // Only the daemon is away, and the service has no other task.
    let answer = manager.container("db").tcp("web", 80);
    assert!(answer.is_ok() || top().contains("node n2 is down"), "{answer:?}");
}
