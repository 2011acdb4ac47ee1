//! `weft cluster upgrade`, against sshd.

use weft_model::schema::{PREVIOUS, release};
use weft_tests::{Host, Lab, Laptop, Output, TIMEOUT, eventually};

use crate::{
    cluster_up::{installations, nodes},
    publish::drain::Load,
};

const VERSION: &str = env!("CARGO_PKG_VERSION");
/// Makes another build of the same version.
const NEXT: &str = "cp bin/weft next; echo >>next";

/// Checks that the installed program and that of the daemon are this file of the laptop.
#[track_caller]
fn assert_runs(host: &Host, laptop: &Laptop, file: &str) {
    let file = laptop.home.join(file);
    let script =
        format!("cmp $(command -v weft) {0}; cmp /proc/{1}/exe {0}", file.display(), pid(host));
    host.sh(&script).ok();
}

fn pid(host: &Host) -> String {
    host.sh(r"ss -xlp | sed -n 's/.*weft\.sock.*pid=\([0-9]*\).*/\1/p'").ok()
}

/// Returns the hosts in the order of their upgrade.
fn order(output: &Output) -> Vec<String> {
    output.ok().lines().filter(|it| it.contains(" -> ")).map(|it| it[..2].to_owned()).collect()
}

/// Writes the program `bad`, which is Weft except that it runs `daemon` in place of the daemon.
fn write_bad(laptop: &Laptop, daemon: &str) {
    let text = format!(
        "#!/bin/sh\nweft={}/bin/weft\n[ \"$1\" = daemon ] || exec $weft \"$@\"\n{daemon}\n",
        laptop.home.display()
    );
    std::fs::write(laptop.home.join("bad"), text).expect("the directory can be written");
}

#[test]
fn bad_program_is_taken_back_and_a_good_one_stays() {
    let lab = Lab::new("upgrade-ssh", 2);
    let laptop = lab.servers();
    laptop.sh("weft cluster up n1 me@n2; weft cluster update --autolock=true; weft cluster unlock-key -q >key").ok();
    lab.serve("web", &["--mode", "global"]);
    let tasks =
        || Vec::from_iter(lab.hosts().map(|it| it.container("web").pid().expect("a process")));
    let (before, running) = (installations(&lab), tasks());

    write_bad(&laptop, "echo 'error: out of order' >&2; exit 1");
    laptop.sh("weft cluster upgrade --from bad --plan").prints(&["would install"]);
    laptop.sh("echo no | weft cluster upgrade --from bad").refused(1, &["not their unlock key"]);
    laptop
        .sh("echo echo weft 0.0.9 >old; weft cluster upgrade --from old n2")
        .refused(1, &["newer than 0.0.9"]);
    assert_eq!(installations(&lab), before);

    let failed = laptop.sh("weft cluster upgrade --from bad <key");
    failed.refused(1, &["n2: the new daemon did not start: out of order", "former program again"]);
    assert_runs(lab.host(2), &laptop, "bin/weft");
    assert_eq!(installations(&lab)[0], before[0], "the upgrade has not stopped");

    laptop.sh(NEXT).ok();
    assert_eq!(order(&laptop.sh("weft cluster upgrade --from next --backup b <key")), ["n2", "n1"]);
    lab.hosts().for_each(|host| assert_runs(host, &laptop, "next"));
    assert_eq!(laptop.sh("test -s b; stat -c %a b").ok(), "600");
    let after = installations(&lab);
    laptop.sh("weft cluster upgrade --from next").prints(&["up to date", "All nodes run"]);
    assert_eq!((installations(&lab), tasks()), (after, running));
}

#[test]
#[ignore = "soak: waits for timeouts"]
fn daemon_that_hangs_or_finds_no_manager_is_taken_back() {
    let lab = Lab::new("upgrade-hangs", 2);
    let (laptop, worker) = (lab.servers(), lab.host(2));
    laptop.sh("weft cluster up n1 n2").ok();
    write_bad(&laptop, "exec sleep 1000");
    let upgrade = |file| laptop.sh(&format!("weft cluster upgrade --timeout 15s --from {file}"));
    upgrade("bad").refused(1, &["no answer within 15 s", "former program again"]);
    assert_runs(worker, &laptop, "bin/weft");

    // This build asks for its session with a method that no manager has.
    laptop
        .sh("LC_ALL=C sed 's,DispatcherService/Session,DispatcherService/Unknown,g' bin/weft >lost")
        .ok();
    upgrade("lost").refused(1, &["n2: the node did not become ready", "former program again"]);
    assert_runs(worker, &laptop, "bin/weft");
    assert_eq!(nodes(&laptop), "n1 manager ready,n2 worker ready");

    // This build overlooks the membership and removes its keys, so there is no way back.
    laptop.sh(r"LC_ALL=C sed -E 's/member\.(json|copy)/nobody.\1/g' bin/weft >lost").ok();
    upgrade("lost").refused(1, &["the former daemon did not start", "keeps the new program"]);
    assert_runs(worker, &laptop, "lost");

    eventually("the worker is down", TIMEOUT, || laptop.sh("weft node ls").has("Down"));
    laptop.sh(NEXT).ok();
    assert_eq!(order(&laptop.sh("weft cluster upgrade --from next n1")), ["n1"]);
}

#[test]
#[ignore = "soak: packs the program twice"]
fn package_is_installed_and_daemons_keep_their_flags_and_supervisor() {
    let lab = Lab::new("upgrade-deb", 2);
    let laptop = lab.servers();
    laptop.sh(NEXT).ok();
    let pack = r"mkdir -p p/DEBIAN p/usr/bin dist; arch=$(dpkg --print-architecture)
        pack() {
            printf 'Package: weft\nVersion: %s\nArchitecture: %s\n' $1 $arch >p/DEBIAN/control
            cp $2 p/usr/bin/weft; dpkg-deb -Znone -b p $3
        }
        pack 1 bin/weft old.deb; pack 2 next dist/weft-$arch.deb
        cd dist; cp ../next weft-$(uname -m); sha256sum weft-* >SHA256SUMS";
    laptop.sh(pack).ok();
    let (home, detached) = (laptop.home.display(), "</dev/null >>/var/log/weft.log 2>&1");
    let flags = r#"--run-dir /run/other --label "a=it's \$(b) *""#;
    lab.host(1)
        .sh(&format!("dpkg -i {home}/old.deb; OWN='x\ny' setsid -f weft daemon {flags} {detached}"))
        .ok();
    let supervisor = "setsid -f sh -c 'while :; do weft daemon; done'";
    lab.host(2).sh(&format!("cp {home}/bin/weft /usr/local/bin; {supervisor} {detached}")).ok();
    for host in lab.hosts() {
        eventually("the daemon listens", TIMEOUT, || host.sh("ss -xl").has("weft.sock"));
    }
    laptop.sh("weft cluster up n1 n2").ok();
    let launch = |host: &Host| {
        host.sh(&format!(
            "cd /proc/{}; tail -zn+2 cmdline; sort -z environ | cksum; grep PPid status",
            pid(host)
        ))
        .ok()
    };
    let before = Vec::from_iter(lab.hosts().map(launch));
    laptop.sh("weft cluster upgrade --from next").refused(1, &["dpkg owns its program"]);
    laptop.sh("weft cluster upgrade --from dist").ok();
    lab.hosts().for_each(|host| assert_runs(host, &laptop, "next"));
    assert_eq!(lab.host(1).sh("dpkg --verify weft; dpkg-query -W weft").ok(), "weft\t2");
    assert_eq!(Vec::from_iter(lab.hosts().map(launch)), before);
}

#[test]
#[ignore = "soak: runs the command twenty times"]
fn killed_at_each_step_upgrades_all_nodes() {
    let lab = Lab::new("upgrade-killed", 3);
    let laptop = lab.servers();
    laptop.sh("weft cluster up n1 n2 me@n3; weft cluster update --autolock=true; weft cluster unlock-key -q >key").ok();
    laptop.sh(NEXT).ok();
    let steps =
        laptop.kill_at_each_step("weft cluster upgrade --from next <key", &["weft-install"]);
    assert_eq!(steps.iter().filter(|it| it.contains("install switch")).count(), 3, "{steps:#?}");
    assert_eq!(nodes(&laptop), "n1 manager ready,n2 manager ready,n3 manager ready");
    for host in lab.hosts() {
        assert_runs(host, &laptop, "next");
        let home = laptop.home.display();
        assert_eq!(
            host.sh(&format!("cd /usr/local/bin/.weft-install; cmp old {home}/bin/weft; ls")).ok(),
            "old"
        );
    }
}

#[test]
#[ignore = "soak: builds the previous release"]
fn from_the_previous_release_under_load_no_request_fails() {
    let (old, previous) = (weft_tests::previous_binary(), release(PREVIOUS));
    let lab = Lab::new("upgrade-load", 4);
    let laptop = lab.servers();
    laptop
        .sh(&format!("strip -o old {}; weft cluster up --from old n1 n2 n3 me@n4", old.display()))
        .ok();
    // Nobody has saved the logins of a cluster that was made by hand.
    laptop
        .sh("rm -r .config; weft -H ssh://n1 cluster upgrade")
        .refused(1, &["login is not known"]);
    lab.hosts().for_each(|host| host.runs(&old));
    lab.network("shop", "10.20.0.0/24");
    lab.serve("web", &["--network", "shop", "--replicas", "4", "-p", "8080:80"]);
    let clients = lab.clients("shop");
    let tasks = || Vec::from_iter(lab.hosts().map(|it| it.container("web").id().to_owned()));
    let before = tasks();
    let vip = format!("{}:80", clients[0].lookup("web").expect("the VIP").remove(0));
    let inside = |n: usize| (clients[n].pid().expect("a process") as u32, vip.clone());
    let outside = |n| (lab.outside_pid(), format!("10.99.0.{n}:8080"));
    let load = Load::start([inside(0), inside(3), outside(2), outside(4)]);

    let leader = format!("n{}", lab.leader(1).expect("a leader"));
    let upgraded = laptop.sh("weft cluster upgrade n1 n2 n3 me@n4");
    upgraded.prints(&[&format!("{previous} -> {VERSION}"), &format!("All nodes run {VERSION}.")]);
    load.assert_no_failure("the upgrade");
    let order = order(&upgraded);
    assert_eq!([&order[0], &order[3]], ["n4", &leader], "{upgraded}");
    assert_eq!(tasks(), before);
}
