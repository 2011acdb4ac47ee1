//! Methods of Docker's remote network driver. Docker moves and configures an interface itself, so a
//! container gets one end of a veth pair that leads to a router.

use std::{fs, io, path::PathBuf};

use serde::Deserialize;
use serde_json::Value;
use weft_client::{Connection, Error};
use weft_docker_types::json::{address, of_family};
use weft_docker_types::objects;
use weft_proto::docker_owner::DockerOwner;
use weft_proto::v1::{AttachRequest, Attachment, AttachmentDevice};

use super::{Paths, leftovers, names};
use crate::{daemon::Daemon, no_ports};

/// Pool of Docker's address manager `null`.
const NO_POOL: &str = "0.0.0.0/0";
/// IPv6 address of a router, the only neighbour of its container.
const ROUTER: &str = "fe80::1";
/// Type of a route without a next hop.
const CONNECTED: u8 = 1;

/// Arguments of any method.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct Call {
    #[serde(rename = "NetworkID")]
    network: String,
    #[serde(rename = "EndpointID")]
    endpoint: String,
    #[serde(rename = "Options")]
    options: Value,
    #[serde(rename = "IPv4Data")]
    pools: Value,
    /// The path of the container's network namespace.
    #[serde(rename = "SandboxKey")]
    sandbox: String,
}

/// The options of a network or an endpoint. Users choose some of them, with values of any type.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Options {
    #[serde(rename = "com.docker.network.portmap")]
    ports: Value,
    #[serde(rename = "com.docker.network.generic")]
    generic: Value,
    #[serde(rename = "com.docker.network.internal")]
    internal: Value,
    ip: Value,
    ip6: Value,
    name: Value,
}

#[derive(Deserialize)]
struct Generic {
    network: String,
}

objects! {
    struct Pool: Read { "Pool" pool: Option<String> }

    struct Empty {}
    struct Manifest { "Implements" implements: [&'static str; 1] }
    struct Scopes { "Scope" scope: &'static str, "ConnectivityScope" connectivity: &'static str }
    struct EndpointInfo { "Value" value: Empty }
    struct CreatedEndpoint { "Interface" interface: Addresses }
    struct Addresses { "Address" ipv4: String, "AddressIPv6" ipv6: String }

    struct Joined {
        "InterfaceName" interface: InterfaceName,
        "Gateway" gateway: String,
        "GatewayIPv6" gateway6: &'static str,
        "StaticRoutes" routes: [Route; 1],
        "DisableGatewayService" disable_gateway_service: bool,
    }

    struct InterfaceName { "SrcName" source: String, "DstPrefix" prefix: &'static str }
    struct Route { "Destination" destination: String, "RouteType" kind: u8 }
}

impl Call {
    fn options(&self) -> Options {
        Options::deserialize(&self.options).unwrap_or_default()
    }

    /// Until `Join` names the container, an endpoint counts as one of its own.
    fn owner(&self) -> String {
        let named = self.sandbox.rsplit('/').next().filter(|name| !name.is_empty());
        let sandbox = Some(named.unwrap_or(&self.endpoint));
        DockerOwner { endpoint: &self.endpoint, sandbox }.to_string()
    }

    fn is_of_endpoint(&self, owner: &str) -> bool {
        DockerOwner::parse(owner).is_some_and(|owner| owner.endpoint == self.endpoint)
    }
}

pub struct Driver {
    connection: Connection,
    docker_socket: PathBuf,
    state_dir: PathBuf,
}

impl Driver {
    pub fn new(connection: &Connection, paths: &Paths) -> Self {
        let (docker_socket, state_dir) = (paths.docker_socket.clone(), paths.state_dir.clone());
        Self { connection: connection.clone(), docker_socket, state_dir }
    }

    /// Returns the reply, or `None` for an unknown method. Docker may repeat any call.
    pub async fn handle(&self, path: &str, call: &Call) -> Result<Option<Value>, Error> {
        // The ID becomes part of a file name and of a URL.
        if !call.network.bytes().all(|byte| byte.is_ascii_alphanumeric()) {
            return Err(Error::usage("NetworkID", "must consist of letters and digits"));
        }
        let has_ports = !call.options().ports[0].is_null();
        let empty = |()| Empty {}.into();
        Ok(Some(match path.strip_prefix("/NetworkDriver.").unwrap_or(path) {
            "/Plugin.Activate" => Manifest { implements: ["NetworkDriver"] }.into(),
            "GetCapabilities" => Scopes { scope: "local", connectivity: "global" }.into(),
            "CreateNetwork" => self.create_network(call).await.map(empty)?,
            "DeleteNetwork" => self.delete_network(call).map(empty)?,
            "CreateEndpoint" => self.create_endpoint(call).await?,
            "DeleteEndpoint" => self.delete_endpoint(call).await.map(empty)?,
            "Join" => joined(self.join(call).await?),
            "EndpointOperInfo" => EndpointInfo::default().into(),
            "ProgramExternalConnectivity" if has_ports => return Err(no_ports()),
            "Leave" | "DiscoverNew" | "DiscoverDelete" => empty(()),
            _ => return Ok(None),
        }))
    }

    async fn daemon(&self) -> Result<Daemon, Error> {
        Daemon::connect(&self.connection).await
    }

    /// Returns the file with the name of Weft's network, which Docker tells only once.
    fn file(&self, call: &Call) -> PathBuf {
        self.state_dir.join(format!("{}.network", call.network))
    }

    fn file_error(&self, call: &Call, error: &io::Error) -> Error {
        Error::refused(self.file(call).display().to_string(), error)
    }

    async fn create_network(&self, call: &Call) -> Result<(), Error> {
        let hint = "docker network create -d weft --ipam-driver null -o network=NETWORK NAME";
        let refused = |why| Err(Error::refused("weft", why).or_hint(hint));
        let Options { generic, internal, .. } = call.options();
        let Ok(Generic { network: name }) = Generic::deserialize(generic) else {
            return refused("the option network is required");
        };
        let (Pool { pool }, _) = weft_docker_types::read::answer(call.pools[0].clone());
        if pool.is_some_and(|pool| pool != NO_POOL) {
            return refused("addresses must be left to Weft");
        }
        if internal == true {
            return refused("--internal is a setting of Weft's network");
        }
        self.daemon().await?.check_network(&name).await?;
        fs::create_dir_all(&self.state_dir)
            .and_then(|()| weft_proto::file::replace(&self.file(call), name.as_bytes()))
            .map_err(|error| self.file_error(call, &error))
    }

    fn delete_network(&self, call: &Call) -> Result<(), Error> {
        match fs::remove_file(self.file(call)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(self.file_error(call, &error))
            }
            _ => Ok(()),
        }
    }

    async fn create_endpoint(&self, call: &Call) -> Result<Value, Error> {
        let Options { ip, ip6, name, .. } = call.options();
        let text = |option: Value| option.as_str().map(str::to_owned);
        let addresses = [ip, ip6].into_iter().filter_map(text).collect();
        let attachment = self.attach(call, text(name).unwrap_or_default(), addresses).await?;
        let addresses = attachment.network.unwrap_or_default().addresses;
        let ipv6 = addresses.iter().find(|net| net.contains(':'));
        let ipv6 = ipv6.map(|net| format!("{}/128", address(net))).unwrap_or_default();
        let ipv4 = of_family(&addresses, false).into();
        Ok(CreatedEndpoint { interface: Addresses { ipv4, ipv6 } }.into())
    }

    async fn delete_endpoint(&self, call: &Call) -> Result<(), Error> {
        self.daemon().await?.detach(|owner| call.is_of_endpoint(owner)).await
    }

    /// Creates or replaces the attachment of an endpoint.
    async fn attach(
        &self,
        call: &Call,
        name: String,
        addresses: Vec<String>,
    ) -> Result<Attachment, Error> {
        let network = fs::read_to_string(self.file(call));
        let network = network.map_err(|error| self.file_error(call, &error))?;
        let (owner, device) = (call.owner(), AttachmentDevice::Veth.into());
        self.delete_endpoint(call).await?;
        let request =
            AttachRequest { network, name, addresses, owner, device, ..AttachRequest::default() };
        let daemon = self.daemon().await?;
        leftovers::make_way(&daemon, &request).await?;
        daemon.attach(request).await
    }

    /// Replaces an attachment by one that belongs to its container, and has that name unless it has its
    /// own. Docker shows both only now. The addresses stay available in between, because released ones
    /// are reused last.
    async fn join(&self, call: &Call) -> Result<Attachment, Error> {
        let mut all = self.daemon().await?.all().await?.into_iter();
        let attachment = all.find(|attachment| call.is_of_endpoint(&attachment.owner));
        let attachment = attachment.ok_or_else(|| Error::refused(call.owner(), "not attached"))?;
        let mut name = attachment.name.clone();
        if name == weft_docker_types::json::Trunc::Yes.id(&attachment.id) {
            match names::of_endpoint(&self.docker_socket, &call.network, &call.endpoint).await {
                Ok(found) => name = found,
                Err(error) => {
                    eprintln!("warning: no container name for attachment {name}: {error}");
                    return Ok(attachment);
                }
            }
        } else if attachment.owner == call.owner() {
            return Ok(attachment);
        }
        let addresses = attachment.network.unwrap_or_default().addresses;
        let addresses = addresses.iter().map(|net| address(net).to_owned()).collect();
        self.attach(call, name, addresses).await
    }
}

fn joined(attachment: Attachment) -> Value {
    let on = attachment.network.unwrap_or_default();
    let dns = format!("{}/32", attachment.dns_server);
    Value::from(Joined {
        interface: InterfaceName { source: on.interface, prefix: "eth" },
        gateway: of_family(&on.gateways, false).into(),
        gateway6: if of_family(&on.gateways, true).is_empty() { "" } else { ROUTER },
        routes: [Route { destination: dns, kind: CONNECTED }],
        // Docker would add a way out to a container on an internal network.
        disable_gateway_service: true,
    })
}
