//! `weft system df`

use std::collections::BTreeSet;

use jiff::Timestamp;
use serde_json::Value;
use tonic::Status;
use weft_client::Client;
use weft_docker_types::{
    json::{self as docker, Trunc},
    row::{Columns, Row},
    text::size::human,
};
use weft_proto::v1;

use crate::{
    args::layer::DiskUsageArgs,
    commands::Context,
    error::Result,
    output::list::{Style, print},
};

const fn columns(shown: &'static [(&'static str, &'static str)]) -> Columns {
    Columns { shown, more: &[], id: "" }
}

const SUMMARY: Columns = columns(&[
    ("Type", "TYPE"),
    ("TotalCount", "TOTAL"),
    ("Active", "ACTIVE"),
    ("Size", "SIZE"),
    ("Reclaimable", "RECLAIMABLE"),
]);
const IMAGES: Columns = columns(&[
    ("Repository", "REPOSITORY"),
    ("Tag", "TAG"),
    ("ID", "IMAGE ID"),
    ("CreatedSince", "CREATED"),
    ("Size", "SIZE"),
    ("SharedSize", "SHARED SIZE"),
    ("UniqueSize", "UNIQUE SIZE"),
    ("Containers", "CONTAINERS"),
]);
const CONTAINERS: Columns = columns(&[
    ("ID", "CONTAINER ID"),
    ("Image", "IMAGE"),
    ("Command", "COMMAND"),
    ("LocalVolumes", "LOCAL VOLUMES"),
    ("Size", "SIZE"),
    ("RunningFor", "CREATED"),
    ("Status", "STATUS"),
    ("Names", "NAMES"),
]);
const VOLUMES: Columns = columns(&[("Name", "VOLUME NAME"), ("Links", "LINKS"), ("Size", "SIZE")]);

pub async fn df(client: &Client, args: &DiskUsageArgs, context: &mut Context<'_>) -> Result {
    let usage = Usage::read(client).await.map_err(|status| client.refused("system df", &status))?;
    let style = Style { format: args.format.as_deref(), quiet: false };
    if !args.verbose {
        return print(SUMMARY, &usage.summary(), style, context.out);
    }
    let lists = usage.details((context.now)());
    if style.format.is_some() {
        let lists = lists.map(|rows| Value::from_iter(rows.into_iter().map(|row| row.fields)));
        let keys = ["Images", "Containers", "Volumes"].map(String::from);
        let all = Row { fields: keys.into_iter().zip(lists).collect(), ..Row::default() };
        return print(columns(&[]), &[all], style, context.out);
    }
    let tables = [("Images", IMAGES), ("\nContainers", CONTAINERS), ("\nLocal Volumes", VOLUMES)];
    for ((title, columns), rows) in tables.into_iter().zip(lists) {
        context.line(&format!("{title} space usage:\n"))?;
        print(columns, &rows, style, context.out)?;
    }
    Ok(())
}

struct Usage {
    sizes: v1::DiskUsageResponse,
    images: Vec<v1::Image>,
    containers: Vec<v1::Container>,
    volumes: Vec<v1::Volume>,
}

impl Usage {
    async fn read(client: &Client) -> Result<Self, Status> {
        let sizes = client.layers().disk_usage(v1::DiskUsageRequest {}).await?.into_inner();
        let images = client.images().list(v1::ListImagesRequest {}).await?.into_inner().images;
        let all = v1::ListContainersRequest { all: true };
        let containers = client.containers().list(all).await?.into_inner().containers;
        let sized = v1::ListVolumesRequest { sizes: true };
        let volumes = client.volumes().list(sized).await?.into_inner().volumes;
        Ok(Self { sizes, images, containers, volumes })
    }

    /// Returns the size of layers; each counts once.
    fn of_layers<'a>(&self, layers: impl Iterator<Item = &'a String>) -> u64 {
        let layers: BTreeSet<_> = layers.collect();
        layers.into_iter().filter_map(|layer| self.sizes.image_layers.get(layer)).sum()
    }

    fn of_container(&self, container: &v1::Container) -> u64 {
        self.sizes.containers.get(&container.id).copied().unwrap_or(0)
    }

    fn summary(&self) -> [Row; 3] {
        let images = |some: &[&v1::Image]| self.of_layers(some.iter().flat_map(|one| &one.layers));
        // Layers of failed pulls belong to no image.
        let all_layers: u64 = self.sizes.image_layers.values().sum();
        let abandoned = all_layers - self.of_layers(self.images.iter().flat_map(|one| &one.layers));
        let containers =
            |some: &[&v1::Container]| some.iter().map(|one| self.of_container(one)).sum();
        let volumes = |some: &[&v1::Volume]| some.iter().map(|one| one.size).sum();
        let runs =
            |one: &v1::Container| ["running", "paused", "restarting"].contains(&&*one.status);
        [
            total("Images", &self.images, |image| image.containers > 0, images, abandoned),
            total("Containers", &self.containers, runs, containers, 0),
            total("Local Volumes", &self.volumes, |volume| !volume.used_by.is_empty(), volumes, 0),
        ]
    }

    fn details(&self, now: Timestamp) -> [Vec<Row>; 3] {
        let with = |mut row: Row, key: &str, size| {
            row.fields.insert(key.to_owned(), human(size).into());
            row
        };
        let images = self.images.iter().filter_map(|image| {
            let others = self.images.iter().filter(|other| other.id != image.id);
            let layers = others.flat_map(|other| &other.layers);
            let shared = self.of_layers(layers.filter(|layer| image.layers.contains(layer)));
            let row = docker::image::rows(image, now, Trunc::Yes, false).into_iter().next()?;
            Some(with(
                with(row, "SharedSize", shared),
                "UniqueSize",
                image.size.saturating_sub(shared),
            ))
        });
        let containers = self.containers.iter().map(|one| {
            with(docker::container::row(one, now, Trunc::Yes), "Size", self.of_container(one))
        });
        let volumes = self.volumes.iter().map(|volume| docker::volume::row(volume, true));
        [images.collect(), containers.collect(), volumes.collect()]
    }
}

fn total<T>(
    kind: &str,
    all: &[T],
    is_active: impl Fn(&T) -> bool,
    size: impl Fn(&[&T]) -> u64,
    abandoned: u64,
) -> Row {
    let active: Vec<&T> = all.iter().filter(|one| is_active(one)).collect();
    let used = size(&all.iter().collect::<Vec<_>>()) + abandoned;
    let free = used - size(&active);
    let percent =
        free.saturating_mul(100).checked_div(used).map(|percent| format!(" ({percent}%)"));
    Row::new([
        ("Active", active.len().to_string()),
        ("Reclaimable", human(free) + &percent.unwrap_or_default()),
        ("Size", human(used)),
        ("TotalCount", all.len().to_string()),
        ("Type", kind.to_owned()),
    ])
}
