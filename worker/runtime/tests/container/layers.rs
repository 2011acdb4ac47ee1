//! Containers of images with several layers, and the options that came with them.

use std::fs;
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::Path;

use nix::sys::stat::{Mode, SFlag, mknod};
use weft_worker_runtime::{ContainerConfig, Error, Image, Runtime};

use crate::lab::Lab;

/// A layer that replaces /old, removes /gone and sets the attributes of the root directory.
fn top_layer(lab: &Lab) {
    let (top, root) = (lab.state_dir().join("top"), lab.rootfs());
    fs::create_dir(&top).expect("mkdir");
    for name in ["old", "gone", "stays"] {
        fs::write(root.join(name), "lower\n").expect("write");
    }
    fs::write(top.join("old"), "upper\n").expect("write");
    mknod(&top.join("gone"), SFlag::S_IFCHR, Mode::empty(), 0).expect("whiteout");
    chown(&top, Some(33), Some(34)).expect("chown");
    fs::set_permissions(&top, fs::Permissions::from_mode(0o751)).expect("chmod");
}

fn image(lab: &Lab) -> Image {
    // One below the state directory, and one elsewhere.
    let layers = vec![Path::new("top").to_owned(), lab.rootfs()];
    Image::Layers { name: "web:1".into(), id: format!("sha256:{}", "0".repeat(64)), layers }
}

#[test]
fn upper_layers_cover_lower_ones() {
    Lab::test("layers", async |lab| {
        top_layer(lab);
        let script = "cat /old /stays; ls /gone; stat -c '%u %g %a' /; echo mine >/old";
        let config = ContainerConfig { image: image(lab), ..lab.shell("a", script) };
        let id = config.id.clone();
        let (exit, out, err) = lab.run(config).await;
        assert_eq!((exit.code, out.as_str()), (0, "upper\nlower\n33 34 751\n"), "{err}");
        assert!(err.contains("/gone"), "{err}");

        let daemon = lab.reopen();
        daemon.release(&id).await.expect("release");
        daemon.renew(&id).await.expect("renew");
        daemon.start(&id).await.expect("start");
        daemon.wait(&id).await.expect("wait");
        assert!(lab.output(&id).await.0.contains("mine\nlower\n"), "the writable layer is kept");

        fs::rename(lab.state_dir().join("top"), lab.state_dir().join("lost")).expect("rename");
        let config = ContainerConfig { image: image(lab), ..lab.shell("b", "true") };
        let error = lab.embedded.create(config).await.expect_err("a layer is missing");
        assert!(matches!(&error, Error::LayerMissing { name, .. } if name == "web:1"), "{error}");
    });
}

#[test]
fn shared_memory_groups_and_devices() {
    Lab::test("options", async |lab| {
        fs::write(lab.rootfs().join("etc/group"), "audio:x:63:\n").expect("write");
        let script = "grep ' /dev/shm ' /proc/mounts; id -G; ls /dev/log-in /dev/kmsg; \
                      (: </dev/log-in) || echo unreadable; (: >/dev/log-in) && echo writable";
        let mut config = lab.shell("a", script);
        config.spec.shm_size = 1 << 20;
        config.spec.groups = vec!["audio".into(), "77".into()];
        config.spec.devices = vec!["/dev/kmsg:/dev/log-in:w".into()];
        let (_, out, err) = lab.run(config).await;
        assert!(out.contains("size=1024k"), "{out} {err}");
        assert!(out.contains("\n0 63 77\n/dev/log-in\n"), "{out} {err}");
        assert!(out.ends_with("unreadable\nwritable\n"), "{out} {err}");

        let mut config = lab.shell("b", "true");
        config.spec.devices = vec!["/dev/nothing-here".into()];
        let error = lab.embedded.create(config).await.expect_err("no such device");
        assert!(matches!(error, Error::Device { .. }), "{error}");
    });
}

#[test]
fn directory_of_a_device_is_writable_only_by_root() {
    Lab::test("devdir", async |lab| {
        let mut config = lab.shell("a", "stat -c %a /dev/logs");
        config.spec.devices = vec!["/dev/kmsg:/dev/logs/kernel".into()];
        let (_, out, err) = lab.run(config).await;
        assert_eq!(out, "755\n", "{err}");
    });
}
