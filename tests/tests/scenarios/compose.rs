//! Files of Compose, with its meaning.

mod data;
mod foreground;
mod images;
mod life_cycle;
mod renames;
mod selection;
mod shop;

use std::fs;

use weft_tests::{Lab, Output, TIMEOUT, eventually};

/// Runs a script in the directory of the project `myapp`.
fn sh(lab: &Lab, script: &str) -> Output {
    let (weft, dir) = (lab.host(1).weft_argv(&[]).join(" "), lab.dir().display());
    let start = format!("mkdir -p '{dir}/My App'; cd '{dir}/My App'; weft() {{ {weft} \"$@\"; }}");
    lab.host(1).sh(&format!("set -e; {start}; {script}"))
}

fn write(lab: &Lab, text: &str) {
    sh(lab, "true").ok();
    fs::write(lab.dir().join("My App/compose.yaml"), text).expect("the directory is writable");
}

/// Returns a node with the image `app`, which declares the volume /data.
fn project(name: &str, text: &str) -> Lab {
    project_in(Lab::cluster(name, 1, 0), text)
}

fn project_in(lab: Lab, text: &str) -> Lab {
    let base = "x-base: &base {image: app, init: true, deploy: {update_config: {monitor: 100ms}}}";
    write(&lab, &format!("{base}{text}"));
    sh(&lab, &format!("weft load -i {}", lab.image_archive("app:latest").display())).ok();
    lab
}

#[test]
fn files_are_sent_and_data_stays() {
    let lab = Lab::cluster("compose-files", 1, 1);
    write(
        &lab,
        "
x-base: &base {image: app, init: true, deploy: {update_config: {monitor: 100ms}}}
services:
  a:
    <<: *base
    env_file: vars
    volumes: [./gone:/site, ./site:/site, ./uploads:/site/up, ./run.sh:/run.sh, /site/cache]
  b: {<<: *base, volumes: ['named:/named']}
  c: {<<: *base, depends_on: [a, b], volumes: ['./uploads:/u', 'named:/named']}
  tool: {<<: *base, profiles: [tools], volumes: ['./site:/data:ro']}
volumes: {named: }
",
    );
    let image = lab.image_archive("app:latest");
    sh(&lab, &format!("weft load -i {}", image.display())).ok();
    sh(
        &lab,
        r#"mkdir site; echo 1 >site/page; : >site/empty; echo 'echo "$URL"' >run.sh; chmod +x run.sh
        echo P=pw >.env; printf 'URL="u:${P}@{{x}}" # comment\r\n' >vars
        echo 'services: {a: {environment: [NAME=$COMPOSE_PROJECT_NAME]}}' >compose.override.yaml"#,
    )
    .ok();
    sh(&lab, "weft compose up --plan").prints(&[
        "./site: files",
        "./uploads: data, in volume myapp_uploads-",
        "/data of myapp_a: data",
    ]);
    sh(&lab, "cd site; weft compose up -d").ok();
    let inside = |script: &str| sh(&lab, &format!("weft compose exec a sh -c '{script}'"));
    assert_eq!(inside("/run.sh; echo $NAME").ok(), "u:pw@{{x}}\nmyapp");
    assert!(inside("touch /site/lost").stderr.contains("Read-only"));
    inside("for d in /site/up /site/cache /data; do echo kept >$d/x; done").ok();
    sh(&lab, "touch site/page; weft compose up").prints(&["No changes"]);
    sh(&lab, "echo 2 >site/page; mkdir uploads; echo local >uploads/x; weft compose up").ok();
    assert_eq!(
        inside("cat /site/page /site/up/x /site/cache/x /data/x").ok(),
        "2\nkept\nkept\nkept"
    );
    assert_eq!(sh(&lab, "weft compose run --rm tool cat /data/page").ok(), "2");

    sh(&lab, "head -c 1M /dev/urandom >site/big; weft compose up")
        .refused(1, &["./site", "900 KiB", "COPY"]);
    sh(&lab, "rm site/big; weft compose logs none").refused(1, &["no such service"]);
    sh(&lab, "echo 'volumes: {named: {external: true, name: myapp_named}}' >keep.yaml").ok();
    sh(&lab, "weft compose -f compose.yaml -f keep.yaml down -v >&2; weft volume ls")
        .prints(&["myapp_named"]);
    sh(&lab, "weft volume create --label com.docker.stack.namespace=myapp myapp_dropped").ok();
    sh(&lab, "weft compose down -v").prints(&["Removing volume myapp_named"]);
    sh(&lab, "weft volume ls").prints(&["myapp_dropped"]);
    assert_eq!(sh(&lab, "weft compose up >&2; weft compose exec c cat /u/x").ok(), "kept");
}

#[test]
#[ignore = "soak: a further case"]
fn names_addresses_namespaces_and_the_port_of_wireguard() {
    let lab = Lab::cluster("compose-networks", 1, 1);
    write(&lab, &format!("
x-base: &base {{image: '{}', init: true, command: sleep 1000}}
services:
  client: {{<<: *base, links: ['vpn:tunnel'], deploy: {{mode: global}}}}
  vpn:
    <<: *base
    container_name: my-vpn
    ports: ['${{PORT:-5000}}:51820/udp']
    networks: {{default: {{ipv4_address: 172.28.0.2}}}}
    deploy: {{restart_policy: {{condition: always}}, update_config: {{monitor: 100ms}}}}
  side: {{<<: *base, network_mode: 'service:vpn', command: httpd -f -h /etc}}
  once: {{<<: *base, command: 'true'}}
networks:
  default: {{driver: bridge, driver_opts: {{encrypted: ''}}, ipam: {{config: [subnet: 172.28.0.0/24]}}}}
", lab.image()));
    let is_reached = || {
        for host in lab.hosts() {
            let client = host.cli("ps -q --filter name=myapp_client").ok();
            for name in ["172.28.0.2", "my-vpn", "tunnel"] {
                eventually(name, TIMEOUT, || {
                    host.cli(&format!("exec {client} timeout 3 wget -qO- {name}/passwd"))
                        .has("root")
                });
            }
        }
    };
    sh(&lab, "weft compose up").ok();
    is_reached();
    sh(&lab, "weft compose exec side ping -c1 tasks.client; weft top").prints(&["healthy"]);
    sh(&lab, "weft kill myapp_vpn.1").ok();
    is_reached();
    sh(&lab, "weft compose up --scale vpn=2").refused(1, &["single replica"]);

    let command = "weft cluster update --wireguard-port 52820";
    sh(&lab, "PORT=51820 weft compose up").refused(1, &[command]);
    sh(&lab, &format!("{command}; PORT=51820 weft compose up")).ok();
    is_reached();
    sh(&lab, "weft cluster update --wireguard-port 51820").refused(1, &["a service publishes"]);
}

#[test]
#[ignore = "soak: a further case"]
fn cp_reaches_every_replica_and_ls_counts_them() {
    let lab = Lab::cluster("compose-cp", 1, 1);
    let image = lab.image();
    write(&lab, &format!("services: {{web: {{image: '{image}', command: sleep 1000, scale: 2}}}}"));
    sh(&lab, "weft compose up; echo all >page; weft compose cp page web:/").ok();
    assert_eq!(sh(&lab, "weft compose cp --index 2 web:/page - | tar -xO").ok(), "all");
    sh(&lab, "echo second >page; tar -c page | weft compose cp --index 2 - web:/").ok();
    assert_eq!(sh(&lab, "weft compose exec --index 2 web cat /page").ok(), "second");
    assert_eq!(sh(&lab, "weft compose cp web:/page back; cat back").ok(), "all");
    sh(&lab, "tar -c page | weft compose cp - web:/").refused(1, &["--index"]);
    sh(&lab, "weft compose cp --index 3 page web:/").refused(1, &["no running task in slot 3"]);

    let listed = sh(&lab, "cd /; weft compose ls --format json").ok();
    assert_eq!(listed, r#"[{"Name":"myapp","Status":"running(2)"}]"#);
    assert_eq!(sh(&lab, "cd /; weft compose version --short").ok(), env!("CARGO_PKG_VERSION"));
}
