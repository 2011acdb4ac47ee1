//! Acknowledged writes per second. Each client changes an object of its own, one write at a time.

use std::time::{Duration, Instant};

use anyhow::Result;
use futures::future::try_join_all;
use tonic::{Request, client::Grpc, transport::Channel};
use weft_client::Client;
use weft_proto::v1;

use super::engine::Engine;

const DURATION: Duration = Duration::from_secs(2);
/// About the size of the log entry of a service update.
const VALUE_BYTES: usize = 700;

pub async fn weft(client: &Client, clients: usize) -> Result<()> {
    let spec = |number| super::service(format!("s{number}"), 0, None);
    let ids = try_join_all((0..clients).map(|number| super::create(client, spec(number)))).await?;
    measure(clients, async |number, round| {
        let labels = [("round".to_owned(), round.to_string())].into();
        super::update(client, ids[number].clone(), v1::ServiceSpec { labels, ..spec(number) }).await
    })
    .await?;
    for service in ids {
        client
            .services()
            .remove(v1::RemoveServiceRequest { service, ..Default::default() })
            .await?;
    }
    Ok(())
}

/// An update needs the version of the service, which the answer to the last one lacks.
pub async fn swarm(socket: &str, clients: usize) -> Result<()> {
    let spec = |number: usize, round: String| {
        let spec = serde_json::json!({
            "Name": format!("s{number}"),
            "Labels": {"round": round},
            "Mode": {"Replicated": {"Replicas": 0}},
            "TaskTemplate": {"ContainerSpec": {"Image": "127.0.0.1:1/none"}},
        });
        spec.to_string()
    };
    let mut all = Vec::new();
    for number in 0..clients {
        let engine = Engine::connect(socket).await?;
        let created = engine.call("POST", "/services/create", spec(number, String::new())).await?;
        all.push((engine, format!("/services/{}", created["ID"].as_str().unwrap_or_default())));
    }
    measure(clients, async |number, round| {
        let (engine, path) = &all[number];
        let service = engine.call("GET", path, String::new()).await?;
        let path = format!("{path}/update?version={}", service["Version"]["Index"]);
        engine.call("POST", &path, spec(number, round.to_string())).await.map(drop)
    })
    .await?;
    for (engine, path) in all {
        engine.call("DELETE", &path, String::new()).await?;
    }
    Ok(())
}

#[derive(prost::Message)]
struct PutRequest {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(string, tag = "2")]
    value: String,
}

pub async fn etcd(url: &str, clients: usize) -> Result<()> {
    let channel = Channel::from_shared(url.to_owned())?.connect().await?;
    measure(clients, async |number, round| {
        let put = PutRequest { key: format!("s{number}"), value: format!("{round:VALUE_BYTES$}") };
        let mut grpc = Grpc::new(channel.clone());
        grpc.ready().await?;
        let codec = tonic_prost::ProstCodec::<PutRequest, ()>::default();
        grpc.unary(Request::new(put), "/etcdserverpb.KV/Put".parse()?, codec).await?;
        Ok(())
    })
    .await
}

async fn measure(clients: usize, write: impl AsyncFn(usize, u32) -> Result<()>) -> Result<()> {
    let start = Instant::now();
    let client = async |number| {
        let mut writes = 0;
        while start.elapsed() < DURATION {
            write(number, writes).await?;
            writes += 1;
        }
        anyhow::Ok(writes)
    };
    let writes: u32 = try_join_all((0..clients).map(client)).await?.iter().sum();
    println!("writes {}", f64::from(writes) / start.elapsed().as_secs_f64());
    Ok(())
}
