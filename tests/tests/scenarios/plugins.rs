//! Weft as a network plugin of containerd, Podman and Docker, and Docker's plugins as drivers.

mod managed;
mod volumes;

use serde_json::{Value, json};
use weft_tests::{Host, Lab};

use crate::{
    attach::ExternalNetns,
    guests::{prints, shop},
};

/// Hides the sockets and files of this machine's container runtimes from a host.
pub fn private_directories(host: &Host) {
    let script = "for dir in /run /opt /var/lib /etc/cni /etc/docker; do \
        mkdir -p $dir && mount -t tmpfs none $dir || exit; done";
    host.sh(script).ok();
}

fn root(lab: &Lab) -> String {
    lab.image().replace("rootfs:", "")
}

/// Runs the installed plugin, and returns its exit code and output.
fn call(host: &Host, command: &str, input: &Value) -> (i32, Value) {
    let output = host.sh(&format!("echo '{input}' | {command}"));
    (output.code, serde_json::from_str(&output.stdout).unwrap_or_default())
}

#[test]
fn containerd_connects_containers_by_cni() {
    let lab = shop("plugin-cni");
    let host = lab.host(2);
    private_directories(host);
    host.cli("network plugin cni --install /opt/cni/bin").ok();
    let list = json!({ "cniVersion": "1.0.0", "name": "shop", "plugins": [{ "type": "weft" }] });
    host.sh(&format!(
        "mkdir /etc/cni/net.d; echo '{list}' >/etc/cni/net.d/shop.conflist; cp -a {} /opt/root; \
         echo nameserver 127.0.0.11 >/opt/resolv.conf; containerd >/run/log 2>&1 &",
        root(&lab)
    ))
    .ok();
    prints("Server", || host.sh("ctr version"));
    let run = "ctr run --rm --cni --cgroup '' \
        --mount type=bind,src=/opt/resolv.conf,dst=/etc/resolv.conf,options=bind \
        --rootfs /opt/root job /bin/sh -c 'nc web 80 </dev/null && ping -c 1 default-job'";
    host.sh(run).ok();
    host.eventually("the container is detached", 20, |host| host.cli("attach ls -q").is(""));

    // Operations that containerd does not use.
    let external = ExternalNetns::new(host, "one");
    let variables = format!("CNI_CONTAINERID=c1 CNI_IFNAME=net0 CNI_NETNS={}", external.netns());
    let cni = |verb: &str, more: Value| {
        let mut config = json!({ "cniVersion": "1.1.0", "name": "shop", "type": "weft" });
        config.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        call(host, &format!("CNI_COMMAND={verb} {variables} /opt/cni/bin/weft"), &config)
    };
    let wishes = json!({ "runtimeConfig": { "ips": ["10.20.0.77/24"], "aliases": ["cache"] } });
    let (_, result) = cni("ADD", wishes);
    assert_eq!(result["ips"][0]["address"], "10.20.0.77/24", "{result}");
    lab.host(1).container("web").pings("cache");
    for (verb, more, code) in [
        ("ADD", json!({}), 100),
        ("ADD", json!({ "cniVersion": "9.0.0" }), 1),
        ("ADD", json!({ "ipam": { "type": "host-local" } }), 2),
        ("ADD", json!({ "name": 5 }), 6),
        ("STATUS", json!({ "network": "nowhere" }), 50),
        ("STATUS", json!({}), 0),
        (
            "GC",
            json!({ "cni.dev/valid-attachments": [{ "containerID": "c1", "ifname": "net0" }] }),
            0,
        ),
        ("GC", json!({ "name": "back" }), 0),
        ("CHECK", json!({ "prevResult": result }), 0),
        ("GC", json!({ "cni.dev/valid-attachments": [] }), 0),
        ("CHECK", json!({ "prevResult": result }), 100),
        ("DEL", json!({}), 0),
    ] {
        let (exit, output) = cni(verb, more);
        assert_eq!(
            (exit != 0, output["code"].as_i64().unwrap_or(0)),
            (code != 0, code),
            "{verb}: {output}"
        );
    }
    // `podman network reload` asks for the former addresses.
    let mac = &result["interfaces"][0]["mac"];
    let (_, again) =
        cni("ADD", json!({ "runtimeConfig": { "ips": ["10.20.0.77/24"], "mac": mac } }));
    assert_eq!(&again["interfaces"][0]["mac"], mac, "{again}");
    assert_eq!(cni("DEL", json!({})).0, 0);
    assert_eq!(external.links(), ["lo"]);
}

/// The netavark of Debian 12 is too old for plugins, so the test sends its requests. `interop`
/// has the real one.
#[test]
fn netavark_requests_connect_a_namespace() {
    let lab = shop("plugin-netavark");
    let host = lab.host(2);
    let program =
        host.cli(&format!("network plugin netavark --install {}/bin", lab.dir().display())).ok();
    let plugin = |args: &str, input: &Value| call(host, &format!("{program} {args}"), input);
    let (code, error) = plugin("create", &json!({ "id": "1", "name": "nowhere" }));
    assert!(code == 1 && error["error"].to_string().contains("no such network"), "{error}");
    let (_, network) = plugin("create", &json!({ "id": "1", "name": "shop", "driver": "weft" }));
    let request = json!({
        "container_id": "c1", "container_name": "my.app", "port_mappings": null,
        "network": network, "network_options": { "interface_name": "eth0" },
    });
    let external = ExternalNetns::new(host, "one");
    let (_, status) = plugin(&format!("setup {}", external.netns()), &request);
    assert_eq!(status["interfaces"]["eth0"]["subnets"][0]["gateway"], "10.20.0.1", "{status}");
    external.pings("web");
    lab.host(1).container("web").pings("my-app");
    assert_eq!(plugin(&format!("teardown {}", external.netns()), &request), (0, Value::Null));

    // `podman network reload` asks for the former addresses.
    let eth0 = &status["interfaces"]["eth0"];
    let subnets = eth0["subnets"].as_array().unwrap().iter();
    let mut again = request.clone();
    again["network_options"]["static_ips"] = subnets
        .map(|subnet| subnet["ipnet"].as_str().unwrap().split('/').next().unwrap())
        .collect();
    again["network_options"]["static_mac"] = json!("02:00:00:00:00:01");
    let (code, error) = plugin(&format!("setup {}", external.netns()), &again);
    assert!(code == 1 && error["error"].to_string().contains("--mac-address"), "{error}");
    again["network_options"]["static_mac"] = eth0["mac_address"].clone();
    assert_eq!(plugin(&format!("setup {}", external.netns()), &again), (0, status));
    external.pings("web");
    assert_eq!(plugin(&format!("teardown {}", external.netns()), &again), (0, Value::Null));
    assert_eq!(external.links(), ["lo"]);
}

#[test]
fn docker_connects_containers_by_the_network_driver() {
    let lab = shop("plugin-docker");
    let host = lab.host(2);
    private_directories(host);
    let plugin = host.weft_argv(&["network", "plugin", "docker"]).join(" ");
    // With a relative parent, containers stay in the cgroups of the lab.
    let engine = "dockerd --storage-driver vfs --cgroup-parent docker";
    host.sh(&format!("{plugin} >/run/plugin.log 2>&1 & {engine} >/run/log 2>&1 &")).ok();
    let docker =
        |line: &str| host.sh(&format!("/usr/bin/docker -H unix:///run/docker.sock {line}"));
    prints("Server Version", || docker("info"));
    host.sh(&format!("tar -C {} -cf /opt/root.tar .", root(&lab))).ok();
    docker("import /opt/root.tar lab").ok();
    let refused = docker("network create -d weft -o network=shop shop");
    assert!(refused.stderr.contains("--ipam-driver null"), "{refused}");
    for name in ["shop", "back"] {
        docker(&format!("network create -d weft --ipam-driver null -o network={name} {name}")).ok();
    }
    docker("run -d --pull never --name app --network shop --dns 169.254.53.1 lab peer serve 80")
        .ok();
    docker("network connect back app").ok();
    for target in ["-4 web", "-6 web", "db", "10.99.0.254"] {
        prints("1 packets received", || docker(&format!("exec app ping -c 1 -W 1 {target}")));
    }
    lab.host(1)
        .container("web")
        .eventually("the container answers", 20, |task| task.tcp("app", 80));
    docker("restart -t 0 app").ok();
    prints("1 packets received", || docker("exec app ping -c 1 -W 1 web"));

    // Docker does not repeat the removal of an endpoint that has failed.
    host.stop();
    docker("stop -t 0 app").ok();
    host.start();
    docker("start app").ok();
    prints("1 packets received", || docker("exec app ping -c 1 -W 1 web"));
    docker("rm -f app").ok();

    for (network, name) in [("shop", "web"), ("back", "db")] {
        let named = format!("--network name={network},driver-opt=name=twin --dns 169.254.53.1");
        docker(&format!("run -d --pull never --name in-{network} {named} lab sleep 1000")).ok();
        prints("Name:", || {
            docker(&format!("exec in-{network} nslookup -type=a {name}. 169.254.53.1"))
        });
    }
    assert_ne!(docker("exec in-shop nslookup -type=a db.").code, 0);
    docker("rm -f in-shop in-back").ok();
    let refused = docker("run --rm --pull never -p 80:80 --network shop lab true");
    assert!(refused.stderr.contains("unsupported: published ports"), "{refused}");
    docker("network rm shop back").ok();
    assert_eq!(host.cli("attach ls -q").ok(), "");
}

/// Starts a host with the network driver `toy`.
fn with_driver(name: &str) -> Lab {
    let lab = Lab::alone(name, 1);
    let host = lab.host(1);
    private_directories(host);
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/scenarios/plugins/driver.py");
    host.sh("mkdir -p /run/docker/plugins").ok();
    host.sh(&format!("python3 {script} /run/docker/plugins/toy.sock >/run/log 2>&1 &")).ok();
    lab
}

#[test]
fn driver_keeps_a_chosen_mac_address_also_without_the_record_of_its_network() {
    let lab = with_driver("plugin-choices");
    let host = lab.host(1);
    prints("", || host.cli("network create -d toy -o prefix=toy -o mac=ee:00:00:00:00:07 blue"));
    let chosen = ["--network", "blue", "--mac-address", "02:00:00:00:00:09"];
    let one = lab.run("one", &chosen, &["sleep", "1000"]);
    assert!(one.sh("ip link show toy0").ok().contains("02:00:00:00:00:09"));

    host.stop();
    std::fs::remove_dir_all(host.state_dir().join("local/plugin-networks")).unwrap();
    host.start();
    host.cli("network rm blue").refused(1, &["one"]);
    lab.try_run(&["--rm", "--network", "blue"], &["ip", "link", "show", "toy0"])
        .prints(&["ee:00:00:00:00:07"]);
}

#[test]
#[ignore = "soak: a further case"]
fn docker_plugin_is_the_driver_of_a_network() {
    let lab = with_driver("plugin-remote");
    let host = lab.host(1);
    prints("", || host.cli("network create -d toy --subnet 10.30.0.0/24 blue"));
    host.cli("network create -d toy -o refuse=CreateNetwork red")
        .refused(1, &["refused on request"]);
    host.cli("network create -d ../toy red").refused(1, &["--driver", "must match"]);
    host.cli("network create -d toy -o refuse=Join red").ok();
    assert_eq!(host.cli("network ls -f driver=toy --format {{.Name}}").ok(), "blue\nred");

    let one = lab.run("one", &["--network", "blue"], &["sleep", "1000"]);
    let two = lab.run("two", &[], &["sleep", "1000"]);
    host.cli("network connect red two").refused(1, &["plugin toy", "refused on request"]);
    host.cli("network rm red").ok();
    host.cli("network connect blue two").ok();
    one.pings("two");
    one.pings("10.99.0.1");
    assert!(one.sh("ip route").ok().contains("192.0.2.0/24 dev eth0"));
    host.restart();
    host.cli("restart -t 0 one").ok();
    two.pings("one");
    host.cli("network disconnect blue two").ok();
    assert!(!two.sh("ip link").ok().contains("eth1"));
    host.cli("rm -f one two").ok();
    host.cli("network rm blue").ok();
    assert_eq!(host.sh("ip -o link | sed -n '/: t[bv]/p'; cat /run/log").ok(), "");
}
