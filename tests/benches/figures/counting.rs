//! The cost of recording flows, against a cluster with `flows = false`.

use std::{
    net::{TcpListener, TcpStream, UdpSocket},
    time::Instant,
};

use weft_tests::{Lab, inside};

use crate::{figure::Bench, flow, image, ours::Ours, report::Row, stats::Sample, stream};

const RUNS: usize = 101;
const PORT: u16 = 7;

/// Returns thousands of calls a second.
fn rate(count: u32, mut work: impl FnMut() -> std::io::Result<()>) -> f64 {
    let start = Instant::now();
    (0..count).for_each(|_| work().expect("the path works"));
    f64::from(count) / start.elapsed().as_secs_f64() / 1e3
}

pub fn run(bench: &Bench) {
    let uncounted =
        Ours::daemons_in(image::release(), Lab::new("bench-uncounted", 2), &["--flows=false"]);
    uncounted.join(1);
    let clusters = [bench.ours("bench-counted", 1, 1), Box::new(uncounted)];
    let streams = clusters.each_ref().map(|it| flow::prepare(&**it, 0));
    let bulk = stream::compare(&streams.each_ref());
    let ends = clusters.each_ref().map(|it| {
        let to = (
            it.address(1, "flow0", "10.31.0.").parse::<std::net::IpAddr>().expect("an address"),
            PORT,
        );
        let servers =
            inside(it.pid(1, "flow0"), || TcpListener::bind(to).ok().zip(UdpSocket::bind(to).ok()));
        (it.pid(2, "flow0"), to, servers.expect("the port is free"))
    });
    let (mut connections, mut datagrams) = <([Sample; 2], [Sample; 2])>::default();
    for (side, (client, to, (listener, sink))) in ends.iter().enumerate().cycle().take(2 * RUNS) {
        inside(*client, || {
            connections[side].add(rate(1_000, || {
                TcpStream::connect(to).and_then(|_open| listener.accept().map(drop))
            }));
            let socket = UdpSocket::bind("0.0.0.0:0").expect("a socket");
            datagrams[side].add(rate(10_000, || {
                socket.send_to(&[0; 64], to).and_then(|_| sink.recv(&mut [0; 64])).map(drop)
            }));
        });
    }
    let rows = [
        Row::ratio("one flow", "Gbit/s", &bulk[0], &bulk[1]),
        Row::ratio("new connections", "thousand/s", &connections[0], &connections[1]),
        Row::ratio("datagrams of 64 bytes", "thousand/s", &datagrams[0], &datagrams[1]),
    ];
    bench.page.put(
        "counting",
        "without flows",
        &rows,
        &[format!("Flow: {}. Others: {RUNS} runs in turns, one thread.", stream::method())],
    );
}
