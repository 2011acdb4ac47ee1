//! Load generator for the benchmarks of the managers. It shares the processors with them, so it is
//! built with the release profile. It prints one measurement per line: a name and a number.
//!
//! ```text
//! load weft SOCKET CLIENTS              writes per second
//! load etcd URL CLIENTS                 the same for etcd
//! load swarm SOCKET CLIENTS             the same for a Docker engine
//! load failover SOCKET TOKEN PID COUNT  workers whose leader, PID, is killed
//! load workers SOCKET TOKEN PID         a thousand workers; PID is the manager's
//! load services SOCKET NETWORK FROM TO  creates services without tasks
//! ```

mod engine;
mod fleet;
mod worker;
mod writes;

use anyhow::{Result, bail};
use weft_client::Client;
use weft_proto::v1::{
    self,
    service_mode::{Mode, Replicated},
};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    match args.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["weft", socket, clients] => {
            writes::weft(&Client::local(socket.as_ref()), clients.parse()?).await
        }
        ["etcd", url, clients] => writes::etcd(url, clients.parse()?).await,
        ["swarm", socket, clients] => writes::swarm(socket, clients.parse()?).await,
        ["failover", socket, token, pid, count] => {
            fleet::failover(&Client::local(socket.as_ref()), token, pid.parse()?, count.parse()?)
                .await
        }
        ["workers", socket, token, pid] => {
            fleet::run(&Client::local(socket.as_ref()), token, pid).await
        }
        ["services", socket, network, from, to] => {
            let client = Client::local(socket.as_ref());
            for number in from.parse::<u32>()?..to.parse()? {
                create(&client, service(format!("s{number}"), 0, Some(network.into()))).await?;
            }
            Ok(())
        }
        _ => bail!("unknown arguments {args:?}: use `make bench`"),
    }
}

fn service(name: String, replicas: u32, network: Option<String>) -> v1::ServiceSpec {
    let container = v1::ContainerSpec {
        image: "rootfs:/srv".into(),
        args: vec!["true".into()],
        ..Default::default()
    };
    let network =
        network.map(|network| v1::NetworkAttachmentSpec { network, ..Default::default() });
    v1::ServiceSpec {
        name,
        container: Some(container),
        mode: Some(v1::ServiceMode { mode: Some(Mode::Replicated(Replicated { replicas })) }),
        networks: network.into_iter().collect(),
        ..Default::default()
    }
}

async fn create(client: &Client, spec: v1::ServiceSpec) -> Result<String> {
    let request = v1::CreateServiceRequest { spec: Some(spec), ..Default::default() };
    Ok(client.services().create(request).await?.into_inner().service.unwrap_or_default().id)
}

async fn update(client: &Client, service: String, spec: v1::ServiceSpec) -> Result<()> {
    let update_mask = Some(weft_proto::well_known::FieldMask { paths: vec!["*".into()] });
    let request = v1::UpdateServiceRequest {
        service,
        update_mask,
        schema_level: weft_proto::convert::level::LEVEL,
        spec: Some(spec),
        ..Default::default()
    };
    client.services().update(request).await?;
    Ok(())
}
