//! Versions of the daemon and the command line.

use crate::objects;

objects! {
    /// The answer of the Engine API.
    pub struct Version {
        "Platform" platform: Component,
        "Version" version: String,
        "Components" components: Vec<Component>,
        "" details: Details [flatten],
    }

    pub struct Component {
        "Name" name: &'static str,
        "Version" version: Option<String> [omitempty],
        "Details" details: Option<Details> [omitempty],
    }

    pub struct Details {
        "ApiVersion" api_version: String,
        "MinAPIVersion" min_api_version: String,
        "GoVersion" go_version: &'static str,
        "Os" os: String,
        "Arch" arch: String,
        "KernelVersion" kernel_version: String,
    }

    /// The fields of `weft version --format`.
    pub struct Versions {
        "Client" client: Client,
        "Server" server: Option<Server>,
    }

    pub struct Client {
        "Version" version: &'static str,
        "Os" os: &'static str,
        "Arch" arch: &'static str,
    }

    pub struct Server {
        "Version" version: String,
        "KernelVersion" kernel_version: String,
    }
}
