//! `pause`, `rename`, `top`, `stats`, `cp`, `events`, `prune --filter` and `context`.

use std::time::Duration;

use weft_tests::{Container, Host, Lab, Output, eventually};

use crate::publish::words;

pub const TIMEOUT: Duration = Duration::from_secs(30);

pub fn run(lab: &Lab, flags: &str, script: &str) -> Output {
    lab.try_run(&words(flags), &["sh", "-c", script])
}

pub fn sleeper<'a>(lab: &'a Lab, name: &str, flags: &str) -> Container<'a> {
    lab.run(name, &words(flags), &["sleep", "1000"])
}

/// Runs a script in an empty directory, with `weft` connected to host 1.
#[track_caller]
fn script(lab: &Lab, text: &str) {
    let (host, dir, image) = (lab.host(1), lab.dir().display(), lab.image());
    let (program, uri) = (&host.weft_argv(&[])[0], host.uri());
    host.sh(&format!(
        "set -ex; cd $(mktemp -dp {dir}); ln -s {program} weft; IMAGE={image}
        export PATH=$PWD:$PATH WEFT_HOST={uri} XDG_CONFIG_HOME=$PWD/config
        fails() {{ text=$1; shift; if \"$@\" 2>error; then exit 1; fi; cat error; grep \"$text\" error; }}
        {text}"
    )).ok();
}

fn actions(host: &Host, filters: &str) -> String {
    let line = format!("events --until 0s --format {{{{.Action}}}} {filters}");
    words(&host.cli(&line).ok()).join(" ")
}

#[test]
fn container_is_paused_renamed_and_measured() {
    let lab = Lab::alone("pause", 1);
    let host = lab.host(1);
    host.cli("network create shop").ok();
    let flags = words("-d --name web --stop-timeout 1 --network shop -m 64m -l app=web");
    lab.try_run(&flags, &["sh", "-c", "while :; do sleep 0.01; done"]).ok();
    let peer = sleeper(&lab, "peer", "--network shop");
    for line in ["top peer", "container top peer -eo pid,args"] {
        let table = host.cli(line).ok();
        assert!(table.lines().count() == 2 && table.contains("sleep 1000"), "{table}");
    }
    peer.pings("web");
    let stats = || host.cli("stats --no-stream --format json web").json();
    let busy = stats();
    assert!(
        busy["CPUPerc"] != "0.00%" && busy["NetIO"] != "0B / 0B" && busy["PIDs"] != "0",
        "{busy}"
    );
    assert!(busy["MemUsage"].as_str().unwrap().ends_with("iB / 64MiB"), "{busy}");

    host.cli("pause web peer").ok();
    assert_eq!(actions(host, "-f container=web"), "create start pause");
    host.restart();
    assert_eq!(stats()["CPUPerc"], "0.00%");
    assert!(host.status("web").unwrap().ends_with("(Paused)"));
    host.cli("exec web true").refused(125, &["paused", "weft unpause"]);
    host.cli("unpause peer").ok();
    host.cli("unpause peer").refused(1, &["not paused"]);
    host.cli("rename web peer").refused(1, &["in use"]);
    host.cli("rename web site").ok();
    peer.pings("site");
    assert!(peer.ping("web").is_err());
    for line in ["stop site", "start site", "pause site", "rm -f site peer"] {
        host.cli(line).ok();
    }
    assert_eq!(
        actions(host, "-f label=app=web"),
        "rename kill kill die stop start pause die destroy"
    );
    host.cli("events -f kind=container").refused(1, &["--filter", "label"]);
    host.has_nothing_left("rm -f of a paused container");
}

#[test]
#[ignore = "soak: a further case"]
fn copy_fails_if_the_files_leave_meanwhile() {
    let lab = Lab::cluster("cp-ends", 1, 0);
    script(
        &lab,
        r#"
        fill='for n in $(seq 20); do mkdir -p /d/$n; head -c 1000000 /dev/zero >/d/$n/file; done'
        # Reads a little of a container, runs a command, and reads the rest.
        read_during() {
            source=$1; shift
            { weft cp $source:/d - && echo 0 >code || echo 1 >code; } |
                { dd bs=512 count=1 iflag=fullblock status=none; "$@" >/dev/null; cat; } >archive
            return $(cat code)
        }
        copy_during() { weft exec $1 sh -c "$fill"; read_during "$@"; }
        weft run -d --init --name web $IMAGE sleep 1000
        copy_during web weft stop web
        test $(tar -tf archive | grep -c file) = 20
        weft start web
        fails 'was removed during the copy' copy_during web weft rm -f web
        weft run -d --init --name user -v data:/d $IMAGE sleep 1000
        weft exec user sh -c "$fill"; weft stop user
        remove_volume() { weft rm user; weft volume rm data; }
        fails 'was removed during the copy' read_during user remove_volume
        weft service create -q --init --name app --update-monitor 100ms $IMAGE sleep 1000
        fails 'has ended during the copy' copy_during app.1 weft service update -q --force app

        mkdir tree; head -c 3000000 /dev/zero >tree/file; tar -cf archive tree
        paste_during_update() {
            { head -c 2000000 archive
              until weft exec app.1 test -s /tree/file; do sleep 0.1; done
              weft service update -q --force app >&2
              tail -c +2000001 archive; } | weft cp - app.1:/
        }
        fails 'has ended during the copy' paste_during_update
        "#,
    );
}

#[test]
fn files_are_copied_in_every_state() {
    let lab = Lab::alone("cp", 1);
    script(
        &lab,
        r#"
        mkdir -p tree/sub; seq 300000 >tree/sub/big; echo one >tree/file; ln -s file tree/link
        chown 7 tree/file; ln -s $PWD/tree host
        weft create --name web -v data:/data $IMAGE sleep 1000
        for step in start pause kill start; do
            weft cp tree web:/$step; weft cp tree/. web:/data; rm -rf back
            weft cp web:/$step/sub back; diff -r tree/sub back
            weft $step web
        done
        weft exec web cat /start/file /pause/file /kill/file /start/tree/file /data/link
        weft cp -a tree/file web:/owned
        test "$(weft exec web stat -c %u /owned /data/file | xargs)" = "7 0"
        weft cp web:/data/link back; test -L back/link
        weft cp -L web:/data/link back/big; cmp back/big tree/file
        weft cp web:/data/. back; weft cp web:/data/. whole; diff -r whole tree; cmp back/file tree/file
        weft cp web:/data/sub - | gzip | weft cp - web:/; weft exec web test -s /sub/big
        weft cp host web:/
        fails 'no such file' weft cp web:/host/file .
        fails 'directory to a file' weft cp tree web:/owned
        fails 'no such' weft cp tree/file web:/missing/
        fails 'exactly one' weft cp web:/a web:/b
        fails 'cp web' weft cp - web:/ <tree/sub/big
        weft create --name fixed --read-only $IMAGE true
        fails 'Read-only' weft cp tree fixed:/
        printf 'A=b c\r\n' >env; test "$(weft exec --env-file env web sh -c 'echo $A')" = "b c"
        weft ps -s -f name=web | grep 'MB (virtual'
        weft rm -f web fixed
        "#,
    );
    lab.host(1).has_nothing_left("rm");
}

#[test]
fn prune_obeys_filters_and_contexts_select_the_daemon() {
    script(
        &Lab::alone("prune", 1),
        r#"
        for name in keep drop; do
            weft create --name $name -l $name $IMAGE true
            weft network create --label $name $name; weft volume create --label $name $name
        done
        left() { (weft ps -a; weft network ls; weft volume ls) | grep -c $1; }
        fails 'until' weft system prune -f --filter until=soon
        weft system prune -f --filter until=1h --filter until=0s; test $(left drop) = 3
        weft system prune -f --filter 'label!=keep'; weft volume prune -af --filter label=drop
        test $(left drop) = 0; test $(left keep) = 3

        # Stands for ssh: runs the remote command here.
        printf '#!/bin/sh\n[ $1 = -G ] && exit; shift $(($# - 2)); echo "$1" >login; exec sh -c "$2"\n' >ssh; chmod +x ssh
        weft context create far --docker host=ssh://me@far.invalid${WEFT_HOST#unix://}
        weft context use far; weft ps; test ! -e login
        unset WEFT_HOST
        weft ps -a | grep keep; grep -x ssh://me@far.invalid login
        weft context ls | grep 'far \*'
        fails 'no such context' weft --context other ps
        fails 'through ssh' weft -H ssh://far.invalid$PWD/missing ps
        fails 'current' weft context rm far
        weft context rm -f far; test $(weft context show) = default
        "#,
    );
}

#[test]
#[ignore = "soak: a further case"]
fn tasks_are_reached_through_a_manager() {
    let lab = Lab::cluster("tools", 1, 1);
    let manager = lab.host(1);
    script(
        &lab,
        r#"
        weft events --since 1h -f service=web >events 2>&1 & trap "kill $!" EXIT
        weft service create --name web -t --log-driver local --log-opt max-size=1m \
            --constraint node.role==worker --stop-grace-period 1s $IMAGE sleep 1000
        weft inspect -f '{{.HostConfig.LogConfig.Type}}' web.1 | grep local
        test -z "$(weft ps -q -f name=web.1 2>error)"; grep 'web.1 runs on node n2' error
        weft --node n2 ps -f name=web.1 -f label=other 2>error; test ! -s error
        weft top web.1 | grep pts/0
        echo text >file; weft cp file web.1:/; weft exec web.1 grep text /file
        weft pause web.1; weft stats --no-stream web.1 | grep web.1
        fails 'managed by a service' weft rename web.1 other
        weft service scale web=0; weft service rm web
        until grep 'service remove' events; do sleep 0.1; done
        grep 'replicas.new=0, replicas.old=1' events

        weft network create -d overlay --attachable front
        weft run -d --name old --network front $IMAGE sleep 1000
        fails 'weft stop old' weft rename old new
        weft kill old; weft rename old new; weft start new
        "#,
    );
    sleeper(&lab, "peer", "--network front").pings("new");
    lab.host(2).cli("service ps web").refused(1, &["this node is not a manager"]);
    assert!(actions(manager, "-f type=node").contains("create"));
    eventually("the task is gone", TIMEOUT, || {
        let seen =
            actions(lab.host(2), "-f type=container -f event=create -f event=die -f event=destroy");
        (seen == "create die destroy").then_some(()).ok_or(seen)
    });
}

#[test]
fn containers_stop_in_parallel_and_logs_take_local_time() {
    script(
        &Lab::alone("parallel", 1),
        r#"
        # Each one ends only after all of them have been told to stop.
        mkdir marks
        for name in a b c; do
            weft run -d --name $name -v $PWD/marks:/marks $IMAGE sh -c "
                trap 'touch /marks/$name' TERM; echo ready
                until cat /marks/a /marks/b /marks/c 2>/dev/null; do sleep 0.05; done"
            until weft logs $name | grep ready; do sleep 0.05; done
        done
        weft stop -t 20 a b c
        test "$(weft wait a b c | xargs)" = "0 0 0"

        for zone in JST-9 PST8; do
            since() { TZ=$zone weft logs --since $(TZ=$zone date -d "$1" +%FT%T) a; }
            test "$(since '-1 hour')" = ready; test -z "$(since '+1 hour')"
        done
        "#,
    );
}

#[test]
#[ignore = "soak: a further case"]
fn removal_that_keeps_failing_is_reported_and_ends_with_its_cause() {
    let lab = Lab::alone("rm-fails", 1);
    let host = lab.host(1);
    let id = host.weft(&["run", "-d", "--network", "none", &lab.image(), "sleep", "1000"]).ok();
    let busy = format!("{}/containers/{id}", host.run_dir().display());
    host.sh(&format!("mkdir {busy}/busy; mount -t tmpfs none {busy}/busy")).ok();
    host.weft(&["rm", "-f", &id]).refused(1, &["busy", "keeps trying"]);
    host.sh(&format!("umount {busy}/busy")).ok();
    weft_tests::eventually("it is removed", weft_tests::TIMEOUT, || host.cli("ps -aq").is(""));
}
