//! The guide on rules takes the shop from open to closed, under its customers' requests.

use std::{net::TcpStream, time::Duration};

use regex::Regex;
use weft_tests::{TIMEOUT, eventually, inside, weft_binary};

use crate::{
    events::Event,
    shop::{FILES, Service},
    storm::{MONITOR, Storm},
};

const GUIDE: &str = include_str!("../../../docs/guides/policies.md");

#[test]
#[ignore = "soak: runs real servers under load"]
fn guide_closes_the_shop_without_a_lost_request() {
    let mut storm = Storm::new("closing".to_owned());
    let (shop, program) = (&storm.shop, weft_binary().with_file_name(""));
    let sh = |line: &str| {
        let script = format!(
            "cd {}; PATH={}:$PATH; exec 2>&1; {line}; true",
            shop.lab.dir().display(),
            program.display()
        );
        shop.with_variables(&storm.tags, MONITOR, vec!["sh".into(), "-c".into(), script]).ok()
    };
    sh(&format!("cp {FILES}/* ."));
    let (host, shell) = shop
        .lab
        .hosts()
        .find_map(|host| Some((host, host.containers("shop_proxy").pop()?)))
        .unwrap();
    let (pid, app) = (
        shell.pid().unwrap() as u32,
        sh("weft exec shop_proxy busybox nslookup -type=a app | sed -n 's/^Address: //p'"),
    );
    // Its test packets are no flows of the shop.
    host.cli("doctor");
    let unused = [
        format!("{app}:22"),
        "10.99.0.254:5000".into(),
        "10.99.0.1:2377".into(),
        "10.99.0.2:2377".into(),
        format!("{}:80", host.ip()),
    ];

    let variable =
        Regex::new(r"(?i)(less than a|about a|\d+) (second|minute)s? ago|\b\d+  +|\s+").unwrap();
    let blocks = GUIDE.split("```console\n").skip(1).map(|it| it.split("```").next().unwrap());
    let steps = Vec::from_iter(
        blocks.flat_map(|it| it.split("$ ").skip(1)).map(|it| it.split_once('\n').unwrap()),
    );
    assert!(steps.len() > 6);
    for (command, shown) in steps {
        eventually(command, TIMEOUT, || {
            let printed = sh(command);
            let [seen, shown] =
                [&*printed, shown].map(|it| variable.replace_all(it, "").into_owned());
            let is_same = shown
                .strip_suffix("...")
                .map_or(seen == shown, |start| seen.starts_with(start) && !seen.contains("error"));
            if is_same { Ok(()) } else { Err(printed) }
        });
        storm.recover(&[]);
    }
    let reaches = |to: &str| {
        inside(pid, || {
            TcpStream::connect_timeout(&to.parse().unwrap(), Duration::from_secs(1))
                .map(drop)
                .map_err(|it| it.kind())
        })
    };
    assert_eq!(reaches(&format!("{app}:8000")), Ok(()));
    unused.iter().for_each(|to| assert_eq!(reaches(to), Err(std::io::ErrorKind::TimedOut), "{to}"));
    let doctor = host.cli("doctor");
    assert!(!doctor.stdout.contains("was not forwarded"), "{doctor}");
    storm.play(Event::Drain(crate::events::Target::Runs(Service::App)));
    storm.finish();
}
