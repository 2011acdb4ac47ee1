//! The cluster's certificate authority and its join tokens.
//!
//! The authority is a root certificate with its key, created with the cluster and stored in the
//! replicated state as PEM; the leader creates an [`Authority`] from them to sign certificates. A
//! node generates its own key and sends a signing request. The contents of the certificate come
//! from the token or from the node's record, never from the request.

pub mod authority;
pub mod csr;
pub mod membership;
pub mod own;
pub mod rotation;
pub mod throttle;
pub mod tokens;

pub use authority::{
    Authority, AuthorityError, IssueError, Issued, MAX_VALIDITY, MIN_VALIDITY, Subject,
};
pub use membership::{ProofError, prove_member, valid_roots};
pub use own::{OwnError, sign_own};
pub use rotation::{ExternalRoot, RotationError, next_root};
pub use throttle::Throttle;
pub use tokens::{JoinRefused, RefusalReason, check_token, join_token, new_secret};
