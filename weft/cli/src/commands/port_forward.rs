//! `weft port-forward`: listens on ports of this host, and passes each connection to a task.

mod connection;

use std::{io::ErrorKind, net::SocketAddr, sync::Arc, time::Duration};

use futures::{StreamExt as _, stream::FuturesUnordered};
use tokio::{
    net::{TcpListener, TcpStream},
    sync::{Mutex, watch},
};
use tokio_stream::{StreamMap, wrappers::TcpListenerStream};
use tonic::Status;
use weft_client::Client;
use weft_docker_types::text::escape::{one_line, what};

use self::connection::{Call, reset};
use super::{Context, containers, input::Signals, stand_in};
use crate::{
    args::port_forward::PortForwardArgs,
    error::{CliError, Result},
};

/// Maximum number of open connections; further ones wait in the kernel's queue.
const CONNECTIONS_MAX: usize = 900;
/// Maximum number of them on one connection to the daemon, which accepts 128 calls.
const CALLS_MAX: usize = 100;
/// Pause after a connection could not be accepted.
const ACCEPT_AGAIN: Duration = Duration::from_millis(100);

pub async fn run(client: &Client, args: &PortForwardArgs, context: &mut Context<'_>) -> Result {
    let refused = |status: Status| client.refused(&what("port-forward", &args.target), &status);
    let target = Target::find(client, &args.target).await.map_err(refused)?;
    target.call(client, 0).await.map_err(refused)?;
    let mut listeners = StreamMap::new();
    for (local, remote) in &args.ports {
        let listener = listen(SocketAddr::new(args.address, *local), *remote).await?;
        listeners.insert((listener.local_addr()?, *remote), TcpListenerStream::new(listener));
    }
    let mut signals = Signals::terminating(false)?;
    let (target, mut targets) = watch::channel(target);
    let clients = Mutex::new(vec![Arc::new(client.clone())]);
    let forwarder = Forwarder { name: &args.target, client, clients, target };
    let mut connections = FuturesUnordered::new();
    targets.mark_changed();
    loop {
        tokio::select! {
            _ = signals.next() => return Ok(()),
            Ok(()) = targets.changed() => {
                let place = one_line(&targets.borrow_and_update().place);
                for (local, remote) in listeners.keys() {
                    context.line(&format!("Forwarding {local} to port {remote} of {place}"))?;
                }
                context.out.flush()?;
            }
            Some(((_, port), accepted)) = listeners.next(), if connections.len() < CONNECTIONS_MAX => {
                match accepted {
                    Ok(socket) => connections.push(forwarder.forward(socket, port)),
                    Err(_) => tokio::time::sleep(ACCEPT_AGAIN).await,
                }
            }
            Some(ended) = connections.next() => if let Err(status) = ended {
                CliError::from(refused(status)).report(context.err);
            },
        }
    }
}

async fn listen(address: SocketAddr, remote: u16) -> Result<TcpListener> {
    TcpListener::bind(address).await.map_err(|error| {
        let hint = match error.kind() {
            ErrorKind::AddrNotAvailable => "give --address an address of this host".to_owned(),
            _ => format!("give another local port as LOCAL:{remote}, or 0:{remote} for a free one"),
        };
        let why = format!("cannot listen on {address}: {}", error.kind());
        CliError::refused("port-forward", why).or_hint(hint)
    })
}

/// The container that gets new connections.
#[derive(Clone, PartialEq, Eq)]
struct Target {
    container: String,
    /// Empty for the node that the client calls.
    node: String,
    /// Such as `db.1 on n2`.
    place: String,
}

impl Target {
    async fn find(client: &Client, name: &str) -> Result<Self, Status> {
        let name = stand_in::container(client, name.to_owned()).await;
        let found = containers::get(client, &name).await?;
        let mut place = if found.task_name.is_empty() { found.name } else { found.task_name };
        if !found.node_hostname.is_empty() {
            place += &format!(" on {}", found.node_hostname);
        }
        Ok(Self { container: found.id, node: found.node_id, place })
    }

    async fn call(&self, client: &Client, port: u16) -> Result<Call, Status> {
        let client = if self.node.is_empty() { client.clone() } else { client.on_node(&self.node) };
        Call::open(&client, self.container.clone(), port).await
    }
}

struct Forwarder<'a> {
    /// The service, task or container, as the user has named it.
    name: &'a str,
    client: &'a Client,
    /// Connections to the daemon; each call holds a reference to its own.
    clients: Mutex<Vec<Arc<Client>>>,
    target: watch::Sender<Target>,
}

impl Forwarder<'_> {
    async fn forward(&self, socket: TcpStream, port: u16) -> Result<(), Status> {
        match self.open(port).await {
            Ok((call, _client)) => call.carry(socket).await,
            Err(status) => {
                reset(socket);
                Err(status)
            }
        }
    }

    /// Connects to the target, or to the task that has replaced it.
    async fn open(&self, port: u16) -> Result<(Call, Arc<Client>), Status> {
        let client = self.free_client().await?;
        let known = self.target.borrow().clone();
        let failure = match known.call(&client, port).await {
            Ok(call) => return Ok((call, client)),
            Err(status) => status,
        };
        let found = Target::find(&client, self.name).await?;
        if found == known {
            return Err(failure);
        }
        let call = found.call(&client, port).await?;
        self.target.send_if_modified(|target| std::mem::replace(target, found.clone()) != found);
        Ok((call, client))
    }

    async fn free_client(&self) -> Result<Arc<Client>, Status> {
        let mut clients = self.clients.lock().await;
        if let Some(free) = clients.iter().find(|it| Arc::strong_count(it) <= CALLS_MAX) {
            return Ok(Arc::clone(free));
        }
        let another = self.client.another().await;
        let another = Arc::new(another.map_err(|error| Status::unavailable(error.to_string()))?);
        clients.push(Arc::clone(&another));
        Ok(another)
    }
}
