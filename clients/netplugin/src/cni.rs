//! Plugin for the Container Network Interface, specification 1.1.0.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use weft_client::{Connection, Error};
use weft_docker_types::json::address;
use weft_docker_types::{objects, read};
use weft_proto::v1::{AttachRequest, Attachment, AttachmentState};

use crate::{
    daemon::{Daemon, gateway},
    program,
};

const LATEST: &str = "1.1.0";
const VERSIONS: [&str; 5] = ["0.3.0", "0.3.1", "0.4.0", "1.0.0", LATEST];
/// Keys in `CNI_ARGS` that name the container, in order of preference.
const NAME_KEYS: [&str; 3] = ["WEFT_NAME", "K8S_POD_NAME", "NERDCTL_CNI_DHCP_HOSTNAME"];

/// Error codes of the specification.
#[derive(Clone, Copy)]
enum Code {
    Version = 1,
    UnsupportedField = 2,
    Environment = 4,
    Decoding = 6,
    TryAgain = 11,
    Unavailable = 50,
    Refused = 100,
}

struct Failure(Code, Error);

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let unreachable = matches!(error, Error::Unreachable { .. });
        Self(if unreachable { Code::TryAgain } else { Code::Refused }, error)
    }
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Config {
    cni_version: String,
    name: String,
    /// Weft's network, if it has another name.
    network: Option<String>,
    ipam: Value,
    runtime_config: Capabilities,
    prev_result: Option<Outcome>,
    #[serde(rename = "cni.dev/valid-attachments")]
    valid: Option<Vec<Interface>>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Capabilities {
    ips: Vec<String>,
    /// A list or, from Podman, lists by network.
    aliases: Value,
}

/// Result of the plugins in a chain.
#[derive(Clone, Default, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
struct Outcome {
    cni_version: String,
    interfaces: Vec<Value>,
    ips: Vec<Value>,
    routes: Vec<Value>,
    dns: Value,
}

objects! {
    struct Ipam: Read { "type" kind: String }

    struct Ip: Read {
        "address" address: String,
        "interface" interface: usize [ignored],
        "version" version: &'static str [omitempty ignored],
        "gateway" gateway: Option<String> [omitempty],
    }

    struct Route { "dst" destination: &'static str, "gw" gateway: String }
    struct Link { "name" name: String, "mac" mac: String, "sandbox" sandbox: String }
    struct Dns { "nameservers" servers: [String; 1], "options" options: [&'static str; 1] }
    struct Versions { "cniVersion" version: String, "supportedVersions" all: [&'static str; 5] }

    struct ErrorReply {
        "cniVersion" version: String,
        "code" code: u32,
        "msg" message: String,
        "details" details: String,
    }
}

#[derive(Deserialize)]
struct Interface {
    #[serde(rename = "containerID")]
    container: String,
    ifname: String,
}

impl Interface {
    fn of_environment() -> Result<Self, Failure> {
        Ok(Self { container: variable("CNI_CONTAINERID")?, ifname: variable("CNI_IFNAME")? })
    }
}

impl Config {
    fn network(&self) -> &str {
        self.network.as_deref().unwrap_or(&self.name)
    }

    fn owner_prefix(&self) -> String {
        format!("cni/{}/", self.name)
    }

    fn owner(&self, interface: &Interface) -> String {
        format!("{}{}/{}", self.owner_prefix(), interface.container, interface.ifname)
    }
}

/// Handles one request, and returns the result or the error to print.
pub async fn run(connection: &Connection) -> Result<Value, Value> {
    let error = |version: &str, Failure(code, error)| {
        let (message, details) = (error.to_string(), error.hint().unwrap_or_default());
        Value::from(ErrorReply { version: version.into(), code: code as u32, message, details })
    };
    let command = variable("CNI_COMMAND").map_err(|failure| error(LATEST, failure))?;
    let config = program::read::<Config>();
    if command == "VERSION" {
        let version = config.as_ref().map_or(LATEST, |config| &config.cni_version);
        return Ok(Versions { version: version.into(), all: VERSIONS }.into());
    }
    let config = config.map_err(|why| error(LATEST, Failure(Code::Decoding, why)))?;
    handle(connection, &command, &config).await.map_err(|why| error(&config.cni_version, why))
}

async fn handle(connection: &Connection, command: &str, config: &Config) -> Result<Value, Failure> {
    if !VERSIONS.contains(&config.cni_version.as_str()) {
        let why = format!("must be one of {}", VERSIONS.join(", "));
        return Err(Failure(Code::Version, Error::usage("cniVersion", why)));
    }
    let daemon = Daemon::connect(connection).await;
    match command {
        "ADD" => {
            let outcome = outcome(config, daemon?.attach(request(config)?).await?);
            return Ok(serde_json::to_value(outcome).expect("all keys are strings"));
        }
        "DEL" => {
            let own = config.owner(&Interface::of_environment()?);
            daemon?.detach(|owner| owner == own).await?;
        }
        "CHECK" => check(&daemon?, config).await?,
        "GC" => {
            let valid: Vec<_> =
                config.valid.iter().flatten().map(|one| config.owner(one)).collect();
            let prefix = config.owner_prefix();
            daemon?
                .detach(|owner| owner.starts_with(&prefix) && !valid.iter().any(|one| one == owner))
                .await?;
        }
        "STATUS" => {
            let ready = async { daemon?.check_network(config.network()).await };
            ready.await.map_err(|error| Failure(Code::Unavailable, error))?;
        }
        _ => return Err(Failure(Code::Environment, Error::unsupported("CNI_COMMAND", command))),
    }
    Ok(Value::Null)
}

fn variable(name: &str) -> Result<String, Failure> {
    let value = std::env::var(name).ok().filter(|value| !value.is_empty());
    value.ok_or_else(|| Failure(Code::Environment, Error::usage(name, "is not set")))
}

fn request(config: &Config) -> Result<AttachRequest, Failure> {
    let (Ipam { kind }, _) = read::answer(config.ipam.clone());
    if !kind.is_empty() {
        let error = Error::unsupported("ipam", &kind).or_hint("remove it; Weft assigns addresses");
        return Err(Failure(Code::UnsupportedField, error));
    }
    let interface = Interface::of_environment()?;
    let args = std::env::var("CNI_ARGS").unwrap_or_default();
    let arg =
        |key: &str| args.split(';').find_map(|pair| pair.strip_prefix(key)?.strip_prefix('='));
    let Capabilities { ips, aliases } = &config.runtime_config;
    let aliases = aliases.get(&config.name).unwrap_or(aliases).as_array().into_iter().flatten();
    let ips =
        ips.iter().map(String::as_str).chain(arg("IP").into_iter().flat_map(|all| all.split(',')));
    Ok(AttachRequest {
        netns_path: variable("CNI_NETNS")?,
        network: config.network().to_owned(),
        name: NAME_KEYS.into_iter().find_map(arg).unwrap_or(&interface.container).to_owned(),
        aliases: aliases.filter_map(Value::as_str).map(str::to_owned).collect(),
        addresses: ips.map(|ip| address(ip).to_owned()).collect(),
        owner: config.owner(&interface),
        interface: interface.ifname,
        ..AttachRequest::default()
    })
}

/// Adds an attachment to the result of the earlier plugins.
fn outcome(config: &Config, attachment: Attachment) -> Outcome {
    let mut outcome = config.prev_result.clone().unwrap_or_default();
    let on = attachment.network.unwrap_or_default();
    for address in &on.addresses {
        let (version, any) = if address.contains(':') { ("6", "::/0") } else { ("4", "0.0.0.0/0") };
        let gateway = gateway(&on.gateways, address).cloned();
        outcome
            .routes
            .extend(gateway.clone().map(|gateway| Route { destination: any, gateway }.into()));
        let version = if config.cni_version.starts_with("0.") { version } else { "" };
        let (address, interface) = (address.clone(), outcome.interfaces.len());
        outcome.ips.push(Ip { address, interface, version, gateway }.into());
    }
    let sandbox = attachment.netns_path;
    outcome.interfaces.push(Link { name: on.interface, mac: on.mac_address, sandbox }.into());
    outcome.dns = Dns { servers: [attachment.dns_server], options: ["ndots:0"] }.into();
    outcome.cni_version.clone_from(&config.cni_version);
    outcome
}

/// Checks that the attachment is the one that ADD reported. The daemon repairs the interface.
async fn check(daemon: &Daemon, config: &Config) -> Result<(), Failure> {
    let found = daemon.find(&config.owner(&Interface::of_environment()?)).await?;
    let ips = config.prev_result.iter().flat_map(|outcome| outcome.ips.clone());
    let reported: Vec<_> = ips.map(|ip| read::answer::<Ip>(ip).0.address).collect();
    let mut addresses = found.network.iter().flat_map(|on| &on.addresses);
    let why = match addresses.find(|own| !reported.contains(own)) {
        Some(address) => format!("address {address} is not in prevResult"),
        None if found.state() == AttachmentState::Attached => return Ok(()),
        None => format!("the state is {}", found.status),
    };
    Err(Error::refused(found.owner, why).into())
}
