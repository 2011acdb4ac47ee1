//! Tests of the root file system: layers, files in /etc, hidden directories, and malicious images.

use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};

use nix::mount::{MsFlags, mount};
use weft_worker_runtime::{
    Access, Embedded, EmbeddedConfig, EtcFile, Image, Missing, Phase, Runtime,
};

use crate::lab::{Lab, Mounted, bind, helper, make_rootfs, tmpfs};

#[test]
fn each_container_has_its_own_layer() {
    Lab::test("layer", async |lab| {
        let write = "echo mine >/own; echo changed >/etc/passwd; rm -r /root; echo ok";
        fs::write(lab.rootfs().join("etc/passwd"), "root").expect("write");
        let (_, out, err) = lab.run(lab.shell("a", write)).await;
        assert_eq!((out.as_str(), err.as_str()), ("ok\n", ""));
        let (_, out, _) = lab.run(lab.shell("b", "cat /etc/passwd; ls -d /own /root")).await;
        assert_eq!(out, "root/root\n");
        assert_eq!(fs::read_to_string(lab.rootfs().join("etc/passwd")).expect("read"), "root");
        assert!(!lab.rootfs().join("own").exists() && lab.rootfs().join("root").exists());
        for dir in ["proc", "sys", "dev"] {
            assert!(!lab.rootfs().join(dir).exists(), "{dir} was made in the image");
        }
    });
}

#[test]
fn configured_files_are_in_etc() {
    Lab::test("etc", async |lab| {
        let mut config = lab.shell(
            "a",
            "cat /etc/resolv.conf /etc/hosts /etc/hostname; echo more >>/etc/hosts; echo $?",
        );
        config.resolv_conf = "nameserver 127.0.0.11\n".into();
        config.hosts = "127.0.0.1 localhost\n".into();
        config.spec.hostname = "h".into();
        let (_, out, err) = lab.run(config).await;
        assert_eq!(out, "nameserver 127.0.0.11\n127.0.0.1 localhost\nh\n0\n", "{err}");
    });
}

#[test]
fn links_and_fifos_of_an_image_are_not_followed() {
    Lab::test("links", async |lab| {
        let victim = lab.dir.path().join("victim");
        fs::write(&victim, "untouched").expect("write");
        let bad: [(&str, &dyn Fn(&std::path::Path)); 5] = [
            ("absolute", &|p| symlink(&victim, p).expect("symlink")),
            ("up", &|p| symlink("../../../../../../../../etc/hostname", p).expect("symlink")),
            ("loop", &|p| symlink("resolv.conf", p).expect("symlink")),
            ("dir", &|p| fs::create_dir(p).expect("mkdir")),
            ("fifo", &|p| nix::unistd::mkfifo(p, nix::sys::stat::Mode::S_IRWXU).expect("mkfifo")),
        ];
        for (name, plant) in bad {
            let root = lab.dir.path().join(format!("root-{name}"));
            make_rootfs(&root);
            plant(&root.join("etc/resolv.conf"));
            let mut config = lab.shell(name, "cat /etc/resolv.conf; echo gone >/etc/resolv.conf");
            config.image = Image::Rootfs(root);
            config.resolv_conf = "ours\n".into();
            let (_, out, err) = lab.run(config).await;
            assert_eq!(out, "ours\n", "{name}: {err}");
        }
        // /etc, /proc, /sys and /dev are links out of the image.
        let root = lab.dir.path().join("root-all");
        make_rootfs(&root);
        fs::remove_dir(root.join("etc")).expect("rmdir");
        for dir in ["etc", "proc", "sys", "dev"] {
            symlink(lab.dir.path(), root.join(dir)).expect("symlink");
        }
        let mut config = lab.shell("all", "cat /etc/resolv.conf /proc/1/comm; ls /dev/null");
        config.image = Image::Rootfs(root);
        config.resolv_conf = "ours\n".into();
        let (_, out, err) = lab.run(config).await;
        assert_eq!(out, "ours\nsh\n/dev/null\n", "{err}");
        assert_eq!(fs::read_to_string(&victim).expect("read"), "untouched");
        assert!(!lab.dir.path().join("null").exists() && !lab.dir.path().join("hosts").exists());
    });
}

#[test]
fn host_root_file_system_hides_weft_keys() {
    Lab::test("host", async |lab| {
        let key = lab.state_dir().join("key");
        fs::write(&key, "secret").expect("write");
        let script = format!(
            "ls -A {0} {1}; cat {0}/key; ls -d /usr /etc; touch /etc/weft-test-{2} && echo wrote",
            lab.state_dir().display(),
            lab.run_dir().display(),
            std::process::id()
        );
        let mut config = lab.config("a", &["/bin/busybox", "sh", "-c", &script]);
        config.image = Image::Rootfs("/".into());
        let (_, out, err) = lab.run(config).await;
        assert!(!out.contains("secret") && !out.contains("containers"), "{out}");
        assert!(err.contains("No such file") || err.contains("can't open"), "{err}");
        assert!(out.contains("/usr") && out.contains("wrote"), "{out} {err}");
        assert!(!std::path::Path::new(&format!("/etc/weft-test-{}", std::process::id())).exists());
        // Also if only a part of the directories' path is below the image.
        let mut config = lab.config("b", &["sh", "-c", "ls -A /state /run; ls -d /rootfs"]);
        make_rootfs(lab.dir.path());
        config.image = Image::Rootfs(lab.dir.path().into());
        let (_, out, err) = lab.run(config).await;
        assert!(!out.contains("containers") && !out.contains("key"), "{out}");
        assert!(out.contains("/rootfs"), "{out} {err}");
    });
}

#[test]
fn mounts_working_directory_and_environment() {
    Lab::test("mounts", async |lab| {
        let shared = lab.dir.path().join("shared");
        fs::create_dir(&shared).expect("mkdir");
        fs::write(shared.join("f"), "from the host\n").expect("write");
        let script = "cat /in/f; echo x >/in/g; echo ro $?; echo y >/rw/g; echo rw $?; pwd; echo $HOME $HOSTNAME $A; \
                      echo z >/t/x && ls /t; touch /root/x; echo root $?; cat /proc/sys/net/ipv4/ip_unprivileged_port_start";
        let mut config = lab.shell("a", script);
        let mount = |target, access| bind(&shared, target, access, Missing::Refuse);
        config.spec.mounts =
            vec![mount("/in", Access::ReadOnly), mount("/rw", Access::ReadWrite), tmpfs("/t")];
        config.spec.workdir = "/made/for/me".into();
        config.spec.env = vec!["A=b c".into()];
        config.spec.hostname = "h".into();
        config.spec.sysctls.insert("net.ipv4.ip_unprivileged_port_start".into(), "0".into());
        let (_, out, err) = lab.run(config).await;
        assert_eq!(
            out, "from the host\nro 1\nrw 0\n/made/for/me\n/root h b c\nx\nroot 0\n0\n",
            "{err}"
        );
        assert_eq!(fs::read_to_string(shared.join("g")).expect("read"), "y\n");
        let mut config = lab.shell("ro", "touch /x; echo $?");
        config.spec.read_only = true;
        assert_eq!(lab.run(config).await.1, "1\n");
    });
}

#[test]
fn nested_mounts_work_in_any_order() {
    Lab::test("nested-mounts", async |lab| {
        let dir = |name: &str| {
            let dir = lab.dir.path().join(name);
            fs::create_dir(&dir).expect("mkdir");
            fs::write(dir.join(name), "").expect("write");
            dir
        };
        let (app, uploads, etc) = (dir("app"), dir("uploads"), dir("etc"));
        let mut config = lab.shell("a", "ls /app /app/uploads; cat /etc/resolv.conf; pwd");
        let mount = |source, target| bind(source, target, Access::ReadWrite, Missing::Refuse);
        config.spec.mounts = vec![
            mount(&uploads, "/app/uploads"),
            mount(&app, "/app"),
            mount(&etc, "/etc"),
            tmpfs("/app/cache"),
        ];
        config.resolv_conf = "ours\n".into();
        config.spec.workdir = "/app/work/dir".into();
        let (_, out, err) = lab.run(config).await;
        let wanted =
            "/app:\napp\ncache\nuploads\nwork\n\n/app/uploads:\nuploads\nours\n/app/work/dir\n";
        assert_eq!(out, wanted, "{err}");
    });
}

#[test]
fn file_modes_do_not_depend_on_the_daemons_umask() {
    // Affects only this test, which has its own process.
    nix::sys::stat::umask(nix::sys::stat::Mode::from_bits_truncate(0o077));
    Lab::test("umask", async |lab| {
        let volume = lab.dir.path().join("new/volume");
        let script = "umask; touch /v/file; stat -c %a / /etc /etc/hosts /made /made/dir /v /v/file; sleep 1000";
        let mut config = lab.shell("a", script);
        config.spec.workdir = "/made/dir".into();
        config.spec.mounts = vec![bind(&volume, "/v", Access::ReadWrite, Missing::Make)];
        // The image was made with this umask too, and a container keeps its modes.
        for dir in [".", "etc"] {
            let mode = fs::Permissions::from_mode(0o755);
            fs::set_permissions(lab.rootfs().join(dir), mode).expect("chmod");
        }
        let (id, _) = lab.started(config).await;
        let wanted = "0022\n755\n755\n644\n755\n755\n755\n644\n";
        let mut out = String::new();
        while out.len() < wanted.len() {
            out = lab.output(&id).await.0;
        }
        assert_eq!(out, wanted);
        let mode = |path: &std::path::Path| {
            fs::metadata(path).expect("it is there").permissions().mode() & 0o777
        };
        assert_eq!((mode(&volume), mode(&volume.join("file"))), (0o755, 0o644));
        assert_eq!(lab.exec_shell(&id, "", "umask").await.expect("exec"), "0022\n");
    });
}

#[test]
fn files_in_etc_can_be_replaced_while_running() {
    Lab::test("rewrite", async |lab| {
        let script = "until grep -q new /etc/hosts; do sleep 0.02; done; cat /etc/hosts";
        let mut config = lab.shell("a", script);
        config.hosts = "a longer old text\n".into();
        let (id, _) = lab.started(config).await;
        lab.embedded.write_etc(&id, EtcFile::Hosts, "new\n").await.expect("write");
        assert_eq!(lab.embedded.wait(&id).await.expect("wait").code, 0);
        assert_eq!(lab.output(&id).await.0, "new\n");
    });
}

#[test]
fn layer_is_in_memory_on_an_overlay() {
    Lab::test("nested", async |lab| {
        let at = |name: &str| lab.dir.path().join(name);
        for name in ["lower", "upper", "work", "merged"] {
            fs::create_dir(at(name)).expect("mkdir");
        }
        let options = format!(
            "lowerdir={},upperdir={},workdir={}",
            at("lower").display(),
            at("upper").display(),
            at("work").display()
        );
        let merged = at("merged");
        mount(Some("overlay"), &merged, Some("overlay"), MsFlags::empty(), Some(options.as_str()))
            .expect("overlay");
        let _mounted = Mounted(merged.clone());
        let config = EmbeddedConfig {
            helper: helper(),
            ..EmbeddedConfig::new(at("run2"), merged.join("state"))
        };
        let embedded = Embedded::new(config).expect("embedded");
        let config = lab.shell("a", "echo x >/f && cat /f /etc/hostname; exit 3");
        let id = config.id.clone();
        let created = embedded.create(config).await.expect("create");
        assert!(created.missing.iter().any(|m| m.contains("overlay")), "{created:?}");
        let started = embedded.start(&id).await;
        let ended = embedded.status(&id).await;
        let exit = embedded.wait(&id).await;
        embedded.remove(&id).await.expect("remove");
        started.expect("start");
        assert!(matches!(ended, Ok(s) if !matches!(s.phase, Phase::Failed { .. })));
        assert_eq!(exit.expect("wait").code, 3);
    });
}
