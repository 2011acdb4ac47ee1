//! Containers: the filters of lists, and the JSON with the volumes of the node.

use std::collections::BTreeMap;

use weft_client::{Client, Error, once};
use weft_docker_types::{
    filter::{FilterError, Filters, Pattern},
    json::{
        self as docker,
        container::{details::Container, mounts},
    },
    text::escape::{shown, what},
    values::{boolean, run::ports},
};
use weft_image::name::ImageName;
use weft_proto::v1;

use crate::{images, invalid_filter, networks, volumes};

const KEYS: [&str; 15] = [
    "ancestor", "before", "exited", "expose", "health", "id", "is-task", "label", "name",
    "network", "publish", "service", "since", "status", "volume",
];
/// Container states, as in Docker.
const STATES: [&str; 7] =
    ["created", "restarting", "running", "removing", "paused", "exited", "dead"];
const HEALTH: [&str; 4] = ["starting", "healthy", "unhealthy", "none"];
/// Digits of an ID in lists. No name is the start of so long an ID by chance.
const SHORT_ID: usize = 12;

/// Seconds and nanoseconds.
type Created = (i64, i32);

#[derive(Debug)]
pub struct Selection {
    filters: Filters,
    names: Pattern,
    /// The filters whose value is a name, and therefore not the start of another object's ID.
    by_name: Vec<(String, String)>,
    /// The ID of the image that each value of `ancestor` means now, if the node has one.
    ancestors: BTreeMap<String, String>,
    before: Option<Created>,
    since: Option<Created>,
}

impl Selection {
    /// Checks all values, because a typo would look like an empty result. Looks up the creation
    /// time of the containers named by `before` and `since`.
    pub async fn new(client: &Client, given: &[(String, String)]) -> Result<Self, Error> {
        let (filters, names) = checked(given).map_err(invalid_filter)?;
        let before = created_of(client, filters.last("before")).await?;
        let since = created_of(client, filters.last("since")).await?;
        let mut by_name = Vec::new();
        let mut ancestors = BTreeMap::new();
        for (key, value) in given {
            let key = key.to_ascii_lowercase();
            if key == "ancestor"
                && let Ok((image, _)) = images::get(client, "ps", value).await
            {
                ancestors.insert(value.clone(), image.id);
            }
            let is_ambiguous =
                value.len() < SHORT_ID && value.bytes().all(|it| it.is_ascii_hexdigit());
            if is_ambiguous && is_name(client, &key, value).await {
                by_name.push((key, value.clone()));
            }
        }
        Ok(Self { filters, names, by_name, ancestors, before, since })
    }

    /// Returns whether the filters include stopped containers, as in Docker.
    pub fn includes_stopped(&self) -> bool {
        ["status", "exited"].iter().any(|key| self.filters.last(key).is_some())
    }

    pub fn matches(&self, container: &v1::Container) -> bool {
        // Docker's container names start with a slash, and many scripts filter by `^/web$`.
        let named = self.names.matches(&container.name)
            || self.names.matches(&format!("/{}", container.name));
        named
            && self.before.is_none_or(|before| created(container) < before)
            && self.since.is_none_or(|since| created(container) > since)
            && self.matches_state(container)
            && self.matches_ports(container)
            && self.matches_related(container)
    }

    fn matches_state(&self, container: &v1::Container) -> bool {
        let exited = |code: &str| {
            container.status == "exited"
                && container.exit_code.is_some_and(|known| Ok(known) == code.parse())
        };
        let is_task = !container.service_id.is_empty();
        // An empty variable in a script must not select all.
        self.filters.any("id", |start| !start.is_empty() && container.id.starts_with(start))
            && self.filters.word("status", &container.status)
            && self.filters.word("health", health(container))
            && self.filters.labels("label", &container.labels)
            && self.filters.any("ancestor", |image| self.is_image(container, image))
            && self.filters.any("exited", exited)
            && self.filters.any("is-task", |value| boolean(value) == Ok(is_task))
    }

    fn matches_ports(&self, container: &v1::Container) -> bool {
        let holds = |asked: &str, port: u32, protocol: &str| {
            ports(asked).is_ok_and(|(range, wanted)| range.contains(&port) && wanted == protocol)
        };
        let published = |asked: &str| {
            container.ports.iter().any(|port| holds(asked, port.host_port, &port.protocol))
        };
        let exposed = |asked: &str| {
            let of_exposed = |port: &String| {
                ports(port).is_ok_and(|(port, protocol)| holds(asked, *port.start(), &protocol))
            };
            container.exposed.iter().any(of_exposed)
                || container
                    .ports
                    .iter()
                    .any(|port| holds(asked, port.container_port, &port.protocol))
        };
        self.filters.any("publish", published) && self.filters.any("expose", exposed)
    }

    /// Checks the filters by volume, network and service.
    fn matches_related(&self, container: &v1::Container) -> bool {
        let mounts = mounts(container);
        self.filters.any("volume", |path| {
            mounts.iter().any(|mount| mount.source == path || mount.target == path)
        }) && self.filters.any("network", |value| {
            container.networks.iter().any(|network| {
                network.network_name == value || self.is_id("network", value, &network.network_id)
            })
        }) && self.filters.any("service", |value| {
            !container.service_id.is_empty()
                && (container.service_name == value
                    || self.is_id("service", value, &container.service_id))
        })
    }

    /// Returns whether the container was created from this image, given by name or ID.
    fn is_image(&self, container: &v1::Container, image: &str) -> bool {
        let (id, start) = (digits(&container.image_id), digits(image));
        // A tag may have moved since the container was created.
        if let Some(meant) = self.ancestors.get(image).filter(|_| !id.is_empty()) {
            return digits(meant) == id;
        }
        let name = ImageName::parse(&container.image);
        container.image == image
            || !start.is_empty() && id.starts_with(start)
            || name.is_ok() && name == ImageName::parse(image)
    }

    fn is_id(&self, key: &str, value: &str, id: &str) -> bool {
        id.starts_with(value) && !self.by_name.iter().any(|it| it.0 == key && it.1 == value)
    }
}

fn digits(image_id: &str) -> &str {
    image_id.strip_prefix("sha256:").unwrap_or(image_id)
}

/// Returns whether this node knows a network or service of that name. A worker knows only
/// the services of its containers.
async fn is_name(client: &Client, key: &str, value: &str) -> bool {
    if key == "network" {
        let spec = networks::find(client, value).await.ok().and_then(|(_, it)| it.spec);
        return spec.is_some_and(|it| it.name == value);
    }
    if key != "service" {
        return false;
    }
    let own = client.containers().list(v1::ListContainersRequest { all: true }).await;
    if own.is_ok_and(|it| it.get_ref().containers.iter().any(|it| it.service_name == value)) {
        return true;
    }
    let found = client.services().get(v1::GetServiceRequest { service: value.to_owned() }).await;
    found.ok().and_then(|it| it.into_inner().service?.spec).is_some_and(|it| it.name == value)
}

fn checked(given: &[(String, String)]) -> Result<(Filters, Pattern), FilterError> {
    let filters = Filters::new(given, &KEYS)?;
    filters.check("status", |state| one_of(&STATES, state))?;
    filters.check("health", |health| one_of(&HEALTH, health))?;
    filters
        .check("exited", |code| code.parse::<i32>().map_err(|_| "expected an exit code".into()))?;
    filters.check("is-task", boolean)?;
    filters.check("publish", ports)?;
    filters.check("expose", ports)?;
    let names = filters.pattern("name")?;
    Ok((filters, names))
}

fn one_of(known: &[&str], value: &str) -> Result<(), String> {
    if known.iter().any(|word| word.eq_ignore_ascii_case(value)) {
        Ok(())
    } else {
        Err(format!("{:?}: expected {}", shown(value), known.join(", ")))
    }
}

/// Returns the health status; `none` without a health check.
fn health(container: &v1::Container) -> &str {
    container.health.as_ref().map_or("none", |health| &health.status)
}

fn created(container: &v1::Container) -> Created {
    container.created_at.as_ref().map_or((0, 0), |time| (time.seconds, time.nanos))
}

async fn created_of(client: &Client, name: Option<&str>) -> Result<Option<Created>, Error> {
    let Some(name) = name else { return Ok(None) };
    let request = v1::GetContainerRequest { container: name.to_owned() };
    let answer = once!(client, &what("ps", name), containers.get(request))?;
    Ok(Some(created(&answer.container.unwrap_or_default())))
}

/// Formats a container, with the directories of its volumes.
pub async fn details(client: &Client, container: &v1::Container) -> Container {
    let mut shown = Container::new(container);
    // The volumes of another node are not available here.
    if shown.node.is_some() {
        return shown;
    }
    for mount in &mut shown.mounts {
        let Some(name) = &mount.volume else { continue };
        // Volumes are optional here.
        if let Ok(volume) = volumes::get(client, name).await {
            mount.driver = docker::volume::driver(&volume).into();
            mount.source = volume.mountpoint;
        }
    }
    shown
}
