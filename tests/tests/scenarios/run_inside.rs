//! Effects of flags inside of a container, exit codes, restarts and health.

use std::{fs, os::unix::fs::PermissionsExt as _};

use weft_tests::Lab;

use crate::publish::words;

const SOON: u64 = 20;
const SLEEP: &[&str] = &["sleep", "1000000"];

fn inspect(lab: &Lab, name: &str, template: &str) -> Result<String, String> {
    lab.host(1).weft(&["inspect", "--format", template, name]).text()
}

#[test]
fn containers_may_use_huge_pages_although_the_daemon_does_not() {
    let lab = Lab::alone("inside-pages", 1);
    let (host, read) = (lab.host(1), "grep THP_enabled");
    host.cli(&format!("run -d --name box {} sleep 1000", lab.image())).ok();
    host.sh(&format!("{read} /proc/{}/status", host.pid())).prints(&["\t0"]);
    let usual = host.sh(&format!("{read} /proc/self/status")).ok();
    for process in ["1", "self"] {
        assert_eq!(host.cli(&format!("exec box {read} /proc/{process}/status")).ok(), usual);
    }
}

#[test]
fn mounts_users_and_capabilities_take_effect() {
    let lab = Lab::alone("inside-rights", 1);
    let shared = lab.dir().join("shared");
    fs::create_dir(&shared).expect("the directory can be created");
    fs::set_permissions(&shared, fs::Permissions::from_mode(0o777))
        .expect("the test owns the directory");
    fs::write(shared.join("file"), "from the host\n").expect("the file can be written");
    let shared = shared.display().to_string();
    let (volume, readonly) = (format!("{shared}:/v"), format!("{shared}:/v:ro"));
    let bind = format!("type=bind,source={shared},target=/v,readonly");
    let caps = "grep CapEff /proc/self/status | cut -f2";
    let privileges = "grep NoNewPrivs /proc/self/status | cut -f2";
    let cases: &[(&[&str], &str, &str)] = &[
        (&["-v", &volume], "cat /v/file; echo x >/v/new; cat /v/new", "from the host\nx"),
        (&["-v", &readonly], "cat /v/new; touch /v/x 2>/dev/null || echo refused", "x\nrefused"),
        (&["--mount", &bind], "touch /v/x 2>/dev/null || echo refused", "refused"),
        (
            &["--tmpfs", "/t:size=1m,mode=1770"],
            "stat -c %a /t; df -k /t | tail -1 | awk '{print $2}'",
            "1770\n1024",
        ),
        (
            &["--mount", "type=tmpfs,target=/t,tmpfs-size=2m"],
            "df -k /t | tail -1 | awk '{print $2}'",
            "2048",
        ),
        (
            &["--read-only", "--tmpfs", "/t"],
            "touch /x 2>/dev/null || echo refused; touch /t/x && echo written",
            "refused\nwritten",
        ),
        (&["-u", "1000:1001"], "id -u; id -g", "1000\n1001"),
        (&["-u", "root"], "id -u", "0"),
        (&["-u", "7"], "id -u; id -g", "7\n0"),
        (&[], "umask", "0022"),
        (&[], privileges, "0"),
        (&["--security-opt", "no-new-privileges"], privileges, "1"),
        (
            &["-v", &volume, "--tmpfs", "/v/t"],
            "touch /v/t/x; ls /v/t /v/file",
            "/v/file\n\n/v/t:\nx",
        ),
        (&["-w", "/made/new"], "pwd", "/made/new"),
        (&["-e", "A=b c", "-e", "EMPTY="], "echo \"$A-$EMPTY-\"", "b c--"),
        (&["-h", "box"], "hostname", "box"),
        (&[], caps, "00000000a80425fb"),
        (&["--cap-drop", "ALL"], caps, "0000000000000000"),
        (&["--cap-drop", "ALL", "--cap-add", "NET_ADMIN"], caps, "0000000000001000"),
        (&["--cap-drop", "CHOWN"], "touch /x; chown 1 /x 2>/dev/null || echo refused", "refused"),
        (&["--cap-add", "NET_ADMIN"], "ip link set lo mtu 1000 && echo done", "done"),
        (&[], "ip link set lo mtu 1000 2>/dev/null || echo refused", "refused"),
        (&["--privileged"], "mount -t tmpfs x /tmp && echo mounted", "mounted"),
        (&[], "mount -t tmpfs x /tmp 2>/dev/null || echo refused", "refused"),
        (
            &["--sysctl", "net.ipv4.ip_default_ttl=42"],
            "cat /proc/sys/net/ipv4/ip_default_ttl",
            "42",
        ),
        (
            &["-m", "16m"],
            "cat /sys/fs/cgroup/memory/memory.limit_in_bytes 2>/dev/null || cat /sys/fs/cgroup/memory.max",
            "16777216",
        ),
        (
            &["--pids-limit", "20"],
            "cat /sys/fs/cgroup/pids/pids.max 2>/dev/null || cat /sys/fs/cgroup/pids.max",
            "20",
        ),
    ];
    let mut wrong = Vec::new();
    for (flags, script, wanted) in cases {
        let said = lab.try_run(&[&["--rm"], *flags].concat(), &["sh", "-c", script]);
        if said.text().as_deref() != Ok(*wanted) {
            wrong.push(format!("expected {wanted:?}: {said}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    lab.host(1).has_nothing_left("all containers");
}

#[test]
#[ignore = "soak: a further case"]
fn exit_codes_limits_and_init_work() {
    let lab = Lab::alone("inside-ends", 1);
    let host = lab.host(1);
    let codes: &[(&[&str], &[&str], i32)] = &[
        (&[], &["true"], 0),
        (&[], &["sh", "-c", "exit 7"], 7),
        (&[], &["sh", "-c", "kill -9 $$"], 0),
        (&["--init"], &["sh", "-c", "kill -9 $$"], 137),
        (&["--init"], &["sh", "-c", "kill -15 $$"], 143),
        (&["--init"], &["sh", "-c", "exit 9"], 9),
        (&[], &["nowhere"], 127),
        (&[], &["/etc"], 126),
        (&["--entrypoint", "nowhere"], &[], 127),
        (&["-m", "16m"], &["tail", "/dev/zero"], 137),
    ];
    for (flags, command, code) in codes {
        let said = lab.try_run(&[&["--rm"], *flags].concat(), command);
        assert_eq!(said.code, *code, "{said}");
    }
    host.has_nothing_left("ended containers");
    // With `--init`, the first process reaps orphaned processes.
    let zombies = "sh -c '(sleep 0.1 &)'; sleep 0.5; ps -o stat,comm | grep -c '^Z' || true";
    assert_eq!(lab.try_run(&["--rm", "--init"], &["sh", "-c", zombies]).ok(), "0");
    // The process limit stops a fork bomb.
    let forks = "for i in 1 2 3 4 5 6 7 8; do sleep 1 & done; wait";
    assert_ne!(lab.try_run(&["--rm", "--pids-limit", "5"], &["sh", "-c", forks]).code, 0);
    // The state shows that the container ran out of memory.
    lab.run("big", &["-m", "16m"], &["tail", "/dev/zero"]);
    host.comes_to("big", "Exited (137)");
    assert_eq!(
        inspect(&lab, "big", "{{.State.OOMKilled}} {{.State.ExitCode}}"),
        Ok("true 137".into())
    );
    // Exit codes of containers that handle SIGTERM and that are killed.
    lab.run("kind", &[], &["sh", "-c", "trap 'exit 3' TERM; while true; do sleep 0.05; done"]);
    lab.run("deaf", &[], SLEEP);
    host.cli("stop kind").ok();
    host.cli("stop -t 0 deaf").ok();
    host.comes_to("kind", "Exited (3)");
    host.comes_to("deaf", "Exited (137)");
    assert_eq!(host.cli("wait kind deaf").ok(), "3\n137");
}

#[test]
#[ignore = "soak: a further case"]
fn restarts_are_counted_and_delayed() {
    let lab = Lab::alone("inside-restarts", 1);
    let host = lab.host(1);
    // The output is the uptime of the machine in seconds.
    let note = |code: &str| format!("cut -d' ' -f1 /proc/uptime; exit {code}");
    lab.run("three", &["--restart", "on-failure:3"], &["sh", "-c", &note("5")]);
    lab.run("fine", &["--restart", "on-failure:3"], &["sh", "-c", &note("0")]);
    lab.run("never", &[], &["sh", "-c", &note("5")]);
    lab.run("always", &["--restart", "always"], &["sh", "-c", &note("0")]);
    host.comes_to("fine", "Exited (0)");
    host.comes_to("never", "Exited (5)");
    host.eventually("the container is restarted three times", SOON, |host| {
        let shown =
            inspect(&lab, "three", "{{.RestartCount}} {{.State.Status}} {{.State.ExitCode}}")?;
        let starts = host.cli("logs three").text()?.lines().count();
        if (shown.as_str(), starts) == ("3 exited 5", 4) { Ok(()) } else { Err(shown) }
    });
    for (name, count) in [("fine", "0"), ("never", "0")] {
        assert_eq!(inspect(&lab, name, "{{.RestartCount}}").as_deref(), Ok(count), "{name}");
    }
    let starts = host.eventually("the container has started five times", SOON, |host| {
        let logs = host.cli("logs always").text()?;
        let starts: Vec<f64> = logs.lines().map(|line| line.parse().expect("seconds")).collect();
        if starts.len() > 4 { Ok(starts) } else { Err(logs) }
    });
    // The delay is 100 ms at first and doubles each time.
    for (nth, pair) in starts.windows(2).enumerate() {
        let least = 0.1 * f64::from(1 << nth) - 0.02;
        assert!(pair[1] - pair[0] >= least, "restart {nth}: {starts:?}");
    }
    // A stopped container is not restarted. A manual start resets the count.
    host.cli("stop -t 0 always").ok();
    host.comes_to("always", "Exited");
    weft_tests::stays("the container stays stopped", std::time::Duration::from_secs(1), || {
        let now = host.status("always")?;
        if now.starts_with("Exited") { Ok(()) } else { Err(now) }
    });
    host.cli("start three").ok();
    host.eventually("the restart count starts again", SOON, |host| {
        let shown = inspect(&lab, "three", "{{.RestartCount}} {{.State.Status}}")?;
        let starts = host.cli("logs three").text()?.lines().count();
        if (shown.as_str(), starts) == ("3 exited", 8) { Ok(()) } else { Err(shown) }
    });
}

#[test]
#[ignore = "soak: a further case"]
fn health_checks_determine_the_health_status() {
    let lab = Lab::alone("inside-health", 1);
    let host = lab.host(1);
    let flags = [
        "--health-cmd",
        "echo checked; test -e /tmp/well",
        "--health-interval",
        "200ms",
        "--health-retries",
        "2",
    ];
    let web = lab.run("web", &flags, SLEEP);
    let slow = ["--health-cmd", "true", "--health-interval", "1h"];
    lab.run("slow", &slow, SLEEP);
    let health = |name: &str, wanted: &str| {
        host.eventually(&format!("{name} is {wanted}"), SOON, |host| {
            let listed = host.status(name)?;
            let shown = inspect(&lab, name, "{{.State.Health.Status}}")?;
            let said = if wanted == "starting" { "(health: starting)" } else { wanted };
            if shown == wanted && listed.contains(said) {
                Ok(())
            } else {
                Err(format!("{shown}: {listed}"))
            }
        });
    };
    health("slow", "starting");
    health("web", "unhealthy");
    let log = inspect(&lab, "web", "{{json .State.Health}}").expect("health");
    assert!(log.contains("checked") && log.contains("\"ExitCode\":1"), "{log}");
    web.sh("touch /tmp/well").ok();
    health("web", "healthy");
    assert_eq!(inspect(&lab, "web", "{{.State.Health.FailingStreak}}"), Ok("0".into()));
    // Health checks continue after a crash of the daemon.
    host.restart();
    health("web", "healthy");
    web.sh("rm /tmp/well").ok();
    health("web", "unhealthy");
    // Failures during the start period do not count.
    let flags = words(
        "--health-cmd false --health-interval 100ms --health-retries 1 \
         --health-start-period 1h",
    );
    lab.run("young", &flags, SLEEP);
    // Checks that time out leave no processes.
    let flags = [
        "--health-cmd",
        "sleep 1000; true",
        "--health-interval",
        "100ms",
        "--health-timeout",
        "100ms",
        "--health-retries",
        "4",
    ];
    let hung = lab.run("hung", &flags, SLEEP);
    health("hung", "unhealthy");
    let left = hung.sh("ps -o comm,args | grep -c '^sleep'").ok();
    assert!(left.parse::<u32>().is_ok_and(|count| count <= 2), "{left}");
    host.eventually("the health check has run several times", SOON, |_| {
        let log = inspect(&lab, "young", "{{len .State.Health.Log}}")?;
        if log.parse::<u32>().is_ok_and(|count| count >= 3) { Ok(()) } else { Err(log) }
    });
    health("young", "starting");
    host.cli("rm -f web slow young hung").ok();
    host.has_nothing_left("all containers");
}

#[test]
fn logs_keep_lines_of_partial_writes() {
    let lab = Lab::alone("inside-logs", 1);
    let host = lab.host(1);
    let script = "printf 'one\\ntwo\\n50%%...'; echo oops >&2; sleep 0.3; echo 100%; \
                  head -c 100000 /dev/zero | tr '\\0' x; echo; printf last";
    lab.run("talk", &[], &["sh", "-c", script]);
    host.comes_to("talk", "Exited (0)");
    let plain = host.cli("logs talk");
    let long = "x".repeat(100_000);
    assert_eq!(plain.stdout, format!("one\ntwo\n50%...100%\n{long}\nlast"));
    assert_eq!(plain.stderr, "oops\n");
    let timed = host.cli("logs -t talk").stdout;
    assert_eq!(timed.lines().count(), 5, "{timed:.300}");
    assert!(timed.lines().all(|line| line.starts_with("20") && line.matches("Z ").count() == 1));
    assert_eq!(host.cli("logs --tail 1 talk").stdout, "last");
    // The output of the next run starts on a new line.
    host.cli("start talk").ok();
    host.eventually("the log has the second run", SOON, |host| {
        let said = host.cli("logs talk").stdout;
        if said.contains("last\none\n") && said.ends_with("\nlast") {
            Ok(())
        } else {
            Err(format!("{} bytes", said.len()))
        }
    });
}

#[test]
fn host_network_has_the_hosts_name_and_lists_its_containers() {
    let lab = Lab::alone("inside-host", 1);
    let host = lab.host(1);
    let name = host.sh("hostname").ok();
    let both = "hostname; cat /etc/hostname";
    let said = lab.try_run(&["--rm", "--network", "host"], &["sh", "-c", both]).ok();
    assert_eq!(said, format!("{name}\n{name}"));
    let own = ["--rm", "--network", "host", "-h", "box"];
    assert_eq!(lab.try_run(&own, &["hostname"]).ok(), "box");
    for network in ["host", "none"] {
        lab.run(&format!("on-{network}"), &["--network", network], SLEEP);
        let names = "{{range .Containers}}{{.Name}} {{end}}";
        let listed = host.weft(&["network", "inspect", "--format", names, network]).ok();
        assert_eq!(listed.trim(), format!("on-{network}"));
    }
}
