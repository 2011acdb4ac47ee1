//! The data of single containers through the steps of an upgrade or a backup, as in Docker.

use weft_tests::{Lab, TIMEOUT, eventually};

use crate::secrets::shell;

/// The container `old` has the file `/data/rows` in the unnamed volume `$VOLUME`. Each script ends with a
/// command that prints that file.
const UPGRADES: [&str; 4] = [
    "weft rm old; weft run --name new -v $VOLUME:/data $IMAGE true; weft rm -v new
     weft run --rm -v $VOLUME:/data $IMAGE cat /data/rows",
    "weft rm old; weft run --rm -v $VOLUME:/data $IMAGE true
     weft run --rm -v $VOLUME:/data $IMAGE cat /data/rows",
    "weft create --name new --volumes-from old -v /data $IMAGE cat /data/rows; weft rm -v old
     weft start -a new",
    "weft create --name new --volumes-from old $IMAGE cat /data/rows; weft rm -v old
     weft start -a new",
];

#[test]
#[ignore = "soak: a further case"]
fn unnamed_volume_outlasts_each_way_to_pass_it_on() {
    let lab = Lab::alone("pass-on", 1);
    for upgrade in UPGRADES {
        let script = format!(
            "weft run --name old -v /data $IMAGE sh -c 'echo precious >/data/rows'
             VOLUME=$(weft inspect -f '{{{{range .Mounts}}}}{{{{.Name}}}}{{{{end}}}}' old)
             {upgrade}
             weft container prune -f"
        );
        shell(&lab, 1, &script).prints(&["precious"]);
    }
}

#[test]
fn emptied_volume_stays_as_its_container_has_left_it() {
    let lab = Lab::alone("emptied", 1);
    let sh = |script: &str| shell(&lab, 1, script);
    sh("mkdir ${IMAGE#rootfs:}/spool; touch ${IMAGE#rootfs:}/spool/seed").ok();
    let consume = "stat -c %u /spool; ls /spool; rm -f /spool/seed; chown 7 /spool";
    assert_eq!(
        sh(&format!("weft run --name app -v spool:/spool $IMAGE sh -c '{consume}'")).ok(),
        "0\nseed"
    );
    assert_eq!(sh("weft start -a app").ok(), "7");
    assert_eq!(sh("weft ps -aq --filter id=").ok(), "");
}

#[test]
fn name_without_a_tag_saves_all_tags() {
    let lab = Lab::alone("all-tags", 1);
    let archive = lab.image_archive("app:v1");
    let script = format!(
        "weft load -i {}; weft tag app:v1 app:v2; weft tag app:v1 other:v3
         weft save app | tar -xO manifest.json",
        archive.display()
    );
    let manifest = shell(&lab, 1, &script).ok();
    let tags = manifest.split("RepoTags").nth(1).expect("a list of tags");
    assert!(
        tags.contains("app:v1") && tags.contains("app:v2") && !tags.contains("other"),
        "{tags}"
    );
}

#[test]
#[ignore = "soak: a further case"]
fn restart_without_managers_keeps_the_restart_policy() {
    let lab = Lab::cluster("restart-alone", 1, 1);
    let worker = |script: &str| shell(&lab, 2, script);
    lab.host(1).cli("network create -d overlay --attachable net").ok();
    worker("weft run -d --name app --restart always --network net --stop-signal KILL $IMAGE sleep 1000").ok();
    lab.host(1).kill9();
    assert!(worker("weft restart app").code != 0);
    lab.host(1).start();
    eventually("the container is back", TIMEOUT * 3, || worker("weft exec app true").text());
}

#[test]
#[ignore = "soak: a further case"]
fn container_starts_after_its_node_has_left_the_cluster() {
    let lab = Lab::cluster("left-container", 1, 1);
    let worker = |script: &str| shell(&lab, 2, script);
    lab.host(1).cli("network create -d overlay --attachable net").ok();
    worker(
        "weft network create lan
         for name in running stopped; do
           weft run -d --name $name --network lan --stop-signal KILL $IMAGE sleep 1000
           weft network connect net $name
         done
         weft stop stopped",
    )
    .ok();
    worker("weft cluster leave").warns(&["container running is disconnected", "container stopped"]);
    worker("weft restart running; weft start stopped; weft exec running ping -c 1 stopped").ok();
}

#[test]
#[ignore = "soak: a further case"]
fn container_keeps_its_port_from_services_and_routes_through_a_reboot() {
    let lab = Lab::cluster("kept-ports", 1, 1);
    let (manager, worker) = (lab.host(1), lab.host(2));
    manager.cli("network create -d overlay --attachable net").ok();
    let run = "weft run -d --name app --restart always --network bridge --network net \
               -p 80:80 -p 9001:80 --stop-signal KILL $IMAGE peer serve 80";
    shell(&lab, 2, run).ok();
    lab.serve("web", &["-p", "9001:80", "--constraint", "node.role==manager"]);
    manager.cli("route create -d --no-tls a.test web:80").ok();
    let lacks = |port: &str| worker.cli("doctor").stdout.contains(port);
    let conflicts = || match ["port 80/tcp", "port 9001/tcp"].map(lacks) {
        [true, true] => Ok(()),
        found => Err(format!("{found:?}")),
    };
    eventually("the container has the ports", TIMEOUT, conflicts);

    // Without managers, the container starts later than the ports of the cluster are opened.
    manager.freeze(true);
    worker.lose_power();
    worker.start();
    manager.freeze(false);
    eventually("the container is back", TIMEOUT * 3, || worker.cli("exec app true").text());
    eventually("the container has the ports again", TIMEOUT, conflicts);
    worker.cli("stop app").ok();
    eventually("the service has its port", TIMEOUT, || {
        manager.run(&[&lab.peer(), "tcp", &worker.ip(), "9001"]).text()
    });
}

#[test]
fn port_on_a_bridge_leads_to_its_container_if_an_overlay_has_the_subnet() {
    let lab = Lab::cluster("same-subnet", 1, 1);
    let worker = |script: &str| shell(&lab, 2, script);
    let serve = |name: &str, flags: &str| {
        let server = format!("sh -c 'echo {name} >/www/index.html; exec httpd -f -h /www'");
        worker(&format!("weft run -d --name {name} --stop-signal KILL {flags} $IMAGE {server}"))
            .ok();
    };
    let answers = |port: u16, name: &str| {
        let visit = format!("curl -sS -m 2 --noproxy '*' http://{}:{port}/", lab.host(2).ip());
        eventually(&format!("{name} answers"), TIMEOUT, || lab.outside(&visit).has(name));
    };
    lab.host(1).cli("network create -d overlay --attachable --subnet 10.70.0.0/24 net").ok();
    worker("weft network create --subnet 10.70.0.0/24 lan").ok();
    serve("public", "--network lan --ip 10.70.0.9 -p 8001:80");
    answers(8001, "public");
    serve("member", "--network net --ip 10.70.0.9 -p 8002:80");
    answers(8002, "member");
    answers(8001, "public");
}
