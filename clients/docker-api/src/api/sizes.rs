//! Disk usage of containers and images.

use weft_docker_types::json::{container::details::Size, image::Summary};
use weft_proto::v1;

use crate::{Call, Result};

pub struct Sizes {
    usage: v1::DiskUsageResponse,
    images: Vec<v1::Image>,
}

impl Sizes {
    pub async fn measure(call: &Call) -> Result<Self> {
        let usage = rpc!(call, layers.disk_usage(DiskUsageRequest {})).await?;
        Ok(Self { usage, images: rpc!(call, images.list(ListImagesRequest {})).await?.images })
    }

    pub async fn if_asked(call: &Call) -> Result<Option<Self>> {
        Ok(if call.query.flag("size") { Some(Self::measure(call).await?) } else { None })
    }

    pub fn container(&self, id: &str, image: &str) -> Size {
        let own = self.usage.containers.get(id).copied().unwrap_or(0);
        let image = self.images.iter().find(|it| it.id == image).map_or(0, |it| it.size);
        Size { own: Some(own), with_image: Some(own + image) }
    }

    pub fn images(&self) -> Vec<Summary> {
        let summary = |image: &v1::Image| {
            let is_shared = |layer: &&String| {
                self.images.iter().any(|other| other.id != image.id && other.layers.contains(layer))
            };
            let shared = image.layers.iter().filter(is_shared);
            let size: u64 = shared.filter_map(|layer| self.usage.image_layers.get(layer)).sum();
            Summary { shared_size: size.cast_signed(), ..Summary::new(image) }
        };
        self.images.iter().map(summary).collect()
    }

    pub fn of_images(&self) -> u64 {
        self.usage.image_layers.values().sum()
    }
}
