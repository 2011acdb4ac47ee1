//! Ports that are refused.

use weft_tests::Lab;

use super::{weft, words};

/// Flags of `service create`, exit code, and words of the error.
const FLAGS: &[(&str, i32, &[&str])] = &[
    ("-p 8080:81", 1, &["8080/tcp", "service web"]),
    ("-p published=8080,target=80,mode=host", 1, &["service web"]),
    ("-p 2377:80", 1, &["cluster itself"]),
    ("-p 4789:80/udp", 1, &["cluster itself"]),
    ("-p 81:80 -p 81:82", 1, &["81/tcp", "twice"]),
    ("-p 81:80/sctp", 1, &["tcp and udp"]),
    ("-p 81:80 --network host", 1, &["--network host"]),
    ("-p 1-1000:80 -p 1001-2000:80", 1, &["1024"]),
    ("--network ingress", 1, &["--publish"]),
    ("--drain-timeout 25h", 1, &["24h"]),
    ("-p target=80,protocol=udp,proxy-protocol=v2", 1, &["needs tcp"]),
    ("-p 70000:80", 2, &["65535"]),
    ("-p 1-65535:80", 2, &["1024"]),
    ("-p 81-83:80-81", 2, &["cannot map"]),
    ("-p published=81", 2, &["target"]),
    ("-p target=80,mode=mesh", 2, &["ingress or host"]),
    ("-p target=80,affinity=cookie", 2, &["client or none"]),
];

#[test]
fn bad_ports_are_refused_and_change_nothing() {
    let lab = Lab::cluster("publish-bad", 1, 0);
    lab.serve("web", &words("-p 8080:80"));
    for (flags, code, expected) in FLAGS {
        weft(&lab, &format!("service create -d {flags} {} true", lab.image()))
            .refused(*code, expected);
    }
    weft(&lab, "service update --publish-rm 8080 web").refused(1, &["target port"]);
    weft(&lab, "network create -d overlay --ingress second").refused(1, &["already"]);
    weft(&lab, "network create --ingress second").refused(1, &["overlay"]);
    assert_eq!(weft(&lab, "service ls --format {{.Name}},{{.Ports}}").ok(), "web,*:8080->80/tcp");
}
