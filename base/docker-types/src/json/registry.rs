//! Logins at registries, their images, and the progress of transfers.

use weft_proto::v1;

use super::answer::Failure;
use crate::objects;

objects! {
    pub struct Login: Read {
        "username" username: String,
        "password" password: String,
        "identitytoken" identity_token: String,
        "registrytoken" registry_token: String,
        /// `USERNAME:PASSWORD` in base64.
        "auth" auth: String,
        "serveraddress" server: String,
        "email" email: () [ignored],
    }

    pub struct LoggedIn {
        "Status" status: &'static str,
        "IdentityToken" identity_token: String,
    }

    pub struct Distribution {
        "Descriptor" descriptor: Descriptor,
        "Platforms" platforms: Vec<Platform>,
    }

    pub struct Descriptor { "digest" digest: String }

    pub struct Platform {
        "os" os: Option<String> [omitempty],
        "architecture" architecture: Option<String> [omitempty],
        "variant" variant: Option<String> [omitempty],
    }

    /// One line of a stream.
    pub struct Progress {
        "stream" stream: Option<String> [omitempty],
        "status" status: Option<String> [omitempty],
        "id" layer: Option<String> [omitempty],
        "progressDetail" bytes: Option<Bytes> [omitempty],
        "aux" pushed: Option<Pushed> [omitempty],
        "error" error: Option<String> [omitempty],
        "errorDetail" error_detail: Option<Failure> [omitempty],
    }

    pub struct Bytes {
        "current" current: Option<u64> [omitempty],
        "total" total: u64 [omitempty],
    }

    pub struct Pushed {
        "Tag" tag: String,
        "Digest" digest: String,
        "Size" size: u64,
    }
}

impl Progress {
    pub fn status(status: String) -> Self {
        Self { status: Some(status), ..Self::default() }
    }

    pub fn layer(v1::LayerProgress { layer, state, current, total }: v1::LayerProgress) -> Self {
        let bytes = Bytes { current: (total > 0).then_some(current), total };
        Self { layer: Some(layer), bytes: Some(bytes), ..Self::status(state) }
    }

    pub fn failed(message: &str) -> Self {
        let detail = Failure { message: message.into() };
        Self { error: Some(message.into()), error_detail: Some(detail), ..Self::default() }
    }
}
