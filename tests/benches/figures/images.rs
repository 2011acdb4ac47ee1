//! Pull and load of an image with 30 layers, the bytes that a cluster reads from the registry, and
//! the start of containers from the image.

use std::{fs, path::Path, thread, time::Duration, time::Instant};

use weft_tests::{ARCHITECTURE, Docker, Host, Lab, Output, eventually};

use crate::{cluster::PATIENCE, figure::Bench, image, report::Row, stats::Sample};

const ROUNDS: usize = 3;
const STARTS: usize = 15;
const NODES: usize = 4;
const NAME: &str = "10.99.0.254:5000/bench:1";
/// Unit of the processor times in /proc, per second.
const TICKS: f64 = 100.0;
/// Time after which Weft has begun to sync a new image.
const SYNC_BEGUN: Duration = Duration::from_millis(1500);
/// Packs busybox, and 29 layers with a fixed sample of this machine's files: 393 MB in all.
const LAYERS: &str = r#"
    mkdir bin; cp /bin/busybox bin; bin/busybox --install bin; tar -cf 0.tar bin
    find /usr/bin /usr/lib /usr/share -type f -size +3 -size -8M -printf '%s\t%p\n' | sort |
      shuf --random-source /bin/busybox | awk '(sum += $1) < 391e6' | sort -k 2 |
      awk -F '\t' '{ sum += $1; print substr($2, 2) > ("list" (1 + int(sum * 29 / 391e6))) }'
    for list in list*; do tar -C / --verbatim-files-from -T $PWD/$list -cf ${list#list}.tar; done"#;

/// Weft or Docker, with its times in seconds.
struct Engine<'a> {
    cli: Box<dyn Fn(&[&str]) -> Output + 'a>,
    pid: u32,
    times: Times,
}

#[derive(Clone, Default)]
struct Times {
    pull: Sample,
    cpu: Sample,
    load: Sample,
}

pub fn run(bench: &Bench) {
    let lab = Lab::new("bench-images", NODES);
    for host in lab.hosts() {
        mount_disk(host, &host.state_dir());
        host.runs(&image::release());
        host.start_with(&["--insecure-registry", "10.99.0.0/24"]);
        eventually("the daemon responds", PATIENCE, || host.weft(&["info"]).text());
    }
    let (host, registry) = (lab.host(1), lab.registry(5000));
    let archive = lab.build_image(NAME, ARCHITECTURE, LAYERS).display().to_string();
    eprintln!("the image is built");
    host.weft(&["load", "-i", &archive]).ok();
    host.weft(&["push", NAME]).ok();
    let size = host.weft(&["images", "--format", "{{.Size}}"]).ok();
    settle(&lab);
    let (mut named, mut directory) = (Sample::default(), Sample::default());
    for _ in 0..STARTS {
        named.add(start(host, NAME));
        directory.add(start(host, &lab.image()));
    }
    host.weft(&["rmi", NAME]).ok();

    let (first, later) = starts_after_pull(&lab);
    let once = registry.bytes_sent() / ROUNDS as u64;
    eprintln!("the starts are measured");
    let (ours, peer) = transfers(bench, &lab, &archive);
    eprintln!("pulls and loads are measured");
    let before = registry.bytes_sent();
    lab.found(1, NODES - 1);
    host.weft(&["service", "create", "--name", "all", "--mode", "global", NAME]).ok();
    let [all, once] =
        [registry.bytes_sent() - before, once].map(|bytes| Sample::from_iter([bytes as f64 / 1e6]));

    let rows = [
        Row::ratio("`pull`", "s", &ours.pull, &peer.pull),
        Row::ratio("`pull`, processor time of the daemon", "s", &ours.cpu, &peer.cpu),
        Row::ratio("`load`", "s", &ours.load, &peer.load),
        Row::ratio("sent by the registry to four nodes, against one pull", "MB", &all, &once),
        Row::ratio("`run --rm IMAGE true`, against `rootfs:`", "ms", &named, &directory),
        Row::ratio("the same right after a pull, against later", "ms", &first, &later),
    ];
    let note = format!(
        "{ROUNDS} pulls and loads and {STARTS} starts, in turns. The image has 30 layers with {size} of this machine's \
         files. Both engines return before the image is synced to the disk; the processor time includes Weft's sync."
    );
    bench.page.put("images", "Docker, or as named", &rows, &[note]);
}

/// Returns the times of Weft and of Docker.
fn transfers(bench: &Bench, lab: &Lab, archive: &str) -> (Times, Times) {
    let host = lab.host(1);
    mount_disk(host, &Docker::dir(host));
    let docker = bench.with_peer().then(|| Docker::start(host));
    let engine = |cli, pid| Engine { cli, pid, times: Times::default() };
    let mut engines = vec![engine(Box::new(|args: &[&str]| host.weft(args)), host.pid())];
    if let Some(docker) = &docker {
        engines.push(engine(Box::new(|args: &[&str]| docker.run(args)), docker.pid()));
    }
    for _ in 0..ROUNDS {
        for Engine { cli, pid, times } in &mut engines {
            let before = cpu_time(*pid);
            times.pull.add(seconds(|| cli(&["pull", "-q", NAME])));
            settle(lab);
            times.cpu.add(cpu_time(*pid) - before);
            cli(&["rmi", NAME]).ok();
            times.load.add(seconds(|| cli(&["load", "-q", "-i", archive])));
            cli(&["rmi", NAME]).ok();
        }
    }
    let times = |index: usize| engines.get(index).map(|one| one.times.clone()).unwrap_or_default();
    (times(0), times(1))
}

/// Returns the times of the first container after a pull, and of one after the sync.
fn starts_after_pull(lab: &Lab) -> (Sample, Sample) {
    let (host, mut first, mut later) = (lab.host(1), Sample::default(), Sample::default());
    for _ in 0..ROUNDS {
        host.weft(&["pull", "-q", NAME]).ok();
        first.add(start(host, NAME));
        settle(lab);
        later.add(start(host, NAME));
        host.weft(&["rmi", NAME]).ok();
    }
    (first, later)
}

/// Mounts a new file system, so that a sync covers no files of other programs, and the mount options
/// of this machine do not matter: with `discard`, removing an image can take minutes.
fn mount_disk(host: &Host, dir: &Path) {
    let script = "mkdir -p $D; truncate -s 2g $D.img; mkfs.ext4 -q $D.img; mount -o loop $D.img $D";
    host.sh(&format!("D={}; {script}", dir.display())).ok();
}

/// Waits until the disk has written everything.
fn settle(lab: &Lab) {
    thread::sleep(SYNC_BEGUN);
    let host = lab.host(1);
    for dir in [host.state_dir(), Docker::dir(host)].iter().filter(|dir| dir.exists()) {
        host.run(&["sync", "-f", &dir.display().to_string()]).ok();
    }
}

/// Returns the milliseconds of a container that does nothing. The tmpfs replaces the image's volume,
/// which a directory does not have.
fn start(host: &Host, image: &str) -> f64 {
    1e3 * seconds(|| host.weft(&["run", "--rm", "--tmpfs", "/data", image, "true"]))
}

fn seconds(command: impl FnOnce() -> Output) -> f64 {
    let start = Instant::now();
    command().ok();
    start.elapsed().as_secs_f64()
}

/// Returns the processor time of a process and of its ended children, in seconds.
fn cpu_time(pid: u32) -> f64 {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).expect("the daemon runs");
    // Fields 14 to 17 of proc_pid_stat(5).
    let ticks = stat.split(' ').skip(13).take(4).filter_map(|field| field.parse::<f64>().ok());
    ticks.sum::<f64>() / TICKS
}
