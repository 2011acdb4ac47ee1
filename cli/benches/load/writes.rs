//! Acknowledged writes per second. Each client changes an object of its own, one write at a time.

use std::time::{Duration, Instant};

use anyhow::Result;
use futures::future::try_join_all;
use tonic::{
    Request,
    client::Grpc,
    transport::{Channel, Endpoint},
};
use weft_client::client::Client;
use weft_proto::v1;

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
        call(&channel, "/etcdserverpb.KV/Put", put).await
    })
    .await
}

/// Measures health checks, which cost nothing but the gRPC call: no write can be faster.
pub async fn empty(socket: &str, clients: usize) -> Result<()> {
    let channel = Endpoint::from_shared(format!("unix://{socket}"))?.connect().await?;
    measure(clients, async |_, _| call(&channel, "/grpc.health.v1.Health/Check", ()).await).await
}

async fn call<T: prost::Message + 'static>(
    channel: &Channel,
    path: &str,
    request: T,
) -> Result<()> {
    let mut grpc = Grpc::new(channel.clone());
    grpc.ready().await?;
    let codec = tonic_prost::ProstCodec::<T, ()>::default();
    grpc.unary(Request::new(request), path.parse()?, codec).await?;
    Ok(())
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
