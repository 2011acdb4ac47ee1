//! Path between containers of two hosts, and the measurements on it. The tools run in the network
//! namespaces of the containers, which is the same for all kinds of paths.

use std::{
    process::{Child, Command, Stdio},
    time::Duration,
};

use weft_tests::{Lab, Output, eventually};

use crate::cluster::PATIENCE;

/// Duration of a run in seconds, and of runs for comparison only.
const SECONDS: &str = "3";
const SHORT: &str = "2";
/// Seconds at the start of a run that are not counted, because the TCP window still grows.
const OMITTED: &str = "1";
/// Timeout of a client in seconds, in case it has lost its server.
const LIMIT: &str = "20";
/// Pings per run, and seconds between them.
const PINGS: &str = "100";
const PING_PAUSE: &str = "0.01";
/// Pings until a path counts as broken.
const TRIES: usize = 20;

/// A path from a container on host 2 to one on host 1.
pub struct Path<'a> {
    lab: &'a Lab,
    /// Process in the network namespace of each container, by host.
    pids: [u32; 2],
    target: String,
    server: Child,
}

impl<'a> Path<'a> {
    /// Starts a server on host 1, where the container has the address `target`.
    ///
    /// # Errors
    /// The last output of ping, if the path does not work.
    pub fn new(lab: &'a Lab, pids: [u32; 2], target: &str) -> Result<Self, String> {
        let server = command(lab, pids, 1, &["iperf3", "-s"])
            .stdout(Stdio::null())
            .spawn()
            .expect("iperf3 runs");
        let path = Self { lab, pids, target: target.to_owned(), server };
        path.answers()?;
        Ok(path)
    }

    fn answers(&self) -> Result<(), String> {
        let mut last = String::new();
        for _ in 0..TRIES {
            let said = self.run(&["ping", "-c", "1", "-W", "1", &self.target]);
            match said.text() {
                Ok(_) => return Ok(()),
                Err(text) => last = text,
            }
        }
        Err(last)
    }

    /// Returns the throughput of one TCP flow in bit/s.
    pub fn flow(&self) -> f64 {
        self.iperf(&["-t", SECONDS, "-O", OMITTED], rate)
    }

    /// Returns the throughput of `count` concurrent TCP flows in bit/s.
    pub fn flows(&self, count: &str) -> f64 {
        self.iperf(&["-P", count, "-t", SHORT, "-O", OMITTED], rate)
    }

    /// Returns the number of received UDP packets per second. They have `bytes` bytes and are sent
    /// at `rate` bit/s; 0 is unlimited.
    pub fn packets(&self, bytes: &str, rate: &str) -> f64 {
        let size: f64 = bytes.parse().expect("the size is a number");
        // No seconds are omitted, because iperf3 would still count their losses.
        self.iperf(&["-u", "-l", bytes, "-b", rate, "-t", SHORT], |text| {
            let value: serde_json::Value =
                serde_json::from_str(text).map_err(|error| error.to_string())?;
            let sum = &value["end"]["sum_received"];
            let [bytes, seconds] =
                ["bytes", "seconds"].map(|name| sum[name].as_f64().ok_or_else(|| text.to_owned()));
            Ok(bytes? / size / seconds?)
        })
    }

    fn iperf<T>(&self, more: &[&str], read: impl Fn(&str) -> Result<T, String>) -> T {
        let mut argv = vec!["timeout", LIMIT, "iperf3", "-J", "-c", &self.target];
        argv.extend(more);
        eventually("iperf3 succeeds", PATIENCE, || read(&self.run(&argv).text()?))
    }

    /// Returns the median round-trip time of pings on an idle path.
    pub fn round_trip(&self) -> Duration {
        let argv = ["ping", "-n", "-c", PINGS, "-i", PING_PAUSE, &self.target];
        eventually("pings are answered", PATIENCE, || {
            let text = self.run(&argv).text()?;
            // "64 bytes from 10.81.1.2: icmp_seq=1 ttl=62 time=0.101 ms"
            let times = text.lines().filter_map(|line| {
                let (_, time) = line.split_once("time=")?;
                time.strip_suffix(" ms")?.parse::<f64>().ok()
            });
            let mut times: Vec<f64> = times.collect();
            times.sort_by(f64::total_cmp);
            let middle = times.get(times.len() / 2).ok_or(text)?;
            Ok(Duration::from_secs_f64(middle / 1e3))
        })
    }

    fn run(&self, argv: &[&str]) -> Output {
        Output::of(&mut command(self.lab, self.pids, 2, argv), argv)
    }
}

impl Drop for Path<'_> {
    fn drop(&mut self) {
        let _ = self.server.kill();
        let _ = self.server.wait();
    }
}

/// Returns a command that runs in the network namespace of the container on a host.
fn command(lab: &Lab, pids: [u32; 2], host: usize, argv: &[&str]) -> Command {
    let pid = pids[host - 1].to_string();
    let mut words = vec!["nsenter", "-t", &pid, "-n", "--"];
    words.extend(argv);
    lab.host(host).command(&words)
}

/// Reads the received bit/s from the JSON output of iperf3.
fn rate(text: &str) -> Result<f64, String> {
    let value: serde_json::Value = serde_json::from_str(text).map_err(|error| error.to_string())?;
    value["end"]["sum_received"]["bits_per_second"].as_f64().ok_or_else(|| text.to_owned())
}
