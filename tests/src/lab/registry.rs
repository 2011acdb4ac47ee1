//! A registry outside of the hosts, and images for it.

use std::{fs, net::TcpListener, ops::Deref, path::PathBuf, process::Stdio};

use serde_json::json;
use tokio::runtime::{Builder, Runtime};
use weft_mock_registry::{Rules, Server};

use super::{Lab, TIMEOUT, netns::inside, rootfs, upstream::ExternalProcess, wait::eventually};

/// Debian's registry, which `make test` installs.
const PROGRAM: &str = "docker-registry";
/// The user `tester` with the password `secret`.
const USERS: &str = "tester:$2a$04$weftweftweftweftweftweAJyLECmsc7kMv4nYz4Lbi9fyJyCWFEq\n";
/// Architecture of this machine, as images name it.
pub const ARCHITECTURE: &str = if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" };

/// A registry that runs until it is dropped. It speaks HTTP.
pub struct Registry {
    /// `HOST:PORT`
    pub address: String,
    log: PathBuf,
    _process: ExternalProcess,
}

impl Registry {
    /// Returns the bytes of layers and configs that the registry has sent so far.
    pub fn bytes_sent(&self) -> u64 {
        let log = fs::read_to_string(&self.log).expect("the registry has a log");
        let reads = log.lines().filter(|line| line.contains("\"GET ") && line.contains("/blobs/"));
        // The size is the tenth word of the common log format.
        reads.filter_map(|line| line.split(' ').nth(9)?.parse::<u64>().ok()).sum()
    }
}

/// A registry with the quirks of real ones, which runs until it is dropped.
pub struct MockRegistry {
    server: Server,
    _runtime: Runtime,
}

impl Deref for MockRegistry {
    type Target = Server;

    fn deref(&self) -> &Server {
        &self.server
    }
}

impl Lab {
    /// Starts a mock registry at 10.99.0.254, and at all other IPv4 addresses of the switch.
    pub fn mock_registry(&self, port: u16, rules: Rules) -> MockRegistry {
        let listener = inside(self.outside_pid(), || TcpListener::bind(("0.0.0.0", port)));
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let runtime = runtime.expect("a thread can be started");
        let mut server = {
            let _context = runtime.enter();
            Server::on(listener.expect("the port is free"), rules)
        };
        server.address = ([10, 99, 0, 254], port).into();
        MockRegistry { server, _runtime: runtime }
    }

    /// Stores the lab's root directory as an image that runs `sleep`, and returns its whole name.
    pub fn publish(&self, registry: &MockRegistry, name: &str) -> String {
        let (root, archive) = (rootfs::make(self.dir()), self.dir().join("rootfs.tar"));
        self.outside(&format!("tar -C {} -cf {} .", root.display(), archive.display())).ok();
        registry.add_image(name, &[fs::read(archive).expect("the archive was written")]);
        format!("{}/{name}", registry.address)
    }

    /// Starts a registry at 10.99.0.254.
    pub fn registry(&self, port: u16) -> Registry {
        self.start_registry(port, None)
    }

    /// Starts a registry that requires the user `tester` with the password `secret`.
    pub fn private_registry(&self, port: u16) -> Registry {
        self.start_registry(port, Some(USERS))
    }

    fn start_registry(&self, port: u16, users: Option<&str>) -> Registry {
        let dir = self.dir().join(format!("registry-{port}"));
        fs::create_dir(&dir).expect("the lab's directory can be written");
        let address = format!("10.99.0.254:{port}");
        let mut settings = json!({
            "version": 0.1,
            "log": { "level": "warn" },
            "storage": { "filesystem": { "rootdirectory": dir.join("data") } },
            "http": { "addr": address },
        });
        if let Some(users) = users {
            fs::write(dir.join("users"), users).expect("the lab's directory can be written");
            settings["auth"] = json!({ "htpasswd": { "realm": "lab", "path": dir.join("users") } });
        }
        let config = dir.join("config.json");
        // JSON is YAML, too.
        fs::write(&config, settings.to_string()).expect("the lab's directory can be written");
        let output = fs::File::create(dir.join("log")).expect("the lab's directory can be written");
        let argv = [PROGRAM, "serve", &config.display().to_string()];
        let child = self.switch.command(&argv).stdout(output).stderr(Stdio::null()).spawn();
        let process =
            ExternalProcess(child.expect("docker-registry is installed: run `make test`"));
        eventually("the registry listens", TIMEOUT, || {
            self.outside(&format!("ss -ltnH | grep -q :{port}")).text()
        });
        Registry { address, log: dir.join("log"), _process: process }
    }

    /// Writes an archive of `docker save` with two layers: the lab's root directory, and the file
    /// /data/seed. The image runs `sleep` and declares the volume /data.
    pub fn image_archive(&self, name: &str) -> PathBuf {
        let root = rootfs::make(self.dir());
        let data = "mkdir data; echo seed >data/seed; tar -cf 1.tar data";
        self.build_image(
            name,
            ARCHITECTURE,
            &format!("tar -C {} -cf 0.tar .; {data}", root.display()),
        )
    }

    /// Writes the archive of an image with busybox, and `count` more layers of 1 MiB of random data
    /// each, in the files /1, /2 and so on.
    pub fn random_image(&self, name: &str, architecture: &str, count: usize) -> PathBuf {
        let script = format!(
            "mkdir bin; cp /bin/busybox bin; bin/busybox --install bin; tar --mtime @1 --sort name -cf 0.tar bin
             for n in $(seq {count}); do head -c 1M /dev/urandom >$n; tar -cf $n.tar $n; done"
        );
        self.build_image(name, architecture, &script)
    }

    /// Writes the archive of an image whose layers are the files `NUMBER.tar` that a script creates.
    pub fn build_image(&self, name: &str, architecture: &str, script: &str) -> PathBuf {
        let dir = tempfile::tempdir_in(self.dir()).expect("the lab's directory can be written");
        let path = dir.keep();
        let script = format!("set -e; cd {}; {script}; sha256sum *.tar", path.display());
        let sums = self.outside(&script).ok();
        let sums = sums.lines().filter_map(|line| line.split_once("  "));
        let (ids, layers): (Vec<_>, Vec<_>) =
            sums.map(|(sum, file)| (format!("sha256:{sum}"), file.to_owned())).unzip();
        let config = json!({
            "architecture": architecture,
            "os": "linux",
            "config": {
                "Cmd": ["sleep", "1000000"],
                "Env": ["PATH=/bin", "GREETING=hello"],
                "Volumes": { "/data": {} },
            },
            "rootfs": { "type": "layers", "diff_ids": ids },
        });
        let list = json!([{ "Config": "config.json", "RepoTags": [name], "Layers": layers }]);
        let write = |file: &str, text: String| fs::write(path.join(file), text).expect("writable");
        write("config.json", config.to_string());
        write("manifest.json", list.to_string());
        let pack = format!("cd {} && tar -cf image.tar *.json [0-9]*.tar", path.display());
        self.outside(&pack).ok();
        path.join("image.tar")
    }
}
