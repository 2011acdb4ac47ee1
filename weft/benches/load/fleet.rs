//! A thousand workers with 20 tasks each.

use std::{
    collections::BTreeMap,
    fs,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use futures::{StreamExt as _, TryStreamExt as _};
use tokio::{
    sync::mpsc::{self, UnboundedReceiver},
    time::{sleep, timeout},
};
use weft_client::Client;
use weft_proto::v1;

use super::{
    create, service, update,
    worker::{self, Received},
};

const WORKERS: u32 = 1_000;
/// Each service has a network of its own.
const SERVICES: u32 = 200;
const REPLICAS: u32 = 100;
const CHANGES: u32 = 10;
const PARALLEL_JOINS: usize = 32;
/// Time without an update after which a change counts as complete.
const QUIET: Duration = Duration::from_millis(2500);
const PATIENCE: Duration = Duration::from_secs(60);

type Log = UnboundedReceiver<Received>;

pub async fn run(client: &Client, token: &str, pid: &str) -> Result<()> {
    let start = Instant::now();
    let mut log = join(client, token).await?;
    println!("join {}", start.elapsed().as_secs_f64());
    let spec =
        |number, replicas| service(format!("s{number}"), replicas, Some(format!("n{number}")));
    let start = Instant::now();
    for number in 0..SERVICES {
        let network = v1::NetworkSpec { name: format!("n{number}"), ..Default::default() };
        client
            .networks()
            .create(v1::CreateNetworkRequest { spec: Some(network), ..Default::default() })
            .await?;
        create(client, spec(number, REPLICAS)).await?;
    }
    let received = settled(&mut log, SERVICES * REPLICAS).await?;
    println!("fill {}", assigned_after(&received, start));

    let mut delays = Vec::new();
    for number in 0..CHANGES {
        let start = Instant::now();
        update(client, format!("s{number}"), spec(number, REPLICAS + 1)).await?;
        // A worker's last update shows the new task as running.
        let received = settled(&mut log, 1).await?;
        let last: BTreeMap<_, _> = received.iter().map(|it| (it.worker, it.at - start)).collect();
        delays.extend(last.into_values());
    }
    delays.sort();
    println!("change {}", delays[delays.len() * 99 / 100].as_secs_f64());

    let start = Instant::now();
    create(client, service("wide".into(), WORKERS, None)).await?;
    println!("assign {}", assigned_after(&settled(&mut log, WORKERS).await?, start));
    sleep(Duration::from_secs(5) - QUIET).await;
    let before = cpu_ticks(pid)?;
    sleep(Duration::from_secs(2)).await;
    println!("idle {}", (cpu_ticks(pid)? - before) / 2.0);
    println!("cpu {}", before / 100.0);
    let nodes = client.nodes().list(v1::ListNodesRequest::default()).await?.into_inner().nodes;
    ensure!(nodes.iter().all(|node| node.state() == v1::NodeState::Ready), "a worker is not ready");
    Ok(())
}

async fn join(client: &Client, token: &str) -> Result<Log> {
    let cluster = client.cluster().inspect(v1::InspectClusterRequest::default()).await?;
    let root = cluster.into_inner().cluster.unwrap_or_default().root_certificate;
    let (sender, log) = mpsc::unbounded_channel();
    let start = async |number| {
        let session =
            worker::serve(number, worker::join(number, token, &root).await?, sender.clone());
        tokio::spawn(async move { eprintln!("worker {number} ended: {:?}", session.await) });
        anyhow::Ok(())
    };
    futures::stream::iter(0..WORKERS)
        .map(start)
        .buffer_unordered(PARALLEL_JOINS)
        .try_collect::<()>()
        .await?;
    Ok(log)
}

/// Returns all updates until `tasks` new tasks have arrived and nothing more changes.
async fn settled(log: &mut Log, tasks: u32) -> Result<Vec<Received>> {
    let (mut received, mut count, tasks) = (Vec::new(), 0, tasks as usize);
    while let Ok(Some(next)) =
        timeout(if count < tasks { PATIENCE } else { QUIET }, log.recv()).await
    {
        count += next.new_tasks;
        received.push(next);
    }
    ensure!(count == tasks, "{count} tasks were assigned instead of {tasks}");
    Ok(received)
}

fn assigned_after(received: &[Received], start: Instant) -> f64 {
    let last = received.iter().rfind(|it| it.new_tasks > 0);
    last.map_or(f64::NAN, |it| (it.at - start).as_secs_f64())
}

/// Returns utime plus stime of proc_pid_stat(5), in hundredths of a second.
fn cpu_ticks(pid: &str) -> Result<f64> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat"))?;
    let (_, fields) = stat.rsplit_once(") ").context("no process name in stat")?;
    Ok(fields.split(' ').skip(11).take(2).map(str::parse::<f64>).sum::<Result<_, _>>()?)
}
