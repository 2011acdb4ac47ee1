//! Stacks, and the import of a Swarm.

use std::{
    fs,
    io::{BufRead as _, BufReader, Write as _},
    os::unix::net::UnixListener,
    time::Duration,
};

use serde_json::{Value, json};
use weft_tests::{Host, Lab, eventually};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Writes a file into the lab's directory, and returns its path.
fn write(lab: &Lab, name: &str, text: &str) -> String {
    let path = lab.dir().join(name);
    fs::write(&path, text).expect("the lab's directory can be written");
    path.display().to_string()
}

/// Runs `weft` with arguments that contain no spaces.
#[track_caller]
fn weft(host: &Host, line: &str) -> String {
    host.cli(line).ok()
}

/// Returns the names of all objects of the stack `shop`.
fn objects(host: &Host) -> String {
    let options = "--filter label=com.docker.stack.namespace=shop --format {{.Name}}";
    let lists = ["service", "network", "secret", "config"]
        .map(|kind| weft(host, &format!("{kind} ls {options}")));
    lists.join(" ").split_whitespace().collect::<Vec<_>>().join(" ")
}

#[track_caller]
fn serves(host: &Host, port: u16, expected: &str) {
    eventually("the published port answers", TIMEOUT, || {
        host.sh(&format!("timeout 3 busybox wget -qO- 127.0.0.1:{port}")).is(expected)
    });
}

#[test]
fn stack_is_deployed_in_order_updated_pruned_and_removed() {
    let lab = Lab::cluster("stacks", 1, 1);
    let host = lab.host(1);
    let file = write(&lab, "shop.yml", include_str!("stacks/shop.yml"));
    write(&lab, ".env", &format!("IMAGE={}\r\nGREETING=\"hello\" # note\r\n", lab.image()));
    write(&lab, "password.txt", "first");
    let deploy = |more: &[&str]| host.weft(&[&["stack", "deploy", "-c", &file], more].concat());

    // The last service is refused, so nothing is created.
    let text = "services:\n  web: {networks: [edge]}\nnetworks:\n  edge: {external: true}";
    deploy(&["-c", &write(&lab, "edge.yml", text)])
        .refused(1, &["shop.yml:21: services.web", "no such network: edge"]);
    assert!(deploy(&["--plan"]).ok().contains("+ service shop_web"));
    assert_eq!(objects(host), "");

    deploy(&["--detach"]).ok();
    eventually("the database has started", TIMEOUT, || host.cli("exec shop_db.1 true").text());
    let tasks = weft(host, "stack ps shop --no-trunc");
    assert!(tasks.contains("waiting for service shop_db to become healthy"), "{tasks}");
    assert!(tasks.contains("waiting for service shop_migrate to complete"), "{tasks}");
    weft(host, "exec shop_db.1 touch /data/ready");
    assert_eq!(deploy(&[]).ok(), "No changes");
    assert_eq!(weft(host, "stack ls --format {{.Name}}:{{.Services}}"), "shop:3");
    assert_eq!(weft(host, "exec shop_web.1 wget -qO- db/password"), "first");
    serves(host, 8080, "hello");
    assert_ne!(lab.host(2).sh(&format!("timeout 3 busybox wget -qO- {}:8080", host.ip())).code, 0);

    // A new secret replaces only the tasks that have it.
    let others = || weft(host, "service ps -q shop_web shop_migrate");
    let before = others();
    write(&lab, "password.txt", "second");
    let plan = deploy(&["--plan"]).ok();
    assert!(plan.contains("~ service shop_db (replaces its tasks)"), "{plan}");
    assert!(plan.contains("~ secret shop_password") && !plan.contains("second"), "{plan}");
    deploy(&[]).ok();
    assert_eq!(weft(host, "exec shop_db.1 cat /run/secrets/password"), "second");
    assert_eq!(others(), before);

    let open = write(&lab, "open.yml", "networks: {back: {internal: false}}");
    deploy(&["-c", &open]).refused(1, &["networks.back", "`internal` cannot be changed"]);
    let taken = write(&lab, "taken.yml", "networks: {back: {name: shop_back}}");
    deploy(&["-c", &taken, "other"]).refused(1, &["already exists in the stack shop"]);

    let text =
        "services:\n  db: !reset\n  migrate: !reset\n  web: {networks: !reset []}\nsecrets: !reset";
    deploy(&["-c", &write(&lab, "small.yml", text), "--prune"]).ok();
    assert_eq!(objects(host), "shop_web shop_default shop_page");

    // A network that another service uses is left, and reported.
    lab.serve("guest", &["--network", "shop_default", "--replicas", "0"]);
    host.cli("stack rm shop").refused(1, &["shop_default is in use by service guest"]);
    assert!(lab.hosts().all(|host| weft(host, "ps -q").is_empty()));
    weft(host, "service rm guest");
    weft(host, "stack rm shop");
    assert_eq!(objects(host), "");
    assert_eq!(weft(host, "volume ls -q"), "shop_data");
    host.cli("stack ps shop").refused(1, &["nothing found in stack: shop"]);
}

/// Serves answers that were recorded from a Swarm of Docker 20.10, and returns the socket.
fn recorded_swarm(lab: &Lab) -> String {
    let text = include_str!("stacks/swarm.json").replace("127.0.0.1:1/lab:1", &lab.image());
    serve_swarm(lab, "docker.sock", serde_json::from_str(&text).expect("the answers are JSON"))
}

/// Serves a Swarm with two services that Weft cannot run, and one on the network `bridge`.
fn odd_swarm(lab: &Lab) -> String {
    let service = |name: &str, mounts: Value, mut template: Value| {
        template["ContainerSpec"] =
            json!({"Image": lab.image(), "Args": ["true"], "Mounts": mounts});
        json!({"Spec": {"Name": name, "TaskTemplate": template}})
    };
    let shared = json!({"Propagation": "rshared"});
    let bind = json!([{"Type": "bind", "Source": "/a", "Target": "/a", "BindOptions": shared}]);
    let services = [
        service("engine", json!([]), json!({"Placement": {"Constraints": ["engine.version==1"]}})),
        service("shared", bind, json!({})),
        service("bridged", json!([]), json!({"Networks": [{"Target": "b1"}]})),
    ];
    let bridge = json!({"Id": "b1", "Name": "bridge", "Driver": "bridge", "Scope": "swarm"});
    serve_swarm(lab, "odd.sock", json!({"/services": services, "/networks/b1": bridge}))
}

#[test]
fn import_reads_what_the_specs_of_a_swarm_lack() {
    let lab = Lab::cluster("import-status", 1, 0);
    let port = json!({"Protocol": "tcp", "TargetPort": 80, "PublishMode": "ingress"});
    let mut chosen = port.clone();
    chosen["PublishedPort"] = 30007.into();
    let mounts = json!([{"Type": "volume", "Source": "files", "Target": "/files"}]);
    let template = json!({"ContainerSpec": {"Image": lab.image(), "Mounts": mounts}});
    let answers = json!({
        "/services": [
            {"ID": "s1", "Spec": {"Name": "seed", "TaskTemplate": template}},
            {
                "ID": "s2",
                "Spec": {"Name": "web", "TaskTemplate": template, "EndpointSpec": {"Ports": [port]}},
                "Endpoint": {"Ports": [chosen]},
            },
        ],
        "/tasks": [
            {"ServiceID": "s1", "DesiredState": "shutdown", "Status": {"State": "complete"}},
            {"ServiceID": "s2", "DesiredState": "shutdown", "Status": {"State": "complete"}},
            {"ServiceID": "s2", "DesiredState": "running", "Status": {"State": "running"}},
        ],
        "/volumes": {"Volumes": [{"Name": "files", "Driver": "local", "Options": {"type": "nfs"}}]},
    });
    let socket = serve_swarm(&lab, "docker.sock", answers);
    let printed = lab.host(1).weft(&["import", "swarm", "--from", &socket]);
    assert!(printed.ok().contains("30007") && !printed.ok().contains("seed"), "{printed}");
    for warning in ["service seed: left out", "volume files: has a driver or options"] {
        assert!(printed.stderr.contains(warning), "{warning}: {printed}");
    }
    lab.host(1).weft(&["import", "swarm", "--from", &socket, "seed"]).prints(&["seed:"]);
}

fn serve_swarm(lab: &Lab, socket: &str, answers: Value) -> String {
    let path = lab.dir().join(socket);
    let listener = UnixListener::bind(&path).expect("the lab's directory can be written");
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let head: String = lines.take_while(|line| !line.is_empty()).collect();
            let path = head.strip_prefix("GET ").and_then(|rest| rest.split(' ').next());
            let body = &answers[path.expect("the Swarm is only read from")];
            write!(stream, "HTTP/1.0 200 OK\r\n\r\n{body}").expect("the client reads the answer");
        }
    });
    format!("unix://{}", path.display())
}

#[test]
fn swarm_is_imported() {
    let lab = Lab::cluster("import", 1, 0);
    let (host, socket, dir) = (lab.host(1), recorded_swarm(&lab), lab.dir().display().to_string());
    let import =
        |more: &[&str]| host.weft(&[&["import", "swarm", "--from", &socket], more].concat());

    let printed = import(&[]);
    assert!(printed.ok().contains("node.hostname==n1"), "{printed}");
    for left_out in
        ["service migrate", "GenericResources", "volume shop_data", "secret shop_password"]
    {
        assert!(printed.stderr.contains(left_out), "{left_out}: {printed}");
    }
    assert!(!import(&["probe"]).ok().contains("shop"));
    import(&["none"]).refused(1, &["no stack or service none"]);
    import(&["--apply"]).refused(1, &["missing: shop_password"]);
    let odd = odd_swarm(&lab);
    let import_odd =
        |more: &[&str]| host.weft(&[&["import", "swarm", "--from", &odd], more].concat());
    let problems =
        ["stacks: services.engine.deploy", "stacks: services.shared.volumes", "--output DIR"];
    let printed = import_odd(&[]);
    assert!(printed.ok().contains("rshared"), "{printed}");
    assert!(problems.iter().all(|problem| printed.stderr.contains(problem)), "{printed}");
    let planned = import_odd(&["--plan"]);
    assert!(planned.text().is_err() && !planned.stderr.contains(".yml"), "{planned}");
    assert!(problems.iter().all(|problem| planned.stderr.contains(problem)), "{planned}");
    let bridged = import_odd(&["--plan", "bridged"]);
    assert_eq!(bridged.ok(), "+ service bridged");
    assert!(bridged.stderr.contains("the network bridge is left out"), "{bridged}");
    assert_eq!(objects(host), "");

    // The service needs the label that its node has in the Swarm.
    write(&lab, "shop_password", "hunter2");
    import(&["--apply", "--secrets", &dir, "--port-offset", "100"]).ok();
    assert_eq!(objects(host), "shop_web shop_back shop_password shop_page");
    serves(host, 8180, "only $5");
    let script =
        "echo $PRICE $SLOT $(cat /run/secrets/password) $(ulimit -n) $(grep mail /etc/hosts)";
    let inside = host.weft(&["exec", "shop_web.1", "sh", "-c", script]).ok();
    assert_eq!(inside, "$5 1 hunter2 512 192.0.2.25 mail");
    assert!(weft(host, "network inspect shop_back").contains("10.44.0.0/24"));
    let probe = weft(host, "service ps -q probe");
    assert_eq!(weft(host, &format!("exec {probe} xxd -p /logo")), "ff00");

    import(&["--apply"]).ok();
    serves(host, 8080, "only $5");
    let files = import(&["--output", &dir]).ok();
    assert_eq!(files.lines().count(), 2, "{files}");
    for file in files.lines() {
        assert_eq!(host.weft(&["stack", "deploy", "--plan", "-c", file]).ok(), "No changes");
    }
}
