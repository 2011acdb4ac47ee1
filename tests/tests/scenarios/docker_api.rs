//! Docker's own clients on the Engine API. Each test runs a script of `docker_api/` on host 1.

use weft_tests::{Host, Lab, Registry, weft_binary};

/// Debian's docker and prometheus, as `make test` unpacks them.
pub const CLIENTS: &str = "/usr/local/lib/weft-tests/clients/usr/bin";
/// Environment variable with a directory of other releases of the clients.
pub const OTHER_CLIENTS: &str = "WEFT_TEST_CLIENTS";

fn socket(host: &Host, name: &str) -> String {
    format!("unix://{}/{name}.sock", host.run_dir().display())
}

/// Runs `NAME.sh`, a path below this directory, in a new lab.
pub fn run_script(name: &str, hosts: usize) {
    ScriptLab::new(name, hosts, &[]).run(name);
}

/// Hosts that serve the Engine API, and a registry.
pub struct ScriptLab {
    registry: Registry,
    pub lab: Lab,
    hosts: usize,
}

/// Starts a daemon with the read-only socket, and waits until it answers.
pub fn start_daemon(host: &Host, flags: &[&str]) {
    let read = format!("--docker-read-socket={}", socket(host, "read"));
    let usual = [read.as_str(), "--docker-read-group=4242", "--insecure-registry=10.99.0.0/24"];
    host.start_with(&[&usual, flags].concat());
    host.eventually("the daemon answers", 60, |host| host.weft(&["info"]).text());
}

impl ScriptLab {
    pub fn new(name: &str, hosts: usize, flags: &[&str]) -> Self {
        let lab = Lab::new(&name.replace(['/', '_'], "-"), hosts);
        for host in lab.hosts() {
            let docker = format!("--docker-socket={}", socket(host, "docker"));
            start_daemon(host, &[&[docker.as_str()], flags].concat());
        }
        Self { registry: lab.registry(5000), lab, hosts }
    }

    /// Runs `NAME.sh`, a path below this directory.
    pub fn run(&self, name: &str) {
        let (lab, host, hosts) = (&self.lab, self.lab.host(1), self.hosts);
        let image = format!("{}/team/web:1", self.registry.address);
        let clients = std::env::var(OTHER_CLIENTS).unwrap_or_else(|_| CLIENTS.to_owned());
        let script = host.run(&[
            "env",
            "--ignore-environment",
            &format!("PATH={clients}:{CLIENTS}:/usr/sbin:/usr/bin:/sbin:/bin"),
            &format!("HOME={}", lab.dir().display()),
            &format!("DOCKER_HOST={}", socket(host, "docker")),
            &format!("READ_HOST={}", socket(host, "read")),
            &format!("LAST_HOST={}", socket(lab.host(hosts), "docker")),
            &format!("WEFT={}", weft_binary().display()),
            &format!("WEFT_HOST={}", host.uri()),
            &format!("LAST_WEFT_HOST={}", lab.host(hosts).uri()),
            &format!("LAST_PID={}", lab.host(hosts).holder()),
            &format!("STACKS={}", std::env::var("STACKS").unwrap_or_default()),
            &format!("COMPOSE={}", std::env::var("COMPOSE").unwrap_or_default()),
            &format!("SEEDS={}", std::env::var("SEEDS").unwrap_or_default()),
            &format!("IMAGE={image}"),
            &format!("ARCHIVE={}", lab.image_archive(&image).display()),
            // The clients wait without end for a service that does not converge.
            "timeout",
            if name.starts_with("interop/compose") {
                "5400"
            } else if name.starts_with("interop/") {
                "1500"
            } else {
                "600"
            },
            "bash",
            &format!("{}/tests/scenarios/{name}.sh", env!("CARGO_MANIFEST_DIR")),
        ]);
        println!("{}", script.ok());
    }
}

#[test]
fn docker_command_runs_containers() {
    run_script("docker_api/containers", 1);
}

#[test]
fn compose_and_docker_py_work() {
    run_script("docker_api/tools", 1);
}

#[test]
#[ignore = "soak: waits for the discovery of Prometheus"]
fn stack_is_deployed_and_discovered_by_prometheus() {
    run_script("docker_api/swarm", 2);
}

#[test]
#[ignore = "soak: a further case"]
fn objects_and_errors_are_as_in_swarm() {
    ScriptLab::new("docker_api/objects", 2, &["--label=disk=ssd"]).run("docker_api/objects");
}

#[test]
fn docker_undoes_nothing_that_it_cannot_see() {
    run_script("docker_api/unseen", 1);
}

#[test]
fn wrong_socket_settings_stop_the_daemon() {
    let lab = Lab::new("docker-settings", 1);
    let (host, dir) = (lab.host(1), lab.dir().display().to_string());
    let file = format!("{dir}/notes");
    std::fs::write(&file, "kept").unwrap();
    for (flags, error) in [
        (["--docker-socket", &file, "--docker-group=0"], "not a socket"),
        (["--docker-socket", "docker.sock", "--docker-group=0"], "absolute path"),
        (["--docker-socket", &format!("{dir}/s"), "--docker-group=no-such"], "groupadd"),
    ] {
        let status = host.spawn_daemon(&host.state_dir(), &host.run_dir(), &flags).wait().unwrap();
        let log = std::fs::read_to_string(host.log()).unwrap();
        assert!(!status.success() && log.contains(error), "{flags:?}: {log}");
    }
    assert_eq!(std::fs::read_to_string(file).unwrap(), "kept");
}
