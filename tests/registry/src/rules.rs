//! The behaviour of a server, and that of well-known registries.

use std::sync::Arc;

use Quirk::*;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Login {
    #[default]
    Open,
    Basic,
    /// Issues tokens with access to everyone.
    Token,
    /// Issues tokens with access only to logged-in users.
    PrivateToken,
}

/// A departure from the reference implementation that clients have to cope with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Quirk {
    /// A token comes with an empty `access_token`.
    EmptyAccessToken,
    /// A token comes only as `access_token`.
    OnlyAccessToken,
    /// A token comes as `Token`, with other fields that are `null`.
    CapitalToken,
    /// The token service redirects to another path.
    MovedTokenService,
    /// The address of the token service has `http`, also if the server has TLS.
    PlainTokenService,
    /// Tokens must have a scope that only the challenge names.
    OwnScope,
    /// All tokens expire before the first `PATCH`.
    ExpiringTokens,
    /// A request with a refused token gets a challenge for a password.
    BasicAfterToken,
    /// A request with a refused token gets 400 without a challenge.
    BadRequestAfterToken,
    /// A request with a refused token gets 403 without a challenge.
    ForbiddenAfterToken,
    /// The challenge of `/v2/` has the scope of an example, for which there are no tokens.
    ExampleScope,
    /// The token service answers a wrong password with 403.
    ForbiddenLogins,
    /// The token service answers a scope with a class with 400.
    NoClasses,
    /// A token has only the last of several scopes.
    LastScopeOnly,
    /// Only `/v2/` has a challenge. Other requests without a token get 404.
    HiddenRepositories,
    /// Only `/v2/` has a challenge. Other requests without a token get 403.
    ForbiddenRepositories,
    /// `HEAD` gets 405.
    NoHead,
    /// `HEAD` for a manifest gets 404, as from a cache that does not have it yet.
    HeadFindsNothing,
    /// `HEAD` for a blob gets 401, also with a token.
    RefusedBlobHeads,
    /// A request for a manifest gets 406 unless it accepts `application/json`.
    NeedsJson,
    /// The body of a 429 is plain text.
    PlainLimit,
    NoDigestHeader,
    WrongDigestHeader,
    /// Manifests have the type `text/plain`.
    WrongContentType,
    /// Manifests of OCI cannot be pushed.
    OnlyDockerManifests,
    /// Redirects to storage have the status 302 instead of 307.
    FoundInStorage,
    /// A request for a range gets 416.
    RefusedRanges,
    /// A range comes with the status 200.
    RangeWithoutStatus,
    /// `POST` and `PUT` without a length get 411.
    NeedsLength,
    /// A request to mount a blob gets 401.
    RefusedMounts,
    /// The location of an upload is relative to the request's path.
    RelativeLocation,
    /// The location of an upload is a URL with a port, also with the default one.
    LocationWithPort,
    /// `PATCH` gets 201 instead of 202.
    CreatedAfterPatch,
    /// All bytes of a blob must come in one request.
    NoChunks,
    /// The response to `PATCH` has no location.
    NoLocationAfterPatch,
    /// The messages of errors repeat the request's URL, credentials and body.
    Indiscreet,
}

/// Faults and unusual behaviour of a server.
#[derive(Default, Clone)]
pub struct Rules {
    pub login: Login,
    pub quirks: Vec<Quirk>,
    /// Class of all repositories, which the scope of a token must name.
    pub class: Option<&'static str>,
    /// Whether no token permits a push.
    pub read_only: bool,
    /// Path before `/v2/`.
    pub prefix: &'static str,
    /// Number of requests that are answered with 429.
    pub busy: usize,
    pub retry_after: Option<&'static str>,
    /// Number of requests that are answered with 500.
    pub broken: usize,
    /// Number of bytes of a blob after which the connection breaks.
    pub cut: Option<usize>,
    /// Whether the connection stalls instead of breaking.
    pub silent: bool,
    /// Whether the server ignores ranges and sends blobs from the start.
    pub no_ranges: bool,
    /// Whether one bit of each blob is flipped.
    pub damage: bool,
    /// Server to which requests for blobs are redirected.
    pub storage: Option<String>,
    /// Server to which all requests are redirected.
    pub moved: Option<String>,
    pub tls: Option<Arc<rustls::ServerConfig>>,
}

/// The registries below are imitations, after the sources that docs/development/testing.md names.
impl Rules {
    pub fn with(login: Login, quirks: &[Quirk]) -> Rules {
        Rules { login, quirks: quirks.to_vec(), ..Rules::default() }
    }

    pub fn docker_hub() -> Rules {
        Rules::with(Login::Token, &[PlainLimit])
    }

    /// Harbor with a public project.
    pub fn harbor() -> Rules {
        Rules::with(Login::Token, &[EmptyAccessToken, RefusedMounts, BasicAfterToken])
    }

    pub fn ghcr() -> Rules {
        Rules::with(Login::Token, &[ExampleScope, ForbiddenLogins, ForbiddenAfterToken])
    }

    pub fn quay() -> Rules {
        Rules::with(Login::Token, &[NoClasses, FoundInStorage])
    }

    /// GitLab as of 2017.
    pub fn gitlab() -> Rules {
        Rules::with(Login::PrivateToken, &[LastScopeOnly])
    }

    pub fn ecr_public() -> Rules {
        Rules::with(Login::Token, &[OwnScope, BadRequestAfterToken, RefusedBlobHeads])
    }

    pub fn ecr() -> Rules {
        Rules::with(Login::Basic, &[CreatedAfterPatch, NoChunks])
    }

    pub fn artifact_registry() -> Rules {
        Rules::with(Login::PrivateToken, &[NeedsLength, NoChunks])
    }

    pub fn acr() -> Rules {
        Rules::with(Login::PrivateToken, &[OnlyAccessToken])
    }

    pub fn nexus() -> Rules {
        Rules::with(Login::Basic, &[NoDigestHeader, NeedsLength])
    }

    pub fn artifactory() -> Rules {
        Rules::with(
            Login::PrivateToken,
            &[LocationWithPort, HiddenRepositories, NeedsJson, FoundInStorage],
        )
    }

    pub(crate) fn has(&self, quirk: Quirk) -> bool {
        self.quirks.contains(&quirk)
    }
}
