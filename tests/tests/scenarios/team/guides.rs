//! Follows the guides for teams on servers in network namespaces.

use std::{
    fs,
    io::{Read as _, Write as _},
    net::TcpListener,
    process::Stdio,
    sync::mpsc,
    thread,
    time::Duration,
};

use weft_tests::{Host, Lab, Laptop, TIMEOUT, eventually, inside};

use crate::guides::follow;

/// Returns the requests to the webhook, and a listener that never answers.
fn receivers(lab: &Lab) -> (mpsc::Receiver<String>, TcpListener) {
    let [hook, deaf] = inside(lab.outside_pid(), || {
        [9000, 9001].map(|port| TcpListener::bind(("10.99.0.254", port)).expect("a free port"))
    });
    let (sender, requests) = mpsc::channel();
    thread::spawn(move || {
        for mut stream in hook.incoming().flatten() {
            let mut text = String::new();
            stream.set_read_timeout(Some(Duration::from_millis(500))).expect("a valid timeout");
            let _ = stream.peek(&mut [0]).and_then(|_| stream.read_to_string(&mut text));
            if !text.is_empty() && stream.write_all(b"HTTP/1.1 204 OK\r\n\r\n").is_ok() {
                let _ = sender.send(text);
            }
        }
    });
    (requests, deaf)
}

/// Requests the site until the file `done` exists. A node is up until its `reboot`, and again from its first answer.
const VISITS: &str = r#"
    until [ -e done ]; do for n in 1 2 3; do
      state=$(cat state.n$n 2>/dev/null || true)
      if curl -sfm 10 -o /dev/null 10.99.0.$n:8080; then echo served; [ "$state" != booting ] || rm state.n$n
      elif [ ! -e state.n$n ]; then echo "lost at n$n, $(date +%T.%N)"; fi
    done; sleep 0.05; done >visits"#;

fn install_reboot(host: &Host, laptop: &Laptop) {
    let state = laptop.home.join(format!("state.{}", host.name()));
    let script = include_str!("reboot.sh").replace("STATE_FILE", &state.display().to_string());
    host.run(&[
        "sh",
        "-ec",
        r#"printf %s "$0" >/usr/local/sbin/reboot; chmod +x /usr/local/sbin/reboot"#,
        &script,
    ])
    .ok();
    // The machine's own program must never be found in its place.
    host.sh("ln -sf /usr/local/sbin/reboot /usr/sbin/reboot").ok();
}

#[test]
#[ignore = "soak: takes minutes"]
fn ci_releases_servers_reboot_and_a_death_is_one_alert() {
    const PAGE: &str = include_str!("../../../../docs/guides/team.md");
    let lab = Lab::new("team", 3);
    let laptop = lab.servers();
    let _ca = laptop.prepare_shop(&lab, &["10.99.0.1"]);
    laptop.sh(r"weft cluster up root@n1 root@n2 me@n3; mkdir work; cd work; echo Opening soon >index.html
        printf 'FROM docker.io/library/nginx:alpine\nCOPY index.html /usr/share/nginx/html/\n' >Dockerfile").ok();
    fs::write(
        laptop.home.join("work/shop.yml"),
        PAGE.split("```").nth(1).unwrap().trim_start_matches("yaml"),
    )
    .unwrap();
    follow(&laptop, PAGE, "## Let CI release");
    follow(&laptop, PAGE, "## Invite a person");

    let ci = "export WEFT_KEY=$(cat work/ci.key);";
    laptop.sh("weft exec shop_web sh -c 'echo hello >/proc/1/fd/1'").ok();
    let mut logs = laptop
        .command(&format!("{ci} exec weft service logs -f shop_web"))
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    logs.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
    follow(&laptop, PAGE, "## See who did what");
    let end = eventually("the stream ends", Duration::from_secs(2), || {
        logs.try_wait().unwrap().ok_or("it runs".to_owned())
    });
    assert!(!end.success() && !logs.wait().unwrap().success());
    assert!(laptop.sh(&format!("{ci} weft service ls")).text().is_err());

    laptop.sh(&format!("weft service create -q --name db --init --mount src=data,dst=/d {} sleep 9999; weft exec db touch /d/row", lab.image())).ok();
    lab.hosts().for_each(|host| install_reboot(host, &laptop));
    let mut visitor = laptop.command(VISITS).spawn().unwrap();
    follow(&laptop, PAGE, "## Reboot all servers");
    laptop.sh("touch done; weft exec db ls /d/row").ok();
    assert!(visitor.wait().unwrap().success());
    laptop.sh("weft volume moves -q").is("").unwrap();
    laptop.sh("sort -u visits").is("served").unwrap();
    laptop.sh("weft service ps -f desired-state=running --format {{.Node}} shop_web | sort -u | wc -l").is("3").unwrap();

    let (requests, _deaf) = receivers(&lab);
    laptop.sh("weft alert add deaf http://10.99.0.254:9001/").ok();
    follow(&laptop, PAGE, "## Get alerts");
    assert!(requests.recv_timeout(TIMEOUT).unwrap().contains("test: "));
    lab.cut(1);
    let alert = requests.recv_timeout(Duration::from_secs(60)).unwrap();
    assert!(alert.contains("problem: node n1"), "{alert}");
    // Both contexts were made with that server.
    laptop.sh("weft alert rm deaf; weft --context prod service ls").prints(&["shop_web"]);
    lab.heal();
    let own = |it: &String| it.contains("node n1") || it.contains(": service ");
    let end =
        std::iter::repeat_with(|| requests.recv_timeout(TIMEOUT * 3).unwrap()).find(own).unwrap();
    assert!(end.contains("resolved: node n1") && !end.contains("problem: service"), "{end}");
}

#[test]
#[ignore = "soak: takes over half a minute"]
fn reboot_drains_a_paused_node_and_waits_for_a_degraded_service() {
    let lab = Lab::new("degraded", 2);
    let laptop = lab.servers();
    laptop.sh("weft cluster up --managers 1 root@n1 root@n2").ok();
    lab.hosts().for_each(|host| install_reboot(host, &laptop));
    let create = |name: &str, flags: &str| {
        let image = lab.image();
        laptop
            .sh(&format!("weft service create -d --init --name {name} {flags} {image} sleep 9999"))
            .ok();
    };
    create(
        "web",
        "--replicas 2 --replicas-max-per-node 1 --constraint node.hostname==n2 --mount dst=/d",
    );
    eventually("one task serves", TIMEOUT, || laptop.sh("weft service ls").has("1/2"));
    eventually("the other is a problem", TIMEOUT, || {
        laptop.sh("weft top").has("problem: service web")
    });
    laptop.sh("weft node update --availability pause n2").ok();

    // No task can start on the paused node.
    let reboot = laptop.sh("weft cluster reboot --timeout 20s root@n2");
    reboot.refused(1, &["/d has no name", "draining", "0 of its tasks serve, and 1 did before"]);
    let spec = "weft node inspect -f '{{.Spec.Availability}} {{len .Spec.Labels}}' n2";
    assert_eq!(laptop.sh(spec).ok(), "pause 0");
}

#[test]
#[ignore = "soak: sets up two clusters through ssh"]
fn nightly_backup_rebuilds_the_cluster_on_new_servers() {
    const PAGE: &str = include_str!("../../../../docs/guides/rebuild.md");
    let lab = Lab::new("rebuild", 4);
    let laptop = lab.servers();
    laptop.sh(&format!(
        "mkdir work; cp {}/../deploy/backup.sh work; weft cluster up root@n1 root@n2; echo word | weft secret create key -
         weft node update --availability pause n2
         weft service create -q --name shop_db --init --secret key --mount src=shop_data,dst=/d {} sleep 9999
         weft exec shop_db sh -c 'echo row >/d/table'; cd work; mkdir -p backups/mine others/latest
         for day in 1 2 3 4 5 6 7; do install -D /dev/null backups/2020-01-0${{day}}T000000Z/cluster; done",
        env!("CARGO_MANIFEST_DIR"), lab.image())).ok();
    follow(&laptop, PAGE, "# Back up everything");
    let kept = || {
        laptop
            .sh("cd work/backups; test -d mine; ls -d 2020* | head -n 1")
            .is("2020-01-02T000000Z")
            .unwrap()
    };
    kept();
    let write = "weft --node n2 run --rm -v own:/d IMAGE sh -c 'echo row >/d/table'";
    laptop.sh(&write.replace("IMAGE", &lab.image())).ok();
    laptop.sh("cd work; ./backup.sh others; BOUND_ONLY=1 ./backup.sh bound").ok();
    laptop.sh("cd work/others; test -L latest; test -d latest.before-*").ok();
    laptop.sh("test ! -e work/bound/latest/nodes").ok();
    laptop.sh("weft --node n2 volume create far; weft volume bind far n2").ok();
    lab.host(2).cli("system reset --force").ok();
    laptop.sh("cd work; KEEP=1 ./backup.sh backups").refused(1, &["lacks these volumes: far"]);
    kept();
    lab.host(1).cli("system reset --force").ok();
    follow(&laptop, PAGE, "## Rebuild on new servers");
    laptop.sh("weft exec shop_db cat /d/table /run/secrets/key").is("row\nword").unwrap();
    laptop.sh("weft --node n4 volume restore own work/others/latest/nodes/n2/own.tar.zst").ok();
    let read = format!("weft --node n4 run --rm -v own:/d {} cat /d/table", lab.image());
    laptop.sh(&read).is("row").unwrap();
}
