//! Malformed arguments have a specific error, and never reach the daemon.

use std::ffi::OsString;

use weft_cli::parse::{ParseError, read, usage_code, usage_message};

use crate::fake::Daemon;

/// Arguments, and text that the error must contain.
type Case = (&'static str, &'static [&'static str]);

/// Malformed flags of `weft run`, which precede the image and the command. The exit code is 125, as
/// for all failures that are not those of the command itself.
const RUN_USAGE: &[Case] = &[
    ("--nonsense", &["--nonsense"]),
    ("--restart sometimes", &["sometimes", "on-failure"]),
    ("--restart on-failure:x", &["on-failure:x"]),
    ("--restart on-failure:-1", &["on-failure:-1"]),
    ("--restart always:3", &["always:3"]),
    ("--network container:", &["container name"]),
    ("--network shop --ip banana", &["banana", "IPv4"]),
    ("--network shop --ip fd00::9", &["fd00::9", "IPv4"]),
    ("--network shop --ip6 10.20.0.9", &["10.20.0.9", "IPv6"]),
    ("--network shop --mac-address banana", &["banana", "MAC"]),
    ("--network shop --mac-address 01:00:5e:00:00:01", &["01:00:5e:00:00:01", "unicast"]),
    ("--network shop --mac-address 00:00:00:00:00:00", &["unicast"]),
    ("--link :", &["NAME:ALIAS"]),
    ("-p banana", &["banana", "65535"]),
    ("-p 80:banana", &["banana"]),
    ("-p 0", &["\"0\""]),
    ("-p 80:0", &["\"0\""]),
    ("-p 65536:80", &["65536"]),
    ("-p 80:65536", &["65536"]),
    ("-p -1:80", &["-1:80"]),
    ("-p 80:80/icmp", &["icmp"]),
    ("-p 8000-8010:80-81", &["11 host ports", "2 container ports"]),
    ("-p 8010-8000:80", &["before the start"]),
    ("-p 1.2.3:80:80", &["1.2.3"]),
    ("-p 300.2.3.4:80:80", &["300.2.3.4"]),
    ("-p [::1:80:80", &["[::1:80:80"]),
    ("--expose banana", &["banana"]),
    ("--expose 0", &["\"0\""]),
    ("--expose 70000", &["70000"]),
    ("--expose 92-91", &["92-91"]),
    ("--expose 80/icmp", &["icmp"]),
    ("--add-host banana", &["NAME:IP"]),
    ("--add-host a:banana", &["banana"]),
    ("--dns banana", &["banana"]),
    ("-e =x", &["--env", "name before `=` is empty"]),
    ("-e A\u{200b}=x", &["--env", "U+200B"]),
    ("-l =x", &["empty"]),
    ("--stop-signal NONSENSE", &["NONSENSE"]),
    ("--stop-signal 99", &["1 to 64"]),
    ("--stop-timeout banana", &["banana"]),
    ("-m banana", &["banana", "512m"]),
    ("-m -1", &["-1"]),
    ("--cpus banana", &["banana", "0.5"]),
    ("--cpus -1", &["-1"]),
    ("--pids-limit banana", &["banana"]),
    ("-v /tmp:relative", &["absolute"]),
    ("-v a/b:/x", &["a/b", "letters, digits"]),
    ("--mount type=volume,source=a/b,target=/x", &["a/b", "letters, digits"]),
    ("--pull banana", &["missing, always, never"]),
    ("--ulimit banana", &["banana"]),
    ("--device dev/null", &["dev/null"]),
    ("--mount type=bind,target=/x", &["source"]),
    ("--mount type=bind,source=/tmp", &["target"]),
    ("--mount type=tmpfs,source=/tmp,target=/x", &["no source"]),
    ("--mount type=tmpfs,target=/x,tmpfs-size=banana", &["512m"]),
    ("--tmpfs relative", &["absolute"]),
    ("--tmpfs /x:size=banana", &["512m"]),
    ("--sysctl banana", &["K=V"]),
    ("--health-cmd true --health-interval banana", &["banana", "10s"]),
    ("--health-cmd true --health-retries -1", &["-1"]),
    ("--health-cmd true --no-healthcheck", &["--no-healthcheck"]),
];

#[tokio::test]
async fn malformed_flags_of_run_are_refused() {
    let daemon = Daemon::start();
    for (flags, says) in RUN_USAGE {
        let line = format!("run {flags} rootfs:/srv true");
        let argv = Vec::from_iter(["weft"].into_iter().chain(line.split(' ')).map(OsString::from));
        let (code, error) = match read(&argv, std::convert::identity) {
            Err(ParseError::Clap(command, error)) => {
                (usage_code(&command), usage_message(&command, &error))
            }
            Ok(_) | Err(ParseError::Unsupported(_)) => {
                let found = daemon.run(&line).await;
                assert_eq!(found.out, "", "{line}");
                (found.code, found.err)
            }
        };
        assert_eq!(code, 125, "{line}: {error}");
        assert!(error.starts_with("error: "), "{line}: {error}");
        for part in *says {
            assert!(error.to_lowercase().contains(&part.to_lowercase()), "{line}: {error}");
        }
    }
    assert_eq!(daemon.fake.state().operations, Vec::<String>::new());
}
