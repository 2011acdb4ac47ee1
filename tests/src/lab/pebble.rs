//! A certificate authority for routes, with the name server that it and the hosts use.

use std::{
    fs::{self, File},
    path::PathBuf,
};

use serde_json::{Value, json};

use super::{Lab, TIMEOUT, host::Host, upstream::ExternalProcess, wait::eventually};

const PROGRAMS: &str = "/usr/local/lib/weft-tests/pebble/usr/bin";

/// Pebble and its name server at 10.99.0.254. They run until this is dropped.
pub struct Pebble<'a> {
    lab: &'a Lab,
    dir: PathBuf,
    processes: Vec<ExternalProcess>,
}

impl Lab {
    /// Starts an authority whose certificates last for `seconds`. No name has an address yet.
    pub fn pebble(&self, seconds: u64) -> Pebble<'_> {
        let mut ca = Pebble { lab: self, dir: self.dir.join("pebble"), processes: Vec::new() };
        let config = json!({"pebble": {
            "listenAddress": "10.99.0.254:14000", "managementListenAddress": "10.99.0.254:15000",
            "certificate": "server.pem", "privateKey": "server.key",
            "httpPort": 80, "tlsPort": 443, "certificateValidityPeriod": seconds,
        }});
        fs::create_dir(&ca.dir).expect("the lab's directory can be written");
        fs::write(ca.dir.join("config.json"), config.to_string()).expect("a file can be written");
        ca.self_signed("server", "IP:10.99.0.254");
        ca.spawn(&format!(
            "{PROGRAMS}/pebble-challtestsrv -dns01 10.99.0.254:53 -management 10.99.0.254:8055 \
             -defaultIPv4= -defaultIPv6= -http01= -https01= -tlsalpn01="
        ));
        ca.spawn(&format!(
            "env PEBBLE_VA_NOSLEEP=1 PEBBLE_WFE_NONCEREJECT=1 {PROGRAMS}/pebble \
             -config config.json -dnsserver 10.99.0.254:53"
        ));
        ca.curl("-o root.pem https://10.99.0.254:15000/roots/0");
        ca.curl(Pebble::DIRECTORY);
        self.hosts().for_each(|host| host.resolvers("nameserver 10.99.0.254\n"));
        ca
    }
}

impl Pebble<'_> {
    pub const DIRECTORY: &'static str = "https://10.99.0.254:14000/dir";

    /// Makes this the authority of a manager's cluster.
    pub fn serve(&self, manager: &Host) {
        let (url, ca) = (Self::DIRECTORY, self.file("server.pem"));
        manager.weft(&["cluster", "update", "--acme-directory", url, "--acme-ca", &ca]).ok();
    }

    /// Replaces the addresses of a name.
    pub fn point(&self, name: &str, addresses: &[&str]) {
        let post = |verb: String, body: Value| {
            self.curl(&format!("-d '{body}' http://10.99.0.254:8055/{verb}"));
        };
        let (v6, v4): (Vec<&str>, Vec<&str>) = addresses.iter().partition(|it| it.contains(':'));
        for (kind, addresses) in [("aaaa", v6), ("a", v4)] {
            post(format!("clear-{kind}"), json!({"host": name}));
            if !addresses.is_empty() {
                post(format!("add-{kind}"), json!({"host": name, "addresses": addresses}));
            }
        }
    }

    /// Returns the file that clients of routes must trust.
    pub fn root(&self) -> String {
        self.file("root.pem")
    }

    pub fn orders(&self) -> usize {
        self.logged("Added order ")
    }

    /// Returns how often a text is in the log.
    pub fn logged(&self, text: &str) -> usize {
        fs::read_to_string(self.dir.join("log")).unwrap_or_default().matches(text).count()
    }

    /// Returns the path of a file. `server.pem` is the certificate of [`Self::DIRECTORY`].
    pub fn file(&self, name: &str) -> String {
        self.dir.join(name).display().to_string()
    }

    /// Writes `NAME.pem` and `NAME.key` for a subject such as `DNS:example.test`.
    pub fn self_signed(&self, name: &str, subject: &str) {
        let path = self.file(name);
        let script = format!(
            "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN={name} \
             -addext 'subjectAltName={subject}' -addext basicConstraints=CA:FALSE \
             -keyout {path}.key -out {path}.pem"
        );
        self.lab.outside(&script).ok();
    }

    /// Starts a server in the authority's directory and namespace.
    pub fn spawn(&mut self, line: &str) {
        let log = || File::options().append(true).create(true).open(self.dir.join("log"));
        let [out, err] = [log(), log()].map(|file| file.expect("the log can be written"));
        let script = format!("cd {} && exec {line}", self.dir.display());
        let child = self.lab.switch.command(&["sh", "-c", &script]).stdout(out).stderr(err).spawn();
        self.processes.push(ExternalProcess(child.expect("sh can be started")));
    }

    fn curl(&self, words: &str) {
        let dir = self.dir.display();
        let script = format!("cd {dir} && curl -fsS --noproxy '*' --cacert server.pem {words}");
        eventually("pebble answers (deploy/setup.sh test installs it)", TIMEOUT, || {
            self.lab.outside(&script).text()
        });
    }
}
