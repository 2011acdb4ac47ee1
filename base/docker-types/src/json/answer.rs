//! The short answers of the Engine API about the objects of one host.

use super::{container::details, image, volume::Volume};
use crate::objects;

objects! {
    pub struct Failure { "message" message: String }

    pub struct Created {
        "Id" id: String,
        /// For a container.
        "Warnings" warnings: Option<Vec<String>> [omitempty],
        /// For a network.
        "Warning" warning: Option<String> [omitempty],
    }

    pub struct Updated { "Warnings" warnings: Vec<String> }

    pub struct Exit {
        "StatusCode" code: i32,
        "Error" error: Option<ExitError> [omitempty],
    }

    pub struct ExitError { "Message" message: String }

    pub struct Top {
        "Titles" titles: Vec<String>,
        "Processes" processes: Vec<Vec<String>>,
    }

    /// A file in the writable layer of a container.
    pub struct Change {
        "Path" path: String,
        "Kind" kind: Option<usize>,
    }

    pub struct PathStat {
        "name" name: String,
        "size" size: u64,
        "mode" mode: u32,
        "mtime" modified: String,
        "linkTarget" link_target: String,
    }

    pub struct Volumes {
        "Volumes" volumes: Vec<Volume>,
        "Warnings" warnings: Option<Vec<String>>,
    }

    pub struct DiskUsage {
        "LayersSize" layers_size: u64,
        "Images" images: Vec<image::Summary>,
        "Containers" containers: Vec<details::Summary>,
        "Volumes" volumes: Vec<Volume>,
        "BuildCache" build_cache: Vec<()>,
    }

    /// Has only the list of the kind that was pruned.
    pub struct Pruned {
        "ContainersDeleted" containers: Option<Vec<String>> [omitempty],
        "ImagesDeleted" images: Option<Vec<image::Removal>> [omitempty],
        "NetworksDeleted" networks: Option<Vec<String>> [omitempty],
        "VolumesDeleted" volumes: Option<Vec<String>> [omitempty],
        "SpaceReclaimed" reclaimed: Option<u64> [omitempty],
    }
}
