//! Containers of a host, as seen by their user.

use std::time::Duration;

use super::{
    TIMEOUT,
    command::{Output, weft_binary},
    host::Host,
    wait::eventually,
};

#[derive(Clone)]
pub struct Container<'a> {
    host: &'a Host,
    id: String,
}

impl Host {
    pub fn containers(&self, service: &str) -> Vec<Container<'_>> {
        let filter = format!("service={service}");
        let list = self.weft(&["ps", "--filter", &filter, "-q", "--no-trunc"]).ok();
        list.lines().map(|id| Container::new(self, id)).collect()
    }

    /// Waits until a service has exactly one container on this host, and returns it.
    #[track_caller]
    pub fn container(&self, service: &str) -> Container<'_> {
        eventually(&format!("{} has a container of {service}", self.name()), TIMEOUT, || {
            match <[Container<'_>; 1]>::try_from(self.containers(service)) {
                Ok([only]) => Ok(only),
                Err(other) => Err(format!("{} containers", other.len())),
            }
        })
    }

    pub fn container_named(&self, name: &str) -> Container<'_> {
        Container::new(self, name)
    }
}

impl<'a> Container<'a> {
    fn new(host: &'a Host, id: &str) -> Self {
        Self { host, id: id.to_owned() }
    }

    pub fn id(&self) -> &str {
        &self.id
    }

    /// Runs `weft exec CONTAINER ARGV`.
    pub fn exec(&self, argv: &[&str]) -> Output {
        let mut args = vec!["exec", self.id.as_str()];
        args.extend(argv);
        self.host.weft(&args)
    }

    /// Runs `weft exec CONTAINER sh -c SCRIPT`.
    pub fn sh(&self, script: &str) -> Output {
        self.exec(&["sh", "-c", script])
    }

    /// Returns the IPv4 addresses of a name, sorted.
    pub fn lookup(&self, name: &str) -> Result<Vec<String>, String> {
        self.lookup_type(name, "a")
    }

    /// Returns the addresses of a name with this record type (a, aaaa), sorted.
    pub fn lookup_type(&self, name: &str, kind: &str) -> Result<Vec<String>, String> {
        let output = self.sh(&format!("nslookup -type={kind} {name} 127.0.0.11 2>&1"));
        let answer = output.stdout.split_once("Name:").map(|(_, rest)| rest.to_owned());
        let answer = answer.ok_or_else(|| output.to_string())?;
        let mut found: Vec<String> = answer
            .lines()
            .filter_map(|line| line.trim().strip_prefix("Address"))
            .filter_map(|rest| rest.split_once(": ").map(|(_, address)| address.trim().to_owned()))
            .collect();
        found.sort();
        found.dedup();
        if found.is_empty() { Err(output.to_string()) } else { Ok(found) }
    }

    /// Checks that the name does not exist (NXDOMAIN). A missing response is an error.
    pub fn denied(&self, name: &str) -> Result<(), String> {
        let output = self.sh(&format!("nslookup -type=a {name} 127.0.0.11 2>&1"));
        let denied = output.stdout.contains("NXDOMAIN") && !output.stdout.contains("Name:");
        if denied { Ok(()) } else { Err(output.to_string()) }
    }

    /// Sends one ping and waits one second for the reply.
    pub fn ping(&self, target: &str) -> Result<String, String> {
        self.exec(&["ping", "-c1", "-W1", target]).text()
    }

    #[track_caller]
    pub fn pings(&self, target: &str) {
        eventually(&format!("{} pings {target}", self.id), TIMEOUT, || self.ping(target));
    }

    /// Connects to `peer serve` and returns its first line: its host name and the address it sees.
    pub fn tcp(&self, host: &str, port: u16) -> Result<String, String> {
        self.exec(&["peer", "tcp", host, &port.to_string()]).text()
    }

    /// Starts a program in the container without waiting for its end. It ends with the lab.
    pub fn spawn(&self, argv: &[&str]) -> std::process::Child {
        let program = weft_binary().display().to_string();
        let mut args = vec![program.as_str(), "exec", self.id.as_str()];
        args.extend(argv);
        let mut command = self.host.command(&args);
        command.stdout(std::process::Stdio::piped()).spawn().expect("weft can be started")
    }

    /// Sends a UDP packet to `peer serve` and returns the response.
    pub fn udp(&self, host: &str, port: u16) -> Result<String, String> {
        let output = self.exec(&["peer", "udp", host, &port.to_string(), "1"]);
        let text = output.text()?;
        if text.starts_with("none") { Err(output.to_string()) } else { Ok(text) }
    }

    /// Returns the IPv4 address in a network, as shown by `weft inspect`.
    pub fn address(&self, network: &str) -> Result<String, String> {
        let shown = self.host.weft(&["inspect", &self.id]);
        let value: serde_json::Value =
            serde_json::from_str(&shown.text()?).map_err(|error| format!("{error}: {shown}"))?;
        let address = &value[0]["NetworkSettings"]["Networks"][network]["IPAddress"];
        let address = address.as_str().ok_or_else(|| shown.to_string())?;
        Ok(address.to_owned())
    }

    /// Returns the ID of the first process, as seen by the host.
    pub fn pid(&self) -> Result<u64, String> {
        let shown = self.host.weft(&["inspect", "--format", "{{.State.Pid}}", &self.id]);
        shown.text()?.parse().map_err(|error| format!("{error}: {shown}"))
    }

    /// Waits until `look` succeeds, with a timeout in seconds.
    #[track_caller]
    pub fn eventually<T>(
        &self,
        what: &str,
        seconds: u64,
        mut look: impl FnMut(&Self) -> Result<T, String>,
    ) -> T {
        eventually(what, Duration::from_secs(seconds), || look(self))
    }
}
