//! Volumes in containers.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::chown;

use weft_worker_runtime::{Access, Mount, Runtime, volumes::Volumes};

use crate::lab::{Lab, block_on};

fn volume(name: &str, options: &[(&str, &str)], nocopy: bool) -> Mount {
    let option = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
    Mount::Volume {
        name: name.to_owned(),
        target: "/data".into(),
        access: Access::ReadWrite,
        nocopy,
        subpath: String::new(),
        options: options.iter().map(option).collect(),
        labels: BTreeMap::new(),
        driver: String::new(),
        scope: Default::default(),
    }
}

/// An image with files in /data that belong to a user.
fn lab(name: &str) -> Lab {
    let lab = Lab::new(name);
    let data = lab.rootfs().join("data");
    fs::create_dir(&data).expect("mkdir");
    fs::write(data.join("file"), "from the image\n").expect("write");
    chown(&data, Some(33), Some(34)).expect("chown");
    lab
}

#[test]
fn volume_is_filled_once_and_outlives_its_containers() {
    let lab = lab("volume");
    let with = |suffix: &str, script: &str, nocopy| {
        let mut config = lab.shell(suffix, script);
        config.spec.mounts = vec![volume("db", &[], nocopy)];
        config
    };
    block_on(async {
        let script = "stat -c '%u %g' /data; cat /data/*; echo mine >/data/file";
        let (_, out, err) = lab.run(with("a", script, false)).await;
        assert_eq!(out, "33 34\nfrom the image\n", "{err}");
        lab.embedded.remove(&lab.id("a")).await.expect("remove");
        let (_, out, err) = lab.run(with("b", "cat /data/*", false)).await;
        assert_eq!(out, "mine\n", "{err}");
        assert_eq!(fs::read_to_string(lab.rootfs().join("data/file")).unwrap(), "from the image\n");

        let volumes = Volumes::new(&lab.state_dir());
        volumes.lock("db").expect("lock").expect("a volume").remove().expect("remove");
        let (_, out, err) = lab.run(with("c", "ls -A /data; stat -c '%u %g' /data", true)).await;
        assert_eq!(out, "0 0\n", "{err}");
    });
}

#[test]
fn volume_with_options_is_mounted_for_the_container_alone() {
    let lab = lab("volume-options");
    let outside = lab.dir.path().join("outside");
    fs::create_dir(&outside).expect("mkdir");
    let device = outside.to_string_lossy().into_owned();
    block_on(async {
        let memory = [("type", "tmpfs"), ("device", "tmpfs"), ("o", "size=64k")];
        let bind = [("type", "none"), ("device", device.as_str()), ("o", "bind")];
        let missing = [("type", "none"), ("device", "/nothing/here"), ("o", "bind")];
        let script = "cat /data/file; grep -c ' /data tmpfs' /proc/mounts; echo mine >/data/new";
        let with = |suffix: &str, options| {
            let mut config = lab.shell(suffix, script);
            config.spec.mounts = vec![volume(suffix, options, false)];
            config
        };
        let (_, out, err) = lab.run(with("memory", &memory)).await;
        assert_eq!(out, "from the image\n1\n", "{err}");
        let (_, out, err) = lab.run(with("bind", &bind)).await;
        assert_eq!(out, "from the image\n0\n", "{err}");
        assert_eq!(fs::read_to_string(outside.join("new")).expect("read"), "mine\n");

        let id = lab.created(with("missing", &missing)).await;
        let error = lab.embedded.start(&id).await.expect_err("no such device").to_string();
        assert!(error.contains("volume missing: failed to mount \"/nothing/here\""), "{error}");

        let mounts = fs::read_to_string("/proc/self/mountinfo").expect("mountinfo");
        assert!(!mounts.contains("volumes/"), "{mounts}");
        let volumes = Volumes::new(&lab.state_dir());
        volumes.lock("bind").expect("lock").expect("a volume").remove().expect("remove");
        assert!(outside.join("new").exists(), "the device's files stay");
    });
}
