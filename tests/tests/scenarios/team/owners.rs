//! Volumes, names and limits keep their owner, whoever comes second.

use std::{
    fs,
    time::{Duration, Instant},
};

use serde_json::{Value, json};
use weft_tests::{Lab, Output, TIMEOUT, eventually, stays, weft_binary};

use super::table::cluster;

/// Types commands with a key.
struct Deployer<'a> {
    lab: &'a Lab,
    image: &'a str,
    key: String,
}

impl<'a> Deployer<'a> {
    fn new(lab: &'a Lab, image: &'a str, user: &str) -> Self {
        Self { lab, image, key: lab.host(1).cli(&format!("user add --key {user}")).ok() }
    }

    fn cli(&self, line: &str) -> Output {
        let dir = self.lab.dir().display();
        self.lab.outside(&format!(
            "cd {dir}; HOME=$PWD WEFT_KEY='{}' {} {line}",
            self.key,
            weft_binary().display()
        ))
    }

    /// Deploys servers that answer with their host names.
    fn deploy(&self, stack: &str, mut file: Value) -> Output {
        for service in file["services"].as_object_mut().expect("a map").values_mut() {
            service["image"] = json!(self.image);
            service["command"] = json!("peer serve 80");
            service["stop_grace_period"] = json!("0s");
            service["deploy"] = json!({ "update_config": { "monitor": "100ms" } });
        }
        fs::write(self.lab.dir().join("compose.yml"), file.to_string())
            .expect("the lab is writable");
        self.cli(&format!("stack deploy -q -c compose.yml {stack}"))
    }
}

fn with_volume(services: &[&str], volume: &str) -> Value {
    let service = |name: &&str| {
        (
            name.to_string(),
            json!({ "volumes": [format!("{volume}:/d")], "environment": { "NAME": name } }),
        )
    };
    json!({ "services": Value::from_iter(services.iter().map(service)), "volumes": { volume: {} } })
}

#[test]
fn a_second_writer_is_refused_unless_it_is_meant() {
    let lab = Lab::cluster("second-writer", 1, 0);
    let image = lab.image();
    let admin = Deployer::new(&lab, &image, "boss --admin");
    admin.deploy("shop", with_volume(&["db"], "data")).ok();
    admin.deploy("shop", with_volume(&["postgres"], "data")).refused(1, &["beside shop_db"]);
    admin.cli("compose -p shop up").refused(1, &["beside shop_db"]);
    let alone = |flags: &str| {
        admin.cli(&format!(
            "service create -d --mount src=shop_data,dst=/d{flags} {image} sleep 999"
        ))
    };
    alone(" --name third").refused(1, &["beside shop_db", "shared=true"]);
    alone(",readonly --name reader").ok();
    alone(",shared=true --name helper").ok();

    admin.cli("service scale -d shop_db=0").ok();
    admin.deploy("shop", with_volume(&["postgres"], "data")).ok();
    for line in ["service scale shop_db=1", "service rollback shop_db", "stack rollback shop 1"] {
        admin.cli(line).refused(1, &["beside shop_postgres"]);
    }

    admin.deploy("shop", with_volume(&["db", "postgres"], "data")).ok();
    assert!(!admin.cli("top").stdout.contains("not deployed together"));

    // A rename is refused whatever its variables are.
    let mut renamed = with_volume(&["pg"], "data");
    renamed["services"]["pg"]["environment"] = json!({ "VERSION": "2" });
    admin.deploy("shop", renamed).refused(1, &["shop_pg would write"]);
}

#[test]
#[ignore = "soak: a further case"]
fn a_user_gets_neither_the_volume_nor_the_name_of_a_later_stack() {
    let (lab, _registry, image) = cluster("later-stack");
    let admin = Deployer::new(&lab, &image, "boss --admin");
    let user = Deployer::new(&lab, &image, "dev --managers --deploy shop");
    let mut file = with_volume(&["web"], "admin_data");
    file["services"]["web"]["networks"] = json!({ "default": { "aliases": ["wiki_web"] } });
    file["services"]["web"]["hostname"] = json!("of-user");
    user.deploy("shop", file).ok();
    let second = || admin.deploy("--plan shop_admin", with_volume(&["db"], "data"));
    second().refused(1, &["belongs to the stack shop"]);

    admin.deploy("wiki", json!({ "services": { "web": { "hostname": "of-admin" } } })).ok();
    lab.serve(
        "proxy",
        &["--network=shop_default", "--network=wiki_default", "--constraint=node.hostname==n1"],
    );
    let answer = |name| {
        lab.host(1).container("proxy").eventually("it answers", 30, |proxy| proxy.tcp(name, 80))
    };
    assert!(answer("wiki_web").contains("of-admin") && answer("shop_web").contains("of-user"));

    user.cli("service rm shop_web").ok();
    eventually("the volume itself has its owner", TIMEOUT, || {
        second().text().err().ok_or("accepted".to_owned())
    });
}

#[test]
#[ignore = "soak: a further case"]
fn user_releases_a_project_in_which_an_administrator_has_mounted_a_path() {
    let (lab, _registry, image) = cluster("user-project");
    let admin = Deployer::new(&lab, &image, "boss --admin");
    let user = Deployer::new(&lab, &image, "ci --managers --deploy shop");
    let file = |version: &str| {
        let proxy = json!({ "volumes": [format!("{}/certs:/certs", lab.dir().display())] });
        json!({ "services": { "proxy": proxy, "web": { "environment": { "VERSION": version } } } })
    };
    admin.deploy("--plan shop", file("1")).ok();
    admin.cli("compose -p shop up").ok();
    admin.deploy("--plan shop", file("2")).ok();
    user.cli("compose -p shop up").ok();
    admin.cli("exec shop_web env").prints(&["VERSION=2"]);
}

#[test]
#[ignore = "soak: a further case"]
fn volumes_of_users_may_be_named_after_their_services() {
    let (lab, _registry, image) = cluster("named-after");
    let file = |template: &str| {
        let mut file = with_volume(&["db"], "data");
        file["volumes"]["data"]["name"] = json!(template);
        file
    };
    let by_slot = "{{.Service.Name}}-{{.Task.Slot}}";
    Deployer::new(&lab, &image, "boss --admin").deploy("shop_db_eu", file(by_slot)).ok();
    let user = Deployer::new(&lab, &image, "ci --deploy shop --managers");
    user.deploy("shop", file("{{.Service.Name}}_eu_db-1")).refused(1, &["may not use volume"]);
    user.deploy("shop", file(by_slot)).ok();
    lab.host(1).cli("volume ls -q").prints(&["shop_db-1"]);
}

#[test]
#[ignore = "soak: a further case"]
fn update_of_a_user_that_fits_no_node_changes_nothing() {
    let (lab, _registry, image) = cluster("no-worker");
    let file = |version: u32| json!({ "services": { "web": { "environment": { "V": version } } } });
    let admin = Deployer::new(&lab, &image, "boss --admin");
    admin.deploy("shop", file(0)).ok();
    admin.deploy("shop", file(1)).ok();
    let before = admin.cli("service inspect -f '{{json .Spec}}' shop_web").ok();
    let user = Deployer::new(&lab, &image, "ci --deploy shop");
    user.deploy("shop", file(2)).refused(1, &["cannot begin"]);
    for line in [
        "service update --env-add V=2 shop_web",
        "service rollback shop_web",
        "stack rollback shop",
    ] {
        user.cli(line).refused(1, &["cannot begin"]);
    }
    assert_eq!(admin.cli("service inspect -f '{{json .Spec}}' shop_web").ok(), before);
}

#[test]
fn command_of_a_removed_user_ends() {
    let (lab, _registry, image) = cluster("removed-shell");
    let admin = Deployer::new(&lab, &image, "boss --admin");
    let user = Deployer::new(&lab, &image, "dev --managers --deploy shop --exec shop");
    user.deploy("shop", json!({ "services": { "web": {} } })).ok();
    let count = || admin.cli("exec shop_web sh -c 'ps | grep -c \"[s]leep 120\"; true'");
    user.cli("exec -d shop_web sleep 1200").ok();
    std::thread::scope(|scope| {
        let attached = scope.spawn(|| user.cli("exec shop_web sleep 120"));
        eventually("both commands run", TIMEOUT, || count().is("2"));
        admin.cli("user rm dev").ok();
        assert_ne!(attached.join().unwrap().code, 0);
    });
    eventually("only the detached command is left", TIMEOUT, || count().is("1"));
}

#[test]
#[ignore = "soak: a further case"]
fn one_file_means_the_same_to_a_key_and_an_administrator() {
    let (lab, _registry, image) = cluster("two-deployers");
    let admin = Deployer::new(&lab, &image, "boss --admin");
    let user =
        Deployer::new(&lab, &image, "ci --managers --deploy shop --use network/common,host/2377");
    admin.cli("network create -d overlay common").ok();
    lab.hosts().for_each(|host| drop(host.cli("volume create shop_data").ok()));
    let file = |version: &str| {
        let mut file = with_volume(&["db"], "data");
        file["services"]["db"]["environment"]["VERSION"] = json!(version);
        file["networks"] = json!({ "default": { "external": true, "name": "common" } });
        file
    };
    admin.deploy("shop", file("1")).ok();
    let plan = user.deploy("--plan shop", file("2"));
    assert!(plan.stderr.contains("gets the limits of users"), "{plan}");
    user.deploy("shop", file("2")).ok();
    admin.deploy("shop", file("2")).prints(&["No changes"]);
    admin.deploy("shop", file("3")).ok();
    user.deploy("shop", file("3")).prints(&["No changes"]);

    lab.serve("other", &["--network=common"]);
    let reaches =
        |from: &str, to: &str| admin.cli(&format!("exec {from} nc -w 2 {to} -e true")).text();
    for (from, to) in [("shop_db", "db 80"), ("other", "shop_db 80"), ("shop_db", "10.99.0.1 2377")]
    {
        eventually(to, TIMEOUT, || reaches(from, to));
    }
    assert!(reaches("other", "db 80").is_err());

    for line in [
        "compose -p shop up --plan --pull always",
        "service stats --no-stream",
        "user inspect ci",
        "secret create shop_token compose.yml",
    ] {
        let output = user.cli(line);
        assert!(output.code == 0 && !output.stderr.contains("lack"), "{output}");
    }
    user.cli("events").refused(1, &["lacks the right --admin"]);
    user.cli("exec shop_db true").refused(125, &["weft user update ci --exec"]);
}

#[test]
#[ignore = "soak: a further case"]
fn a_right_that_was_taken_away_does_not_stay_with_the_service() {
    let (lab, _registry, image) = cluster("revoked-right");
    let admin = Deployer::new(&lab, &image, "boss --admin");
    admin.cli("secret create token /etc/hostname").ok();
    let user = Deployer::new(&lab, &image, "ci --managers --deploy shop --use secret/token");
    let file = |version: u32| {
        json!({
            "services": { "web": { "secrets": ["token"], "environment": { "VERSION": version } } },
            "secrets": { "token": { "external": true } },
        })
    };
    user.deploy("shop", file(1)).ok();
    admin
        .cli("user update ci --replace --managers --deploy shop")
        .warns(&["shop_web keeps secret/token"]);
    eventually("the audit has it", TIMEOUT, || {
        admin.cli("audit --format json").has("-use secret/token")
    });
    user.deploy("shop", file(2)).refused(1, &["secret/token"]);

    admin.cli("user update ci --replace --read blog").ok();
    admin.cli("user update ci --replace --managers --deploy shop").ok();
    user.deploy("shop", file(2)).refused(1, &["secret/token"]);
    user.deploy("shop", json!({ "services": { "web": {} } })).ok();
    user.cli("stack rollback shop").refused(1, &["token"]);
}

#[test]
#[ignore = "soak: builds or pulls several images"]
fn the_build_of_a_user_stays_and_another_user_may_build_the_same() {
    let lab = Lab::new("user-builds", 1);
    let laptop = crate::contexts::laptop_of(&lab);
    let _ca = laptop.prepare_shop(&lab, &[]);
    laptop
        .sh("weft context use c1; weft cluster init; cd shop
        echo 'services: {web: {build: ., image: 10.99.0.254:5000/site}}' >shop.yml
        weft stack deploy -q --build -c shop.yml shop
        echo new >index.html
        for stack in shop blog; do
          key=$(weft user add ci-$stack --key --managers --deploy $stack)
          WEFT_KEY=$key weft stack deploy -q --build -c shop.yml $stack
        done
        weft stack deploy -q -c shop.yml shop")
        .ok();
    for service in ["shop_web", "blog_web"] {
        let page = laptop.sh(&format!("weft exec {service} cat /usr/share/nginx/html/index.html"));
        assert_eq!(page.ok(), "new");
    }
}

#[test]
#[ignore = "soak: a further case"]
fn command_outlasts_a_further_right_but_not_the_move_of_its_service() {
    let (lab, _registry, image) = cluster("moved-shell");
    let admin = Deployer::new(&lab, &image, "boss --admin");
    let user = Deployer::new(&lab, &image, "dev --managers --deploy shop --exec shop");
    user.deploy("shop", json!({ "services": { "web": {} } })).ok();
    user.cli("cp compose.yml shop_web.1:/tmp/copy").ok();
    let script =
        "sh -c 'touch /tmp/begun; until [ -e /tmp/go ]; do sleep 0.1; done; rm /tmp/go /tmp/begun'";
    let ends_after = |change: &dyn Fn()| {
        std::thread::scope(|scope| {
            let attached = scope.spawn(|| user.cli(&format!("exec shop_web {script}")));
            eventually("the command runs", TIMEOUT, || {
                admin.cli("exec shop_web ls /tmp/begun").text()
            });
            change();
            let deadline = Instant::now() + TIMEOUT;
            while !attached.is_finished() && Instant::now() < deadline {
                admin.cli("exec shop_web true");
            }
            admin.cli("exec shop_web touch /tmp/go");
            attached.join().unwrap()
        })
    };
    ends_after(&|| {
        admin.cli("user update dev --read blog").ok();
        stays("the command runs", Duration::from_secs(2), || {
            admin.cli("exec shop_web ps").has("/tmp/go")
        });
        admin.cli("exec shop_web touch /tmp/go").ok();
    })
    .ok();
    admin.cli("exec shop_web rm -f /tmp/go").ok();
    let moved = ends_after(&|| {
        admin.cli("service update -q --label-add com.docker.stack.namespace=vault shop_web").ok();
    });
    assert!(moved.stderr.contains("moved to another stack"), "{moved}");
}

#[test]
#[ignore = "soak: a further case"]
fn next_holder_of_a_name_gets_neither_its_requests_nor_its_certificate() {
    let (lab, _registry, image) = cluster("next-holder");
    let user = |stack: &str| {
        Deployer::new(&lab, &image, &format!("{stack} --managers --deploy {stack} --route *.test"))
    };
    let (front, back) = (user("front"), user("back"));
    let file = |routes: Value| json!({ "services": { "web": { "x-weft-routes": routes } } });
    let plain = |name: &str| json!({ "name": name, "port": 80, "tls": false });
    let visit = |user: &Deployer<'_>, path: &str| {
        eventually("the request is listed", TIMEOUT, || {
            lab.outside(&format!("curl -s -m 2 --noproxy '*' -H Host:a.test 10.99.0.1{path}"));
            user.cli("route logs").has(path)
        })
    };
    back.deploy("-d back", file(json!([plain("b.test")]))).ok();
    front.deploy("-d front", file(json!([plain("a.test")]))).ok();
    visit(&front, "/payslip");
    front.cli("stack rm front").ok();
    back.deploy("-d back", file(json!([plain("a.test")]))).ok();
    visit(&back, "/own");
    back.deploy("-d back", file(json!([plain("a.test"), plain("b.test")]))).ok();
    let listed = back.cli("route logs").ok();
    assert!(listed.contains("/own") && !listed.contains("/payslip"), "{listed}");

    let ca = lab.pebble(3600);
    let secured = |name: &str, route: &str| {
        ca.self_signed(name, "DNS:c.test");
        let parts = ["pem", "key"].map(|end| fs::read_to_string(ca.file(&format!("{name}.{end}"))));
        let mut file = file(json!([{ "name": route, "port": 80, "certificate": "tls" }]));
        file["secrets"] = json!({ "tls": { "content": parts.map(Result::unwrap).concat() } });
        file
    };
    front.deploy("-d front", secured("front", "c.test")).ok();
    back.deploy("-d back", secured("back", "c.test/api"))
        .refused(1, &["in use outside of the user's stacks"]);
}
