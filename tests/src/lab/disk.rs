//! A disk of its own for a host's state directory, which can fill up and lose unsynced data.

use std::path::PathBuf;

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use weft_lab::Cgroups;

use super::host::Host;

impl Host {
    /// Makes the state directory an ext4 file system on a loop device. Its image is in memory, and
    /// ends with the host's mount namespace.
    pub fn add_disk(&self) {
        self.add_disk_of(512);
    }

    /// Like [`Self::add_disk`], with another size. [`Self::fill_disk`] cannot fill a larger one.
    pub fn add_disk_of(&self, mebibytes: u32) {
        self.at_disk(&format!(
            "mkdir -p $state ${{image%/*}}; mount -t tmpfs none ${{image%/*}}
             truncate -s {mebibytes}M $image
             mkfs.ext4 -q -b 4096 -m 0 $image; mount -o loop $image $state"
        ));
    }

    /// Returns the path at which processes outside of the host see its disk.
    pub fn disk(&self) -> PathBuf {
        format!("/proc/{}/root{}", self.holder(), self.state_dir().display()).into()
    }

    /// Takes all free space of the disk, or gives it back.
    pub fn fill_disk(&self, is_full: bool) {
        self.at_disk(match is_full {
            true => "mountpoint -q $state; fallocate -l 512M $state/filler || true",
            false => "rm -f $state/filler",
        });
    }

    /// Makes the disk refuse writes, as after an error, until the power is cut.
    pub fn break_disk(&self) {
        self.at_disk(
            "mountpoint -q $state; mount -o remount,abort $state || ! touch $state/filler",
        );
    }

    /// Takes free space of the disk until this much is left. [`Self::fill_disk`] gives it back.
    pub fn leave_free(&self, mebibytes: u32) {
        self.at_disk(&format!(
            "mountpoint -q $state; rm -f $state/filler
             fallocate -l $(($(stat -fc '%a * %S' $state) - ({mebibytes} << 20))) $state/filler"
        ));
    }

    /// Pauses or resumes all processes of the host, as a hypervisor may.
    pub fn suspend(&self, is_suspended: bool) {
        let signal = if is_suspended { Signal::SIGSTOP } else { Signal::SIGCONT };
        for pid in self.processes().into_iter().filter(|it| *it != self.holder().cast_signed()) {
            // The process may have ended by itself.
            let _ = kill(Pid::from_raw(pid), signal);
        }
    }

    /// Like [`Self::lose_power`] for hosts with disks, which lose all that was not synced. No host
    /// sees the end of another. Each gets a new boot ID, and keeps only the interface `eth0`.
    pub fn cut_power(hosts: &[&Self]) {
        hosts.iter().for_each(|host| host.suspend(true));
        for host in hosts {
            let paths = [host.state_dir(), host.disk_image()].map(|it| it.display().to_string());
            host.run(&["python3", "-Sc", include_str!("disk_off.py"), &paths[0], &paths[1]]).ok();
        }
        for host in hosts {
            host.sh("for link in $(ip -br link | sed 's/[@ ].*//' | grep -vxE 'lo|eth0'); do
                       ip link del $link || true
                     done")
                .ok();
            let containers = host.container_cgroups().into_iter().map(PathBuf::from).collect();
            Cgroups::found(containers).remove().expect("the containers end");
            host.lose_power();
            // The kernel may release the old file system late, so the new one gets a copy.
            host.at_disk(
                "umount -l $state; cp --sparse=always $image $image.new; mv $image.new $image
                 mount -o loop $image $state
                 cd /proc/sys/kernel/random; boot=$(mktemp $image.XXXXXX); cat uuid >$boot
                 chmod 444 $boot; mount --bind $boot boot_id",
            );
        }
    }

    fn disk_image(&self) -> PathBuf {
        self.state_dir().with_file_name("disk").join("image")
    }

    fn at_disk(&self, script: &str) {
        let (state, image) = (self.state_dir(), self.disk_image());
        self.sh(&format!("state={}; image={}; {script}", state.display(), image.display())).ok();
    }
}
