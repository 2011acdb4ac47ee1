//! Disk usage of containers and images.

use serde_json::{Value, json};
use weft_proto::v1;

use crate::{call::Call, error::Result, filter::text, reply::extend};

pub struct Sizes {
    pub(super) usage: v1::DiskUsageResponse,
    pub(super) images: Vec<v1::Image>,
}

impl Sizes {
    pub async fn measure(call: &Call) -> Result<Self> {
        let usage = rpc!(call, layers.disk_usage(DiskUsageRequest {})).await?;
        Ok(Self { usage, images: rpc!(call, images.list(ListImagesRequest {})).await?.images })
    }

    /// Adds the sizes to summaries or details of containers.
    pub fn add_to(&self, containers: &mut [Value]) {
        for container in containers {
            let own = self.usage.containers.get(text(container, "/Id")).copied().unwrap_or(0);
            let id = container.get("ImageID").unwrap_or(&container["Image"]);
            let image =
                self.images.iter().find(|image| *id == image.id).map_or(0, |image| image.size);
            extend(container, json!({"SizeRw": own, "SizeRootFs": own + image}));
        }
    }

    /// Returns the size of all layers of images.
    pub fn of_images(&self) -> u64 {
        self.usage.image_layers.values().sum()
    }
}
