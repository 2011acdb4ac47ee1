//! The ways out of what hangs or is full.

use std::{fs, thread, time::Duration};

use weft_tests::TIMEOUT;

use super::stage::{Stage, hang_share};

#[test]
#[ignore = "soak: a further case"]
fn every_request_has_an_outcome() {
    let stage = Stage::new(1, 0);
    let site = stage.site("web", "");
    site.set_mode("hang");
    assert_eq!(site.get("/cart", Duration::from_secs(2)), None);
    stage.shows("route logs --errors", "GET /cart 499");
    thread::scope(|scope| {
        scope.spawn(|| site.get("/cart", TIMEOUT * 2));
        stage.shows("route stats --format {{.Abandoned}},{{.Waiting}}", "1,1");
        stage.shows("top", "problem: http://web.test");
        site.run("kill web.1");
    });
    site.weft("route create --replace --no-tls --timeout 25h web.test web:80")
        .refused(1, &["at most 24h"]);
    site.run("route create -d --replace --no-tls --timeout 500ms web.test web:80");
    weft_tests::eventually("the timeout applies", TIMEOUT, || {
        site.get("/cart", Duration::from_secs(3))
            .filter(|status| *status == 504)
            .ok_or("no 504".to_owned())
    });
    site.set_mode("");
    site.await_answer();
    stage.shows("top", "are healthy");
}

#[test]
#[ignore = "soak: a further case"]
fn job_and_share_that_hang_can_be_given_up() {
    let stage = Stage::new(1, 0);
    let host = stage.lab.host(1);
    stage.weft("service create --job-timeout 1s $image true").refused(1, &["only to a job"]);
    stage.weft("service create -d --init --name job --mode replicated-job --restart-condition none $image sleep 1000").ok();
    stage.shows("service ps --format {{.CurrentState}} job", "Running");
    stage.weft("pause job.1").ok();
    stage.shows("top", "job.1 is paused");
    stage.weft("unpause job.1").ok();
    stage.weft("service update -d --job-timeout 2s job").ok();
    stage.shows("top", "job.1 failed: task: timeout after 2s");

    hang_share(&stage, host);
    stage.weft("service create -d --init --name files --mount type=bind,src=$dir/share,dst=/m $image sleep 1000").ok();
    stage.shows("top", "share, whose file system does not answer");
    stage.weft("service update --mount-rm /m files").ok();
    host.stop();
    let log = fs::read_to_string(host.log()).unwrap();
    assert!(
        log.lines().any(|line| ["a task has failed", "job.1", "n1", "timeout"]
            .iter()
            .all(|word| line.contains(word))),
        "{log}"
    );
}

#[test]
fn container_that_starts_on_a_hung_share_holds_up_no_other_command() {
    let stage = Stage::new(1, 0);
    let host = stage.lab.host(1);
    host.sh(&format!("mkdir {}/share", stage.lab.dir().display())).ok();
    stage
        .weft("run -d --init --restart always --name files -v $dir/share:/m $image sleep 1000")
        .ok();
    let pid = stage.weft("inspect -f {{.State.Pid}} files").ok();
    hang_share(&stage, host);
    host.sh(&format!("kill -9 {pid}")).ok();
    let weft = format!("timeout {} {}", TIMEOUT.as_secs(), host.weft_argv(&[]).join(" "));
    weft_tests::eventually("the daemon waits for the share", TIMEOUT, || {
        host.sh(&format!("cat /proc/{}/task/*/wchan", host.pid())).has("fuse")
    });
    host.sh(&format!("{weft} ps -a")).prints(&["files"]);
    stage.weft("run --rm $image true").ok();
    host.sh(&format!("{weft} rm -f files")).ok();
}

#[test]
#[ignore = "soak: takes over half a minute"]
fn share_that_hangs_under_a_running_task_is_named() {
    let stage = Stage::new(1, 0);
    let host = stage.lab.host(1);
    host.sh(&format!("mkdir {}/share", stage.lab.dir().display())).ok();
    stage.weft("service create --init --name files --mount type=bind,src=$dir/share,dst=/m,ro $image sleep 1000").ok();
    let pid = stage.weft("inspect -f {{.State.Pid}} files.1").ok();
    // Only the container has this mount, as with a volume of the type nfs.
    let server = host
        .sh(&format!(
            "exec 3<>/dev/fuse
             nsenter -m -r -t {pid} mount -t fuse -o fd=3,rootmode=40000,user_id=0,group_id=0 share /m || exit
             sleep 1000 >/dev/null 2>&1 &
             echo $!"
        ))
        .ok();
    weft_tests::eventually("top names the mount", super::TOLD_WITHIN, || {
        stage.weft("top").has("at /m in files.1 on n1 does not answer")
    });
    host.sh(&format!("kill {server}; nsenter -m -r -t {pid} umount -l /m")).ok();
    weft_tests::eventually("the problem ends", super::TOLD_WITHIN, || {
        stage.weft("top").has("are healthy")
    });
}

#[test]
#[ignore = "soak: a further case"]
fn backup_stops_no_task_that_could_not_start_again() {
    let stage = Stage::new(1, 0);
    let host = stage.lab.host(1);
    host.sh(&format!("mkdir {}/share", stage.lab.dir().display())).ok();
    stage.weft("service create --init --name files --mount type=bind,src=$dir/share,dst=/m --mount src=data,dst=/data $image sleep 1000").ok();
    stage.weft("exec files.1 touch /data/file").ok();
    let task = stage.weft("service ps -q files").ok();
    hang_share(&stage, host);
    stage
        .weft("volume backup --stop data -o $dir/saved")
        .refused(1, &["files.1", "not start again"]);
    stage.weft("volume backup data -o $dir/saved").ok();
    assert_eq!(stage.weft("service ps -q files").ok(), task);
}

#[test]
#[ignore = "soak: a further case"]
fn drain_gives_up_a_target_with_a_hung_share() {
    let stage = Stage::new(1, 1);
    stage.lab.host(1).sh(&format!("mkdir {}/share", stage.lab.dir().display())).ok();
    stage.weft("node update --availability pause n2").ok();
    stage.weft("service create --init --name files --mount type=bind,src=$dir/share,dst=/m --mount src=data,dst=/data $image sleep 1000").ok();
    stage.weft("node update --availability active n2").ok();
    hang_share(&stage, stage.lab.host(2));
    let reason = "share on the target: its file system does not answer";
    stage.weft("node drain --plan n1").refused(1, &[reason]);
    stage.weft("node update --availability drain n1").ok();
    weft_tests::eventually("the move fails", TIMEOUT, || {
        let plan = stage.weft("node drain --plan n1").stderr;
        plan.contains("the move to n2 has failed").then_some(()).ok_or(plan)
    });
}

#[test]
#[ignore = "soak: a further case"]
fn release_passes_over_a_node_with_a_read_only_disk() {
    let stage = Stage::new(1, 1);
    stage.weft("service create --init --name web --replicas 2 --update-parallelism 0 --update-monitor 1s $image sleep 1000").ok();
    stage.lab.host(2).break_disk();
    stage.weft("service update --env-add RELEASE=2 web").ok();
    assert_eq!(
        stage.weft("service ps -f desired-state=running --format {{.Node}} web").ok(),
        "n1\nn1"
    );
    stage.shows("top", "problem: node n2 cannot start tasks");
}

#[test]
fn full_manager_restarts_tasks_and_removes_the_culprit() {
    let stage = Stage::new(1, 1);
    stage.weft("service create --init --name web --restart-delay 1s --constraint node.role==worker $image sleep 1000").ok();
    stage
        .weft("service create --init --name hog --constraint node.role==manager $image sleep 1000")
        .ok();
    stage.lab.host(1).leave_free(80);
    for size in ["1M", "4k"] {
        let filled = stage.weft(&format!("exec hog dd if=/dev/zero of=/{size} bs={size}"));
        assert!(filled.stderr.contains("No space"), "{filled}");
    }
    stage.weft("service create -d $image true").refused(1, &["disk"]);
    stage.weft("kill web.1").ok();
    stage.shows("service ps web", "Failed");
    stage.shows("service ls -f name=web --format {{.Replicas}}", "1/1");
    stage.weft("service rm hog").ok();
    stage.shows("top", "are healthy");
}
