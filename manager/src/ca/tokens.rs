//! Validation of join tokens.

use subtle::ConstantTimeEq as _;
use thiserror::Error;
use weft_identity::{JoinToken, ca_digest};
use weft_model::Time;
use weft_model::object::{ExtraToken, Secret, Tokens};
use weft_model::spec::Role;

/// Reasons for refusing a well-formed token.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum JoinRefused {
    /// The root's digest in the token does not match. It is not secret, so the reason may be shown.
    #[error("the join token belongs to another cluster")]
    OtherCluster,
    /// The secret is invalid. All reasons have the same message, so that the caller does not learn
    /// which it is.
    #[error("the join token is not valid")]
    Secret(RefusalReason),
}

/// Reasons why a secret is invalid, only for the managers' log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RefusalReason {
    /// There is no such token, or it was rotated.
    Unknown,
    Expired,
    UsedUp,
}

pub fn new_secret() -> Secret {
    rand::random()
}

pub fn join_token(root_pem: &str, secret: Secret) -> JoinToken {
    JoinToken { ca_digest: ca_digest(root_pem), secret }
}

/// Returns the role of a token. The time taken does not depend on which secret matches, or how much
/// of it.
pub fn check_token(
    shown: &JoinToken,
    root_pem: &str,
    tokens: &Tokens,
    now: Time,
) -> Result<Role, JoinRefused> {
    if shown.ca_digest != ca_digest(root_pem) {
        return Err(JoinRefused::OtherCluster);
    }
    let mut found = Err(RefusalReason::Unknown);
    let extra = tokens.extra.iter().map(|token| (token.secret, extra_role(token, now)));
    // The permanent tokens come last, so that they take precedence over an extra token with the
    // same secret.
    let permanent = [(tokens.worker, Ok(Role::Worker)), (tokens.manager, Ok(Role::Manager))];
    for (secret, outcome) in extra.chain(permanent) {
        if shown.secret.ct_eq(&secret).into() {
            found = outcome;
        }
    }
    found.map_err(JoinRefused::Secret)
}

fn extra_role(token: &ExtraToken, now: Time) -> Result<Role, RefusalReason> {
    if token.expires.is_some_and(|end| now >= end) {
        return Err(RefusalReason::Expired);
    }
    if token.uses == Some(0) {
        return Err(RefusalReason::UsedUp);
    }
    Ok(token.role)
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROOT: &str = "-----BEGIN CERTIFICATE-----\nMA==\n-----END CERTIFICATE-----\n";
    const NOW: Time = Time(1_000);

    fn extra(first: u8, role: Role, expires: Option<u64>, uses: Option<u32>) -> ExtraToken {
        ExtraToken { secret: [first; 16], role, expires: expires.map(Time), uses }
    }

    fn tokens() -> Tokens {
        let extra = vec![
            extra(3, Role::Manager, Some(1_001), None),
            extra(4, Role::Worker, Some(1_000), None),
            extra(5, Role::Worker, None, Some(1)),
            extra(6, Role::Worker, None, Some(0)),
        ];
        Tokens { worker: [1; 16], manager: [2; 16], extra }
    }

    fn check(secret: Secret) -> Result<Role, JoinRefused> {
        check_token(&join_token(ROOT, secret), ROOT, &tokens(), NOW)
    }

    #[test]
    fn the_secret_decides_the_role() {
        let cases = [(1, Role::Worker), (2, Role::Manager), (3, Role::Manager), (5, Role::Worker)];
        for (first, role) in cases {
            assert_eq!(check([first; 16]), Ok(role), "secret {first}");
        }
    }

    #[test]
    fn all_token_refusals_have_the_same_message() {
        let mut nearly = [1; 16];
        nearly[15] ^= 1;
        let cases = [
            ([0; 16], RefusalReason::Unknown),
            (nearly, RefusalReason::Unknown),
            ([4; 16], RefusalReason::Expired),
            ([6; 16], RefusalReason::UsedUp),
        ];
        for (secret, reason) in cases {
            let refused = check(secret).unwrap_err();
            assert_eq!(refused, JoinRefused::Secret(reason));
            assert_eq!(refused.to_string(), "the join token is not valid");
        }
    }

    #[test]
    fn a_good_secret_of_another_cluster_is_refused() {
        let shown = join_token("another root", [1; 16]);
        assert_eq!(check_token(&shown, ROOT, &tokens(), NOW), Err(JoinRefused::OtherCluster));
    }
}
