//! Disks that are mounted after the daemon has started, or that turn read-only.

use weft_tests::{Lab, Output, TIMEOUT, eventually};

use crate::secrets::shell;

fn sh(lab: &Lab, script: &str) -> Output {
    shell(lab, 1, &format!("STATE={}; {script}", lab.host(1).state_dir().display()))
}

fn shows(lab: &Lab, script: &str, part: &str) {
    eventually(part, TIMEOUT * 2, || sh(lab, script).has(part));
}

#[test]
fn daemon_takes_a_state_directory_that_is_mounted_late() {
    let lab = Lab::cluster("late-state", 1, 0);
    let host = lab.host(1);
    sh(&lab, "echo word | weft secret create kept -").ok();
    host.stop();
    sh(&lab, "mkdir disk; mount --bind $STATE disk; mount --make-private disk; mount -t tmpfs none $STATE").ok();
    host.start();
    assert!(sh(&lab, "weft secret ls").code != 0);

    sh(&lab, "mount --bind disk $STATE").ok();
    assert!(sh(&lab, "weft cluster init --advertise-addr 10.99.0.1").code != 0);
    shows(&lab, "weft secret ls", "kept");
}

#[test]
#[ignore = "soak: a further case"]
fn no_volume_is_created_beneath_its_disk() {
    let lab = Lab::cluster("late-volumes", 1, 0);
    sh(
        &lab,
        "mkdir -p disk $STATE/volumes; mount --bind disk $STATE/volumes
        weft run --name solo -v solo:/data $IMAGE sh -c 'ls /data; touch /data/mine'
        umount $STATE/volumes",
    )
    .ok();
    sh(&lab, "! weft start -a solo 2>&1").prints(&["no such volume"]);
    sh(
        &lab,
        "weft service create -d --name agent --mode global --mount src=spool,dst=/data \
        --restart-delay 200ms --stop-signal KILL $IMAGE sleep 1000",
    )
    .ok();
    shows(&lab, "weft service ps --no-trunc agent", "the disk of the volumes is not mounted");

    sh(&lab, "mount --bind disk $STATE/volumes; weft start -a solo").prints(&["mine"]);
    shows(&lab, "weft service ls", "1/1");
}

#[test]
#[ignore = "soak: takes over half a minute"]
fn task_is_not_healthy_on_a_disk_that_loses_its_writes() {
    let lab = Lab::cluster("faulty-mounts", 1, 0);
    sh(&lab, "mkdir -p data $STATE/volumes; mount -t tmpfs none $STATE/volumes
        create() { weft service create -q --name $1 --mount $2,dst=/data --stop-signal KILL $IMAGE sleep 1000; }
        create path type=bind,src=$PWD/data; create volume src=rows
        mount -t tmpfs none data")
    .ok();
    shows(&lab, "weft top", "in path.1 on n1, /data is not on the file system that is now mounted");
    let problems = sh(&lab, "weft top").ok();
    assert!(!problems.contains("service volume"), "{problems}");
    shows(&lab, "mount -o remount,ro $STATE/volumes; weft top", "the disk of /data is read-only");
}

#[test]
fn directories_of_other_programs_outlast_a_start() {
    let lab = Lab::cluster("foreign-files", 1, 0);
    let foreign = "containers/shop volumes/.snapshots";
    let leftover = format!("volumes/.{}.new", "a".repeat(64));
    lab.host(1).stop();
    sh(
        &lab,
        &format!(
            "cd $STATE; for dir in {foreign} {leftover}; do mkdir -p $dir; touch $dir/file; done"
        ),
    )
    .ok();
    lab.host(1).start();
    sh(&lab, "weft service create -q --name web --stop-signal KILL $IMAGE sleep 1000").ok();
    sh(
        &lab,
        &format!("cd $STATE; test ! -e {leftover}; for dir in {foreign}; do ls $dir/file; done"),
    )
    .ok();
}

#[test]
#[ignore = "soak: a further case"]
fn nothing_starts_on_the_empty_directory_beneath_a_disk() {
    let lab = Lab::cluster("absent-disk", 1, 0);
    let sh = |script: &str| shell(&lab, 1, script);
    sh("mkdir -p disk/db point used; echo rows >disk/db/table; echo notes >used/file; ln -s point link
        printf '%s\\n' \"/dev/a $PWD/point ext4 nofail\" \"/dev/b $PWD/used ext4 nofail\" >fstab
        mount --bind fstab /etc/fstab")
    .ok();
    sh("weft run --rm -v $PWD/used:/d $IMAGE cat /d/file").prints(&["notes"]);
    for path in ["point", "point/db", "link/db"] {
        sh(&format!("weft run --rm -v $PWD/{path}:/d $IMAGE true"))
            .refused(125, &["point of /etc/fstab is not mounted"]);
    }
    sh("weft service create -d --name db --mount type=bind,src=$PWD/point,dst=/d $IMAGE sleep 1000").ok();
    shows(&lab, "weft service ps --no-trunc db", "is not mounted");
    assert_eq!(sh("ls point").ok(), "");
    sh("mount --bind disk point").ok();
    eventually("the task has its files", TIMEOUT, || {
        sh("weft exec db cat /d/db/table").has("rows")
    });
}
