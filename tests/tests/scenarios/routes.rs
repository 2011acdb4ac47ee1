//! Routes to nginx, with certificates from the lab's own authority.

mod balancers;
mod certificates;
mod grpc;
mod handover;
mod load;
mod nodes;
mod rollbacks;

use std::fs;

use weft_tests::{Lab, Output, Pebble, TIMEOUT, eventually};

use crate::publish::{weft, words};

/// Answers with its first argument and the client's address, on the port in `PORT` or on 80.
const WEB: &str = r#"cat >/tmp/conf <<END
daemon off; master_process off; user root root; pid /tmp/pid; events {}
http {
  access_log off;
  $(for kind in client_body proxy fastcgi uwsgi scgi; do echo "${kind}_temp_path /tmp;"; done)
  server { listen ${PORT:-80}; return 200 "$1 \$http_x_forwarded_for\n"; }
}
END
exec nginx -e stderr -c /tmp/conf
"#;
const SHOP: &str = "shop.example.test";
const NODES: [&str; 3] = ["10.99.0.1", "10.99.0.2", "10.99.0.3"];
const NINETY_DAYS: u64 = 90 * 24 * 3600;

/// Gives the cluster an authority, and the lab's image the script `/web`.
fn prepare(lab: &Lab, lifetime: u64) -> Pebble<'_> {
    let root = lab.add_program(weft_tests::nginx(), "nginx");
    fs::write(root.join("web"), WEB).expect("the image is writable");
    fs::write(root.join("etc/group"), "root:x:0:\n").expect("the image is writable");
    let ca = lab.pebble(lifetime);
    ca.serve(lab.host(1));
    ca
}

fn web(lab: &Lab, name: &str, flags: &str) {
    lab.service(name, &words(flags), &["sh", "/web", name]);
}

/// Runs curl outside of the cluster, with all names at one address.
fn curl(lab: &Lab, trusted: &str, address: &str, rest: &str) -> Output {
    lab.outside(&curl_line(trusted, address, rest))
}

fn curl_line(trusted: &str, address: &str, rest: &str) -> String {
    format!("curl -sS -m 30 --noproxy '*' --cacert {trusted} --connect-to '::{address}:' {rest}")
}

#[track_caller]
fn answers(lab: &Lab, trusted: &str, address: &str, url: &str, text: &str) {
    eventually(&format!("{url} answers at {address}"), TIMEOUT, || {
        curl(lab, trusted, address, url).has(text)
    });
}

#[track_caller]
fn listed(lab: &Lab, text: &str) {
    eventually(&format!("route ls has {text:?}"), TIMEOUT * 2, || weft(lab, "route ls").has(text));
}

/// Deploys the stack `shop` with one service.
fn deploy(lab: &Lab, routes: &str, more: &str) -> Output {
    let (file, image) = (lab.dir().join("shop.yml"), lab.image());
    let service = format!("image: '{image}', command: sh /web shop, x-weft-routes: [{routes}]");
    fs::write(&file, format!("services:\n  web: {{{service}}}\n{more}"))
        .expect("the directory is writable");
    weft(lab, &format!("stack deploy -c {} shop", file.display()))
}

/// Repeats a deployment until it has seen its route: on a busy machine the first look may time out.
#[track_caller]
fn deploy_until_ready(lab: &Lab, routes: &str, more: &str) {
    eventually("the stack is ready", TIMEOUT * 2, || {
        let output = deploy(lab, routes, more);
        output.has(&format!("https://{SHOP} is ready")).map_err(|_| output.to_string())
    });
}

#[test]
fn own_certificates_paths_and_mistakes() {
    let lab = Lab::cluster("routes", 1, 0);
    let ca = prepare(&lab, NINETY_DAYS);
    ca.point(SHOP, &NODES[..1]);
    ["old", "new"].into_iter().for_each(|name| ca.self_signed(name, "DNS:*.example.test"));
    let pair = |chain: &str, key: &str| {
        let [chain, key] = [chain, key].map(|name| fs::read_to_string(ca.file(name)).unwrap());
        let text = format!("\u{feff}{}\u{feff}{chain}", key.trim_end()).replace('\n', "\r\n");
        fs::write(ca.file("pair"), text).unwrap();
        ca.file("pair")
    };
    let secret = format!("secrets: {{tls: {{file: {}}}}}", pair("old.pem", "old.key"));
    let route = "{name: Shop.Example.Test., port: 80, certificate: tls}";
    deploy(&lab, route, "").refused(1, &["shop.yml:2", "\"tls\" is not defined"]);
    deploy(&lab, SHOP, "").refused(1, &["HOST[/PATH]:PORT"]);
    web(&lab, "api", "-p 443:80");
    deploy(&lab, route, &secret).refused(1, &["service api publishes port 443"]);
    weft(&lab, "service update --publish-rm 80 --publish-add 8080:80 api").ok();
    deploy_until_ready(&lab, route, &secret);

    let (old, node) = (&ca.file("old.pem"), NODES[0]);
    let tasks = weft(&lab, "service ps -q api").ok();
    let wrong = weft(&lab, &format!("route create {SHOP}/api/ api:81"));
    assert!(wrong.ok().is_empty() && wrong.stderr.contains("/api is not ready"), "{wrong}");
    weft(&lab, &format!("route create -d --replace {SHOP}/api api:80")).ok();
    answers(&lab, old, node, &format!("https://{SHOP}/api/x"), "api 10.99.0.254");
    answers(&lab, old, node, &format!("-L http://{SHOP}/apix"), "shop 10.99.0.254");
    weft(&lab, "route create -d --no-tls *.plain.test api:80").ok();
    weft(&lab, "service update --label-add a=b api").ok();
    answers(&lab, old, node, "http://a.plain.test", "api");
    assert_eq!(weft(&lab, "service ps -q api").ok(), tasks);

    for command in ["info", "cluster inspect"] {
        weft(&lab, command).prints(&[Pebble::DIRECTORY]);
    }
    let before = weft(&lab, "route ls").ok();
    for (line, why) in [
        ("route create SHOP.example.test api:80", "already leads to shop_web:80"),
        ("route create a_b.test api:80", "not a DNS name"),
        ("route create bücher.test api:80", "Punycode"),
        ("route create a.test:8443 api:80", "a scheme or a port"),
        ("route create http://a.test api:80", "--no-tls"),
        ("route create a.test/x/../y api:80", "a path has"),
        ("route create *.a.test api:80", "wildcard"),
        ("route create 10.99.0.1 api:80", "needs a name"),
        ("route create a.test api:0", "from 1 to 65535"),
        ("route create a.test none:80", "no such service"),
        ("route create --certificate none a.test api:80", "no such secret"),
        ("route create --certificate shop_tls a.test api:80", "is valid only for"),
        ("route retry shop.example.test", "no certificate is ordered"),
        ("route rm a.test", "no such route"),
        ("service update --publish-add 80:80 api", "publishes port 80"),
        (&*format!("service create -p 80:80 --name x {} sh", lab.image()), "in use by route"),
        ("secret rm shop_tls", "in use by service shop_web"),
        (&*format!("secret update shop_tls {}", pair("new.pem", "old.key")), "does not belong"),
        (&*format!("secret update shop_tls {old}"), "no unencrypted private key"),
        ("cluster update --acme-directory http://10.99.0.254/dir", "https://"),
        (&*format!("cluster update --acme-ca {}", ca.file("old.key")), "private key"),
    ] {
        weft(&lab, line).refused(1, &[why]);
    }
    deploy(&lab, &format!("'{SHOP}/api:80'"), "").refused(1, &["it leads to service api"]);
    assert_eq!(weft(&lab, "route ls").ok(), before);

    let logins = |verb: &str, text: &str| {
        fs::write(ca.file("logins"), text).unwrap();
        weft(&lab, &format!("secret {verb} logins {}", ca.file("logins")))
    };
    logins("create", "\u{feff}me:first\r\n").ok();
    weft(&lab, "route create --no-tls --basic-auth logins a.test api:80")
        .refused(1, &["in the clear"]);
    weft(&lab, "route create --redirect a.test/x a.test api:80").refused(1, &["itself"]);
    weft(
        &lab,
        &format!("route create -d --basic-auth logins --allow 192.0.2.7 {SHOP}/admin api:80"),
    )
    .ok();
    weft(
        &lab,
        &format!("route create -d --certificate shop_tls --redirect {SHOP} www.example.test"),
    )
    .ok();
    answers(&lab, old, node, "-L https://www.example.test/admin", "may not use");
    weft(&lab, "cluster update --trusted-proxy 10.99.0.0/24").ok();
    let proxied =
        format!("-u me:first -H X-Forwarded-For:192.0.2.7 -H X-Forwarded-Proto:https {SHOP}/admin");
    answers(&lab, old, node, &proxied, "api 192.0.2.7");
    logins("update", "me:$apr1$salt$hash").refused(1, &["a hash"]);
    logins("update", "me:second").ok();
    answers(&lab, old, node, &proxied, "password");
    weft(&lab, "secret rm logins").refused(1, &["in use"]);
    weft(&lab, &format!("route rm {SHOP}/admin")).refused(1, &["asks for no password"]);
    weft(&lab, &format!("route rm --open-access {SHOP}/admin www.example.test")).ok();

    // An expired certificate replaces no valid one. For a new host it is reported.
    let (key, past) = (ca.file("old.key"), ca.file("past.pem"));
    lab.outside(&format!("openssl x509 -in {old} -signkey {key} -days 0 -out {past}")).ok();
    let (past, expired) = (pair("past.pem", "old.key"), &["certificate that expired"]);
    weft(&lab, &format!("secret update shop_tls {past}")).refused(1, expired);
    deploy(&lab, route, &secret).refused(1, expired);
    weft(&lab, &format!("secret create past {past}")).ok();
    weft(&lab, &format!("route create --certificate past {SHOP}/b api:80")).refused(1, expired);
    let new = weft(&lab, "route create -d --certificate past b.example.test api:80");
    assert!(new.code == 0 && new.stderr.contains(expired[0]), "{new}");
    for said in ["doctor", "top"].map(|command| weft(&lab, command)) {
        assert!(said.stdout.contains("https://b.example.test: expired"), "{said}");
    }
    weft(&lab, "route rm b.example.test").ok();

    weft(&lab, &format!("secret update shop_tls {}", pair("new.pem", "new.key"))).ok();
    answers(&lab, &ca.file("new.pem"), node, &format!("https://{SHOP}"), "shop");
    let shown = weft(&lab, &format!("route inspect https://{SHOP}/api")).json();
    assert_eq!(shown[0]["Certificate"]["Issuer"], "CN=new");
    weft(&lab, "route create -d --replace --no-tls http://*.plain.test shop_web:80").ok();
    answers(&lab, old, node, "http://a.plain.test", "shop");
    weft(&lab, &format!("route rm {SHOP}/api")).ok();
    deploy(&lab, "", "").ok();
    eventually("the ports are free", TIMEOUT, || lab.host(1).sh("ss -Hltn sport = :443").is(""));
    let events = weft(&lab, "events --since 1h --until 0s --filter type=route");
    events.prints(&[&format!("route create {SHOP} "), "route update", "route remove"]);
    assert_eq!(ca.orders(), 0);
}
