//! Members of databases that replicate themselves: their stops, places, addresses and primary.

use std::{
    io::{BufRead as _, BufReader, ErrorKind, Write as _},
    net::TcpStream,
};

use weft_tests::{Lab, TIMEOUT, eventually, inside};

use crate::secrets::shell;

const MEMBERS: &str = "--network back,alias=writer --hostname m{{.Task.Slot}} \
    --mount src=data{{.Task.Slot}},dst=/data --update-monitor 100ms --replicas 3";

fn database(name: &str, workers: usize, flags: &[&str]) -> Lab {
    let lab = Lab::cluster(name, 1, workers);
    lab.network("back", "10.20.0.0/24");
    lab.serve("db", &[&Vec::from_iter(MEMBERS.split_whitespace()), flags].concat());
    lab
}

/// Connects from the network namespace of a process, once the address leads to this member.
#[track_caller]
fn connect(pid: u32, address: &str, member: &str) -> BufReader<TcpStream> {
    eventually(&format!("{address} leads to {member}"), TIMEOUT, || {
        let mut greeting = String::new();
        let connection = inside(pid, || TcpStream::connect(address)).and_then(|stream| {
            stream.set_read_timeout(Some(TIMEOUT))?;
            let mut lines = BufReader::new(stream);
            lines.read_line(&mut greeting).map(|_| lines)
        });
        let lines = connection.map_err(|error| error.to_string())?;
        if greeting.starts_with(member) { Ok(lines) } else { Err(greeting) }
    })
}

#[test]
#[ignore = "soak: a further case"]
fn members_wait_for_each_other_keep_their_addresses_and_are_spread_again() {
    let lab = database("members", 2, &[]);
    let sh = |script: &str| shell(&lab, 1, script);
    let addresses = "for slot in 1 2 3; do weft exec db.$slot sh -c 'hostname -i; ip -4 -o addr show eth0 | grep -o \"inet [^ ]*\"'; done";
    let before = sh(addresses).ok();
    let first = lab.host(1).container("db");
    let third = first.lookup("3.db").unwrap();

    lab.host(3).lose_power();
    eventually("n3 is down", TIMEOUT, || sh("weft node ls").has("Down"));
    let wait = "is not stopped while db.3 is on n3, which is down";
    sh("weft node drain --plan n2").warns(&[wait, "db.1 and db.2 will share n1"]);
    sh("weft volume backup --stop -o saved.tar data1").refused(1, &[wait]);
    sh("weft service update -d --env-add RELEASE=2 db").warns(&[wait, "--update-parallelism 2"]);
    eventually("the wait is shown", TIMEOUT, || sh("weft top").has(wait));
    assert_eq!(first.lookup("3.db").unwrap(), third);
    assert_eq!(first.lookup("m3").unwrap(), third);

    lab.host(3).start();
    eventually("the update goes on", TIMEOUT * 2, || {
        sh("weft service inspect -f {{.UpdateStatus.State}} db").is("completed")
    });
    assert_eq!(sh(addresses).ok(), before);

    sh("weft node drain n2; weft node update --availability active n2").ok();
    sh("weft top").prints(&["db.1 and db.2 share n1, while n2 has no member"]);
    sh("weft service rebalance db").warns(&["rebalance --volumes db"]);
    sh("weft service rebalance --volumes db").prints(&["data2  n1 -> n2"]);
    assert_eq!(sh(addresses).ok(), before);
    sh("weft exec db.3 peer tcp 2.db 80").prints(&["m2 "]);
    eventually("no problem is left", TIMEOUT, || sh("weft top").has("are healthy"));
}

#[test]
#[ignore = "soak: a further case"]
fn backup_stops_no_member_while_the_managers_are_away() {
    let lab = database("unasked", 1, &[]);
    lab.serve("wiki", &["--mount", "src=pages,dst=/data", "--constraint", "node.hostname==n2"]);
    lab.host(1).lose_power();
    let backup = |args: &str| shell(&lab, 2, &format!("weft volume backup --stop {args}"));
    // Each of them waits ten seconds for the managers.
    std::thread::scope(|scope| {
        scope.spawn(|| backup("-o pages.tar pages").warns(&["could not be asked"]));
        backup("-o data.tar data2").refused(1, &["db.2 is not stopped", "--force"]);
    });
    backup("--force -o data.tar data2").warns(&["could not be asked", "db.2 was stopped"]);
}

#[test]
#[ignore = "soak: a further case"]
fn primary_on_a_silent_node_is_named() {
    let lab = database("silent-primary", 1, &["--primary-cmd", "test -e /data/leads"]);
    let sh = |script: &str| shell(&lab, 1, script);
    sh("weft exec db.2 touch /data/leads").ok();
    eventually("db.2 leads", TIMEOUT, || sh("weft service ps db").has("(primary)"));
    lab.host(2).kill9();
    eventually("top names its node", TIMEOUT, || {
        sh("weft top").has("the primary db.2 is on n2, which does not answer")
    });
}

#[test]
fn alias_and_port_follow_the_primary_and_end_the_connections_to_the_former_one() {
    let flags =
        ["-p", "8080:80", "--primary-alias", "writer", "--primary-cmd", "test -e /data/leads"];
    let lab = database("primary", 1, &flags);
    let sh = |script: &str| shell(&lab, 1, script);
    let client = &lab.clients("back")[0];
    sh("weft top").prints(&["no task passes the primary check"]);
    assert!(client.tcp("writer", 80).is_err());
    assert_eq!(client.lookup("db").unwrap().len(), 3);

    let vip = format!("{}:80", client.lookup("writer").unwrap()[0]);
    let pid = u32::try_from(client.pid().unwrap()).unwrap();
    let lead_to =
        |member| [connect(pid, &vip, member), connect(lab.outside_pid(), "10.99.0.1:8080", member)];
    sh("weft exec db.2 touch /data/leads").ok();
    let connections = lead_to("m2");
    for _ in 0..6 {
        assert!(client.tcp("writer", 80).unwrap().starts_with("m2"));
    }
    sh("weft exec db.1 touch /data/leads; weft exec db.2 rm /data/leads").ok();
    for mut connection in connections {
        let end = connection.read_line(&mut String::new()).unwrap_err().kind();
        assert!(matches!(end, ErrorKind::ConnectionReset | ErrorKind::ConnectionAborted), "{end}");
    }
    let connections = lead_to("m1");
    sh("weft service update --primary-cmd 'test -e /data/typo' db")
        .refused(1, &["rolled back", "fails in the primary"]);
    for mut connection in connections {
        connection.get_mut().write_all(b"echo\n").unwrap();
        assert_eq!(connection.lines().next().unwrap().unwrap(), "echo");
    }
    sh("weft service ps db | grep '(primary)'").prints(&["db.1"]);

    sh("weft service update --endpoint-mode dnsrr db").refused(1, &["needs a virtual address"]);
    sh("weft service update --primary-alias other db").refused(1, &["is no alias"]);
    sh("weft service update --primary-cmd '' db").ok();
    lead_to("m3");
}
