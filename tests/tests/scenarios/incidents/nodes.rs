//! Incidents of hosts. A comment names the rule of node_exporter or kube-prometheus that the following
//! rows are modelled on.

use super::{
    Incident, play_all,
    stage::{Site, Stage},
};

const ON_WORKER: &str = "--constraint node.hostname==n2";
const CONNECTIONS: &str = "sys/net/netfilter/nf_conntrack_count";

/// Each needs a cluster of its own.
const OUTAGES: &[Incident] = &[
    // KubeNodeUnreachable.
    Incident {
        name: "cut-cable",
        flags: ON_WORKER,
        strike: |site| site.stage.lab.cut(2),
        cause: "node n2 is",
        mend: |site| site.stage.lab.heal(),
        ..Incident::OUTAGE
    },
    // NodeNetworkReceiveErrs: the overlay fails, and heartbeats pass.
    Incident {
        name: "new-firewall",
        flags: ON_WORKER,
        strike: drop_vxlan,
        cause: "VXLAN packets",
        mend: |site| sh(site, "nft delete table inet wall"),
        ..Incident::OUTAGE
    },
    // KubeNodeNotReady. hashicorp/nomad#12920: a node that can start nothing keeps getting work.
    Incident {
        name: "read-only-disk",
        strike: |site| site.host(2).break_disk(),
        cause: "n2 cannot start tasks",
        mend: reboot,
        ..Incident::THREAT
    },
    // KubeAPIDown.
    Incident {
        name: "lost-quorum",
        strike: lose_quorum,
        cause: "no leader",
        mend: |site| site.host(2).start(),
        ..Incident::THREAT
    },
];

const SHORTAGES: &[Incident] = &[
    // NodeFilesystemAlmostOutOfSpace.
    Incident {
        name: "full-manager",
        strike: |site| site.host(1).leave_free(40),
        cause: "disk of node n1 is full",
        mend: |site| site.host(1).fill_disk(false),
        ..Incident::THREAT
    },
    // KubePersistentVolumeFillingUp.
    Incident {
        name: "data-disk",
        flags: ON_WORKER,
        strike: fill_mounted_disk,
        cause: "mounted disk",
        mend: |site| site.run("exec @ rm /data/file"),
        ..Incident::THREAT
    },
    // NodeFilesystemAlmostOutOfFiles.
    Incident {
        name: "inodes",
        strike: |site| {
            sh(site, "mkdir many; cd many; seq $(($(stat -fc %d .) * 93 / 100)) | xargs touch")
        },
        cause: "of its inodes",
        mend: |site| sh(site, "rm -r many"),
        ..Incident::THREAT
    },
    // NodeMemoryHighUtilization.
    Incident {
        name: "memory",
        strike: |site| {
            cover(site, "meminfo", "sed 's/^MemAvailable:.*/MemAvailable: 1 kB/' /proc/meminfo")
        },
        cause: "of its memory",
        mend: |site| uncover(site, "meminfo"),
        ..Incident::THREAT
    },
    // NodeHighNumberConntrackEntriesUsed.
    Incident {
        name: "conntrack",
        strike: |site| cover(site, CONNECTIONS, "cat /proc/sys/net/netfilter/nf_conntrack_max"),
        cause: "conntrack table",
        mend: |site| uncover(site, CONNECTIONS),
        ..Incident::THREAT
    },
    // NodeFileDescriptorLimit.
    Incident {
        name: "descriptors",
        strike: |site| cover(site, "sys/fs/file-nr", "echo 95 0 100"),
        cause: "file table",
        mend: |site| uncover(site, "sys/fs/file-nr"),
        ..Incident::THREAT
    },
    // GitLab, 31 January 2017: nobody had noticed that the backups had stopped.
    Incident {
        name: "old-backup",
        strike: age_backup,
        cause: "last backup of volume data",
        mend: back_up,
        ..Incident::THREAT
    },
];

/// Runs a script in the state directory of the worker.
fn sh(site: &Site<'_>, script: &str) {
    site.host(2).sh(&format!("cd {}; {script}", site.host(2).state_dir().display())).ok();
}

/// Shows the worker another file in /proc, because a lab must not use up the machine's tables.
fn cover(site: &Site<'_>, file: &str, command: &str) {
    sh(site, &format!("{command} >{0}; mount --bind {0} /proc/{file}", site.name));
}

fn uncover(site: &Site<'_>, file: &str) {
    sh(site, &format!("umount -l /proc/{file}"));
}

fn drop_vxlan(site: &Site<'_>) {
    sh(
        site,
        "nft 'add table inet wall; add chain inet wall in { type filter hook input priority 0; }; add rule inet wall in udp dport 4789 drop'",
    );
}

fn fill_mounted_disk(site: &Site<'_>) {
    let path = site.stage.lab.dir().join("data");
    sh(
        site,
        &format!(
            "mkdir {0}; mount -t tmpfs -o size=10m none {0}; fallocate -l 9500k {0}/file",
            path.display()
        ),
    );
    site.run("service update --mount-add type=bind,src=$dir/data,dst=/data @");
    weft_tests::eventually("the disk is measured", super::TOLD_WITHIN, || {
        site.weft("top").has("mounted disk")
    });
}

fn reboot(site: &Site<'_>) {
    weft_tests::Host::cut_power(&[site.host(2)]);
    site.host(2).start();
}

fn lose_quorum(site: &Site<'_>) {
    site.run("node promote n2");
    site.stage.shows("node inspect -f {{.ManagerStatus.Voter}} n2", "true");
    site.host(2).kill9();
}

fn back_up(site: &Site<'_>) {
    site.run("--node n2 volume backup data -o /dev/null");
}

fn age_backup(site: &Site<'_>) {
    site.run("--node n2 run --rm -v data:/data $image touch /data/file");
    back_up(site);
    sh(site, "sed -Ei \"s/[0-9]+/$(date -d '10 days ago' +%s)000/\" backups.json");
}

fn play(table: &[Incident]) {
    play_all(table, |incident| incident.name, |incident| incident.play(&Stage::new(1, 1), ""));
}

#[test]
#[ignore = "soak: waits for alerts and their ends"]
fn outages_are_told() {
    play(OUTAGES);
}

#[test]
#[ignore = "soak: waits for alerts and their ends"]
fn shortages_are_told() {
    play(SHORTAGES);
}
