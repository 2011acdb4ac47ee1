//! One probe runs in containers of Docker and of Weft. Both must print the same, except for the
//! differences in docs/reference/containers.md.

mod differences;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use weft_tests::{ARCHITECTURE, Docker, Lab, Output};

use differences::DIFFERENCES;

const IMAGE: &str = "probe:1";
const SOURCES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/scenarios/like_docker");

/// Flags of `run`. Docker 20.10 cannot start a privileged container on a machine that lacks any
/// capability, so one line asks for most parts of `--privileged` singly.
const RUNS: [&str; 9] = [
    "",
    "-t -u app",
    "-i -u 99:98 --group-add 5 --cap-drop ALL -h a.example --add-host b:10.1.1.1 --dns 10.1.1.2",
    "--read-only --tmpfs /run --mount type=tmpfs,target=/work -v DIR:/new/a:ro -w /new/b",
    "-m 64m --cpus 0.5 --pids-limit 99 --shm-size 1m --ulimit nofile=100:200",
    "--cap-add SYS_ADMIN --cap-add NET_ADMIN --security-opt seccomp=unconfined \
     --security-opt systempaths=unconfined --device /dev/null:/dev/net/other",
    "--network host --ipc host",
    "--network none --init",
    "-v DIR:/dev",
];
const EXECS: [&str; 2] = ["", "-t -u app"];

/// Returns the values that the probe has printed, by key.
fn findings(output: &Output) -> BTreeMap<String, String> {
    let mut all = BTreeMap::<String, String>::new();
    for line in output.ok().lines() {
        let (key, value) = line.split_once('=').unwrap_or((line, ""));
        all.entry(key.to_owned()).or_default().push_str(value.trim());
    }
    assert!(all.contains_key("process CapEff") && all.contains_key("mount /"), "{output}");
    all
}

#[test]
fn containers_look_from_inside_as_under_docker() {
    let lab = Lab::alone("like-docker", 2);
    let (host, docker) = (lab.host(1), Docker::start_with_network(lab.host(2)));
    // The root is private, like that of any archive of a temporary directory.
    let script = format!(
        "mkdir -m 700 root; cd root; mkdir -m 755 bin etc run; install -d -m 750 -o 7 work
         cp /bin/busybox bin; bin/busybox --install bin; install {SOURCES}/probe.sh bin/probe
         gcc -static -o bin/calls {SOURCES}/calls.c
         printf 'root:x:0:0::/root:/bin/sh\\napp:x:7:7::/home/app:/bin/sh\\n' >etc/passwd
         printf 'root:x:0:\\napp:x:7:\\nwheel:x:10:root,app\\n' >etc/group
         tar -cf ../0.tar .; cd .."
    );
    let archive = lab.build_image(IMAGE, ARCHITECTURE, &script).display().to_string();
    let dir = lab.dir().join("devices").display().to_string();
    lab.outside(&format!(
        "mkdir {dir}; mknod -m 666 {dir}/null c 1 3; ln -s /proc/self/fd {dir}/fd"
    ))
    .ok();
    let both = |line: &str| {
        let line = line.replace("DIR", &dir);
        let args: Vec<&str> = line.split_whitespace().collect();
        [docker.run(&args), host.weft(&args)]
    };
    for line in [
        format!("load -i {archive}"),
        "network create own".to_owned(),
        format!("run -d --name main --network own -e A=b --oom-score-adj 5 {IMAGE}"),
    ] {
        both(&line).iter().for_each(|output| drop(output.ok()));
    }

    let runs = RUNS.map(|flags| format!("run --rm {flags} {IMAGE} probe"));
    let execs = EXECS.map(|flags| format!("exec {flags} main probe"));
    let mut undocumented = Vec::new();
    for line in runs.iter().chain(&execs) {
        let [theirs, ours] = both(line).map(|output| findings(&output));
        for key in BTreeSet::from_iter(theirs.keys().chain(ours.keys())) {
            let [docker, weft] =
                [&theirs, &ours].map(|all| all.get(key).map_or("", String::as_str));
            if docker != weft && !DIFFERENCES.iter().any(|it| (it.explains)(key, docker, weft)) {
                undocumented.push(format!("{line}: {key}: Docker {docker:?}, Weft {weft:?}"));
            }
        }
    }
    let edit = "cd /etc; for file in hosts hostname resolv.conf; do echo '#edit' >>$file; done";
    docker.run(&["exec", "main", "sh", "-c", edit]).ok();
    host.weft(&["exec", "main", "sh", "-c", edit]).ok();
    both("restart -t 0 main");
    let files = both("exec main cat /etc/hosts /etc/hostname /etc/resolv.conf");
    let changes = both("diff main");
    both("rm -f main");
    assert!(undocumented.is_empty(), "{}", undocumented.join("\n"));
    assert!(files.iter().all(|text| !text.ok().contains("#edit")), "{}", files[1]);
    assert!(!changes[1].ok().contains("dockerenv") && !changes[1].ok().contains("mtab"));
    assert_eq!(fs::read_dir(&dir).expect("it exists").count(), 2, "files were added to /dev");
}

#[test]
fn the_manual_has_each_difference() {
    let page = include_str!("../../../docs/reference/containers.md");
    for difference in DIFFERENCES {
        assert!(page.contains(&format!("\n| {} |", difference.row)), "{}", difference.row);
    }
}
