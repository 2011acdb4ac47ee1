//! Throughput of one TCP flow on one host: between two containers of a bridge, and through a
//! published port.

use crate::{
    cluster::Cluster,
    figure::Bench,
    local::{self, ClientLocation, PUBLISHED, start},
    report::Row,
    stream::{self, Stream},
};

const NETWORK: &str = "flow";
const SUBNET: &str = "10.41.0.0/24";
const SERVER: &str = "10.41.0.2";
const PORT: u16 = 5201;

/// A measured path: the location of the client, and the address and port that it connects to.
struct Path {
    what: &'static str,
    from: ClientLocation,
    target: String,
    port: String,
}

pub fn bridge(bench: &Bench) {
    let paths = |_: &dyn Cluster| {
        vec![Path {
            what: "between two containers of a bridge",
            from: ClientLocation::Container,
            target: SERVER.to_owned(),
            port: PORT.to_string(),
        }]
    };
    measure(bench, "bridge", &["--ip", SERVER], paths);
}

pub fn publish(bench: &Bench) {
    let paths = |engine: &dyn Cluster| {
        let own = engine.lab().host(1).ip();
        let path = |what, from, target: &str| Path {
            what,
            from,
            target: target.to_owned(),
            port: PUBLISHED.to_owned(),
        };
        vec![
            path("from another namespace", ClientLocation::Outside, &own),
            path("from the host, at its own address", ClientLocation::Host, &own),
            path("from the host, at 127.0.0.1", ClientLocation::Host, "127.0.0.1"),
        ]
    };
    measure(bench, "publish", &["-p", &format!("{PUBLISHED}:{PORT}")], paths);
}

fn measure(
    bench: &Bench,
    figure: &str,
    flags: &[&str],
    paths: impl std::ops::Fn(&dyn Cluster) -> Vec<Path>,
) {
    let engines = bench.engines(&format!("bench-{figure}"));
    let flags: Vec<&str> = ["--network", NETWORK].iter().chain(flags).copied().collect();
    for engine in &engines {
        local::bridge(&**engine, NETWORK, SUBNET);
        start(&**engine, "server", &flags, &["sleep", "1000000"]);
        start(&**engine, "client", &["--network", NETWORK], &["sleep", "1000000"]);
    }
    let paths: Vec<Vec<Path>> = engines.iter().map(|engine| paths(&**engine)).collect();
    let rows = (0..paths[0].len()).map(|at| {
        let streams = engines.iter().zip(&paths).map(|(engine, paths)| open(&**engine, &paths[at]));
        let mut found = stream::compare(&Vec::from_iter(&Vec::from_iter(streams)));
        found.resize_with(2, Default::default);
        Row::ratio(paths[0][at].what, "Gbit/s", &found[0], &found[1])
    });
    bench.page.put(figure, "Docker", &Vec::from_iter(rows), &[format!("{}.", stream::method())]);
}

fn open(engine: &dyn Cluster, path: &Path) -> Stream {
    let pid = |name| {
        let pid = engine.cli(1, &["inspect", "-f", "{{.State.Pid}}", name]).ok();
        pid.parse().expect("a process ID")
    };
    let client = match path.from {
        ClientLocation::Container => pid("client"),
        ClientLocation::Outside => engine.lab().outside_pid(),
        ClientLocation::Host => engine.lab().host(1).holder(),
    };
    let to = format!("{}:{}", path.target, path.port).parse().expect("an address");
    Stream::open(client, to, pid("server"), PORT)
}
