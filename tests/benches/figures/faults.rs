//! Accuracy of faults between services on two nodes, beside VDE's wirefilter, and the time that
//! they take to begin and to end.

mod link;
mod wirefilter;

use std::time::{Duration, Instant};

use link::{DELAY_PACKETS, FLOW, LOSS_PACKETS, Link, WARM_UP};
use wirefilter::Wirefilter;

use crate::{cluster::Cluster, figure::Bench, report::Row, stats::Sample};

const NETWORK: &str = "faults";
const RUNS: usize = 3;
/// Length of the fault that ends without a daemon.
const SHORT: Duration = Duration::from_secs(3);

/// An effect: its row, unit, our flags, wirefilter's options, and its measurement.
type Effect = (&'static str, &'static str, &'static str, &'static str, fn(&Link) -> f64);

/// The queue of wirefilter is unlimited unless `-c` gives its bytes.
const EFFECTS: [Effect; 9] = [
    ("delay of 10 ms", "ms", "--delay 10ms", "-d LR10", Link::delay),
    ("delay of 50 ms", "ms", "--delay 50ms", "-d LR50", Link::delay),
    ("delay of 500 ms", "ms", "--delay 500ms", "-d LR500", Link::delay),
    ("loss of 1 %", "%", "--loss 1%", "-l LR1", Link::loss),
    ("loss of 10 %", "%", "--loss 10%", "-l LR10", Link::loss),
    ("flow at a rate of 1 Mbit/s", "Mbit/s", "--rate 1mbit", "-b LR125000 -c 65536", Link::flow),
    ("flow at 10 Mbit/s", "Mbit/s", "--rate 10mbit", "-b LR1250000 -c 262144", Link::flow),
    ("flow at 100 Mbit/s", "Mbit/s", "--rate 100mbit", "-b LR12500000 -c 1048576", Link::flow),
    ("flow with a delay of 50 ms", "Mbit/s", "--delay 50ms", "-d LR50", Link::flow),
];

pub fn run(bench: &Bench) {
    let ours = bench.ours("bench-faults", 1, 1);
    let link = prepare(&*ours);
    let peer = bench.with_peer().then(Wirefilter::new);
    let row = |(what, unit, flags, options, measure): Effect| {
        let (mut own, mut other) = (Sample::default(), Sample::default());
        for _ in 0..RUNS {
            add(&*ours, flags);
            own.add(measure(&link));
            ours.cli(1, &["fault", "rm", "--all"]).ok();
            if let Some(peer) = &peer {
                other.add(peer.measure(&Vec::from_iter(options.split(' ')), measure));
            }
        }
        Row::ratio(what, unit, &own, &other)
    };
    let rows = EFFECTS.map(row);
    let method = format!(
        "{RUNS} runs, in turns. Delay: the median time of {DELAY_PACKETS} datagrams from sender to receiver, which \
         is {:.2} ms without a fault. Loss: of {LOSS_PACKETS} datagrams. Flow: TCP's payload in {} s, after {} s.",
        link.delay(),
        FLOW.as_secs(),
        WARM_UP.as_secs()
    );
    bench.page.put("faults", "wirefilter", &rows, &[method]);
    times(bench, &*ours, &link);
}

fn prepare(cluster: &dyn Cluster) -> Link {
    cluster.cli(1, &["cluster", "update", "--allow-faults"]).ok();
    cluster.network(NETWORK, "10.34.0.0/24");
    for (name, node) in [("sender", "node.hostname==n1"), ("receiver", "node.hostname==n2")] {
        cluster.create(name, NETWORK, &["--constraint", node], &["sleep", "1000000"]);
        cluster.wait_running(name);
    }
    let address = cluster.address(2, "receiver", "10.34.0.").parse().expect("an address");
    Link { sender: cluster.pid(1, "sender"), receiver: cluster.pid(2, "receiver"), address }
}

fn add(cluster: &dyn Cluster, flags: &str) {
    let line = format!("fault add --from sender --to receiver {flags}");
    cluster.cli(1, &Vec::from_iter(line.split(' '))).ok();
}

/// Measures when partitions begin and end. It leaves the cluster without daemons.
fn times(bench: &Bench, cluster: &dyn Cluster, link: &Link) {
    let (mut begins, mut ends) = (Sample::default(), Sample::default());
    let milliseconds = |time: Duration| time.as_secs_f64() * 1e3;
    for _ in 0..3 * RUNS {
        let (added, mut removed) = (Instant::now(), Instant::now());
        let (begin, end) = link.outage(|| {
            add(cluster, "--partition");
            // The partition must be the longest gap.
            std::thread::sleep(SHORT / 4);
            removed = Instant::now();
            cluster.cli(1, &["fault", "rm", "--all"]).ok();
        });
        begins.add(milliseconds(begin - added));
        ends.add(milliseconds(end - removed));
    }
    let (begin, end) = link.outage(|| {
        add(cluster, &format!("--partition --for {}s", SHORT.as_secs()));
        [1, 2].into_iter().for_each(|host| cluster.kill9(host));
    });
    let length = Sample::from_iter([milliseconds(end - begin)]);
    let rows = [
        ("from the start of `fault add` to the last packet".to_owned(), begins),
        ("from the start of `fault rm` to the next packet".to_owned(), ends),
        (format!("length with `--for {}s`, all daemons killed", SHORT.as_secs()), length),
    ];
    let rows = rows.map(|(what, times)| [what, times.show("ms")]);
    let method =
        format!("A datagram every millisecond; {} runs, and one for the last row.", 3 * RUNS);
    bench.page.put_table("fault-times", &["partition", "Weft"], &rows, &[method]);
}
