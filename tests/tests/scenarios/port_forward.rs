//! `weft port-forward`.

use std::{
    fs::{self, File},
    io::{ErrorKind, Read as _, Write as _},
    net::{Shutdown, TcpStream},
    path::PathBuf,
    process::Child,
    thread,
};

use weft_tests::{Host, Lab, TIMEOUT, eventually, inside};

use crate::publish::{
    client::{Connection, tcp},
    connect, weft, words,
};

/// The running command.
pub struct Forwarder {
    process: Child,
    output: PathBuf,
}

impl Forwarder {
    #[track_caller]
    pub fn start(host: &Host, line: &str) -> Self {
        let argv = host.weft_argv(&words(&format!("port-forward {line}")));
        let output = host.log().with_extension("forward");
        let file = File::create(&output).expect("the lab's directory can be written");
        let mut command = host.command(&Vec::from_iter(argv.iter().map(String::as_str)));
        command.stdout(file.try_clone().expect("a descriptor")).stderr(file);
        let forwarder = Self { process: command.spawn().expect("the command starts"), output };
        forwarder.says("Forwarding 127.0.0.1:");
        forwarder
    }

    #[track_caller]
    fn says(&self, text: &str) {
        eventually(&format!("port-forward says: {text}"), TIMEOUT, || {
            let said = fs::read_to_string(&self.output).expect("the file exists");
            if said.contains(text) { Ok(()) } else { Err(said) }
        });
    }
}

impl Drop for Forwarder {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn open(pid: u32, port: u16) -> TcpStream {
    let stream = inside(pid, || TcpStream::connect(("127.0.0.1", port))).expect("the port is open");
    stream.set_read_timeout(Some(TIMEOUT)).expect("a socket");
    stream
}

#[test]
fn connections_reach_a_task_on_another_node_and_follow_its_successor() {
    let lab = Lab::cluster("forward", 1, 1);
    let (host, here) = (lab.host(1), lab.host(1).holder());
    let script = "mkdir -p /tmp/www; echo hidden >/tmp/www/index.html
                  httpd -p 127.0.0.1:81 -h /tmp/www; exec peer serve 80";
    lab.service("db", &words("--constraint node.hostname==n2"), &["sh", "-c", script]);
    weft(&lab, "port-forward nothing 80").refused(1, &["nothing"]);
    weft(&lab, "port-forward db 53/udp").refused(2, &["only TCP"]);
    weft(&lab, "port-forward db 2377:80").refused(1, &["cannot listen on 127.0.0.1:2377", "0:80"]);
    let dir = lab.dir().display();
    weft(&lab, &format!("cluster client-cert --role read eye --dir {dir}")).ok();
    let tls = format!("--tls-ca {dir}/ca.crt --tls-cert {dir}/eye.crt --tls-key {dir}/eye.key");
    weft(&lab, &format!("-H tcp://10.99.0.1:2377 {tls} port-forward db 80"))
        .refused(1, &["read-only"]);

    let forwarder = Forwarder::start(host, "db 8000:80 81 82");
    forwarder.says("Forwarding 127.0.0.1:8000 to port 80 of db.1 on n2");
    assert!(tcp(lab.outside_pid(), "10.99.0.1:8000").is_err(), "only loopback is open");
    host.eventually("a program on the task's loopback answers", 30, |host| {
        host.sh("busybox wget -qO- http://127.0.0.1:81/").is("hidden")
    });
    let refused = open(here, 82).read(&mut [0]).expect_err("the connection is reset");
    assert_eq!(refused.kind(), ErrorKind::ConnectionReset);
    forwarder.says("nothing listens on TCP port 82");

    // A client that reads nothing is stopped, and stops no other.
    let (mut stalled, line) = (open(here, 8000), [b"x".repeat(65_535), b"\n".to_vec()].concat());
    stalled.set_write_timeout(Some(std::time::Duration::from_secs(2))).expect("a socket");
    assert!((0..4096).any(|_| stalled.write_all(&line).is_err()), "256 MiB were buffered");
    let many =
        inside(here, || Vec::from_iter((0..140).map(|_| Connection::open("127.0.0.1:8000"))));
    for connection in many {
        connection.expect("a greeting").echo("one of many").expect("an answer");
    }
    drop(stalled);

    // The answer goes on after the client has finished sending.
    let (mut stream, sent, mut received) = (open(here, 8000), line.repeat(64), Vec::new());
    let mut writer = stream.try_clone().expect("a descriptor");
    thread::scope(|scope| {
        scope.spawn(|| writer.write_all(&sent).and_then(|()| writer.shutdown(Shutdown::Write)));
        stream.read_to_end(&mut received).expect("the task ends the connection");
    });
    assert!(received.ends_with(&sent), "{} of {} bytes", received.len(), sent.len());

    let mut old = connect(here, "127.0.0.1:8000");
    let moved = "--constraint-rm node.hostname==n2 --constraint-add node.hostname==n1";
    weft(&lab, &format!("service update {moved} db")).ok();
    assert!(old.echo("too late").is_err());
    assert_ne!(connect(here, "127.0.0.1:8000").greeting.task, old.greeting.task);
    forwarder.says("to port 81 of db.1");
}
