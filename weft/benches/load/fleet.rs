//! Thousands of workers.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    time::{Duration, Instant, SystemTime},
};

use anyhow::{Context as _, Result, ensure};
use futures::{StreamExt as _, TryStreamExt as _};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use tokio::{
    sync::mpsc::{self, UnboundedReceiver},
    time::{sleep, timeout, timeout_at},
};
use weft_client::Client;
use weft_model::spec::NodeSpec;
use weft_proto::v1;

use super::{
    create, service, update,
    worker::{Cluster, Received, Worker},
};

const WORKERS: u32 = 1_000;
/// Each service has a network of its own.
const SERVICES: u32 = 200;
const REPLICAS: u32 = 100;
const CHANGES: u32 = 5;
/// Seconds for which the idle manager is measured, which include one full run of its controllers.
const IDLE: u32 = 30;
const PARALLEL_JOINS: usize = 32;
/// Time without an update after which a change counts as complete.
const QUIET: Duration = Duration::from_millis(2500);
const PATIENCE: Duration = Duration::from_secs(120);

type Log = UnboundedReceiver<Received>;

pub async fn run(client: &Client, token: &str, pid: &str) -> Result<()> {
    let start = Instant::now();
    let mut log = join(client, token, WORKERS).await?;
    connected(&mut log, WORKERS).await?;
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
    sleep(Duration::from_secs(IDLE.into())).await;
    println!("idle {}", (cpu_ticks(pid)? - before) / f64::from(IDLE));
    println!("cpu {}", before / 100.0);
    let nodes = client.nodes().list(v1::ListNodesRequest::default()).await?.into_inner().nodes;
    ensure!(nodes.iter().all(|node| node.state() == v1::NodeState::Ready), "a worker is not ready");
    Ok(())
}

/// Gives each worker a task, and kills the leader. `client` is that of another manager.
pub async fn failover(client: &Client, token: &str, leader: i32, workers: u32) -> Result<()> {
    let start = Instant::now();
    let mut log = join(client, token, workers).await?;
    connected(&mut log, workers).await?;
    println!("join {}", start.elapsed().as_secs_f64());
    settled(&mut log, 0).await?;
    create(client, service("wide".into(), workers, None)).await?;
    settled(&mut log, workers).await?;
    let tasks = async || {
        let tasks = client.tasks().list(v1::ListTasksRequest::default()).await?.into_inner().tasks;
        anyhow::Ok(BTreeSet::from_iter(tasks.into_iter().map(|it| (it.id, it.desired_state))))
    };
    let (before, start, killed) = (tasks().await?, Instant::now(), SystemTime::now());
    kill(Pid::from_raw(leader), Signal::SIGKILL)?;
    connected(&mut log, workers).await?;
    println!("back {}", start.elapsed().as_secs_f64());
    sleep(NodeSpec::DOWN_AFTER * 2).await;
    println!("moved {}", tasks().await?.difference(&before).count());
    let nodes = client.nodes().list(v1::ListNodesRequest::default()).await?.into_inner().nodes;
    let changes = nodes.iter().filter(|it| it.manager.is_none()).filter_map(|it| it.state_since);
    println!(
        "doubted {}",
        changes.flat_map(SystemTime::try_from).filter(|at| *at > killed).count()
    );
    Ok(())
}

/// Waits until each worker has begun a session.
async fn connected(log: &mut Log, workers: u32) -> Result<()> {
    let (mut missing, deadline) = (BTreeSet::from_iter(0..workers), Instant::now() + PATIENCE);
    while !missing.is_empty() {
        let next = timeout_at(deadline.into(), log.recv()).await.ok().flatten();
        let next = next.with_context(|| format!("{} workers have no session", missing.len()))?;
        if next.is_first {
            missing.remove(&next.worker);
        }
    }
    Ok(())
}

async fn join(client: &Client, token: &str, workers: u32) -> Result<Log> {
    let (sender, log) = mpsc::unbounded_channel();
    let cluster = Cluster::of(client, token, sender).await?;
    let start = async |number| {
        tokio::spawn(Worker::join(number, cluster.clone()).await?.run());
        anyhow::Ok(())
    };
    futures::stream::iter(0..workers)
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
