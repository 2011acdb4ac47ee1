//! Access tokens and logins.

use std::time::Duration;

use http::{HeaderValue, Method, StatusCode, Uri, header};
use serde::Deserialize;
use tokio::time::Instant;

use super::{
    Error,
    challenge::{self, Challenge},
    endpoint::{Call, Endpoint, Root, Token},
    url::{self, authority, is_https, origin},
};
use crate::{auth::Credentials, json};

const MAX_ANSWER: usize = 1 << 20;
const CLIENT_ID: &str = "weft";
/// Seconds that a token is taken to last at least, as the specification says, and at most.
const LIFETIME: (u64, u64) = (60, 86_400);
/// Seconds before its end at which a token is renewed.
const MARGIN: u64 = 10;

#[derive(Deserialize, Default)]
#[serde(default)]
struct Granted {
    token: String,
    /// Takes precedence unless it is empty, as Harbor's is.
    access_token: String,
    refresh_token: String,
    /// Seconds. A value of another type is ignored.
    expires_in: serde_json::Value,
}

impl Granted {
    fn renewal(&self) -> Instant {
        let seconds = self.expires_in.as_u64().unwrap_or(0).clamp(LIFETIME.0, LIFETIME.1);
        Instant::now() + Duration::from_secs(seconds - MARGIN)
    }
}

struct Wanted<'a> {
    realm: &'a str,
    service: Option<&'a str>,
    scope: &'a str,
    credentials: Option<&'a Credentials>,
    /// Name of the object for errors.
    what: &'a str,
}

impl Endpoint {
    /// Returns the `Authorization` header that was got for this server and the call's scope. Renews
    /// an old one first, because not every registry answers an expired token with a challenge.
    pub(super) async fn token_for(&self, uri: &Uri, call: &Call) -> Option<HeaderValue> {
        let Token { header, challenge, renewal } = self.held(uri, call).await?;
        if renewal.is_none_or(|time| Instant::now() < time) {
            return Some(header);
        }
        if let Err(error) = self.authorize(&challenge, call, uri, Some(header)).await {
            tracing::debug!(host = self.host, %error, "failed to renew a token");
        }
        Some(self.held(uri, call).await?.header)
    }

    /// Whether the call was authorized with the password itself instead of a token.
    pub(super) async fn has_sent_password(&self, uri: &Uri, call: &Call) -> bool {
        matches!(self.credentials, Some(Credentials::Password { .. }))
            && self.held(uri, call).await.is_some_and(|held| held.challenge == Challenge::Basic)
    }

    async fn held(&self, uri: &Uri, call: &Call) -> Option<Token> {
        self.tokens.lock().await.get(&(origin(uri), call.scope.clone())).cloned()
    }

    /// Returns the challenge for a refusal without one. Docker authenticates as `/v2/` asks it to,
    /// so some registries only ask there, and hide everything private from strangers.
    pub(super) async fn implied_challenge(&self, status: StatusCode) -> Option<Challenge> {
        let may_help = match status.as_u16() {
            401 | 403 => true,
            404 => self.credentials.is_some(),
            _ => false,
        };
        if !may_help {
            return None;
        }
        let root = self.root().await.ok()?;
        let mut challenge = root.challenge.clone().filter(|_| self.is_home(&root.uri))?;
        if let Challenge::Bearer { scope, .. } = &mut challenge {
            // A repository in the scope of `/v2/` is only an example, as on GHCR.
            scope.take_if(|scope| scope.starts_with("repository:"));
        }
        Some(challenge)
    }

    async fn root(&self) -> Result<&Root, Error> {
        let ask = || async {
            let call = Call::new(Method::GET, "/v2/".to_owned(), "", &self.host);
            let (uri, answer) = self.follow_plainly(&call, None).await?;
            Ok::<_, Error>(Root { uri, challenge: challenge::best(answer.headers()) })
        };
        self.root.get_or_try_init(ask).await
    }

    /// Returns the credentials for the server of `uri`. They belong to the registry, and to the
    /// server to which it redirects `/v2/` itself. Targets of other redirects get none.
    async fn credentials_for(&self, uri: &Uri) -> Option<&Credentials> {
        let credentials = self.credentials.as_ref()?;
        if self.is_home(uri) {
            return Some(credentials);
        }
        let is_safe = is_https(uri) || !self.is_encrypted();
        (is_safe && origin(&self.root().await.ok()?.uri) == origin(uri)).then_some(credentials)
    }

    /// Answers a challenge of the server of `uri`, which refused the token `refused`. Returns
    /// whether there is another token to try.
    pub(super) async fn authorize(
        &self,
        challenge: &Challenge,
        call: &Call,
        uri: &Uri,
        refused: Option<HeaderValue>,
    ) -> Result<bool, Error> {
        let credentials = self.credentials_for(uri).await;
        let key = (origin(uri), call.scope.clone());
        // The lock is held during the request, so that concurrent calls share one token.
        let mut tokens = self.tokens.lock().await;
        let held = tokens.get(&key);
        if held.map(|held| &held.header) != refused.as_ref() {
            return Ok(true);
        }
        let challenge = match (challenge, held) {
            // Harbor answers every refused token with a challenge for a password.
            (Challenge::Basic, Some(held)) => held.challenge.clone(),
            _ => challenge.clone(),
        };
        let mut renewal = None;
        let secret = match (&challenge, credentials) {
            (_, Some(token @ Credentials::RegistryToken(_))) => token.header(),
            (Challenge::Basic, credentials) => credentials.and_then(Credentials::header),
            (Challenge::Bearer { realm, service, scope }, credentials) => {
                let scope = match scope {
                    Some(asked) if !call.scope.is_empty() && self.is_home(uri) => {
                        merged(&call.scope, asked)
                    }
                    // Another server may know the repository by another name.
                    Some(asked) if !call.scope.is_empty() => asked.clone(),
                    _ => call.scope.clone(),
                };
                let (service, what) = (service.as_deref(), &call.what);
                let wanted = Wanted { realm, service, scope: &scope, credentials, what };
                let granted = self.token_with_any_class(uri, &wanted).await?;
                renewal = Some(granted.renewal());
                Some(format!("Bearer {}", granted.access_token))
            }
        };
        let Some(secret) = secret else { return Ok(false) };
        let header = self.secret_header(&secret)?;
        let is_new = refused.as_ref() != Some(&header);
        tokens.insert(key, Token { header, challenge, renewal });
        Ok(is_new)
    }

    /// Checks the credentials. Returns an identity token if the registry issues one.
    pub(super) async fn login(&self) -> Result<Option<Credentials>, Error> {
        let Root { uri, challenge } = self.root().await?;
        let mut identity = String::new();
        if let Some(Challenge::Bearer { realm, service, .. }) = challenge {
            let (service, credentials) = (service.as_deref(), self.credentials_for(uri).await);
            let wanted = Wanted { realm, service, scope: "", credentials, what: &self.host };
            if !matches!(credentials, Some(Credentials::RegistryToken(_))) {
                identity = self.token(uri, &wanted).await?.refresh_token;
            }
        }
        self.send(&Call::new(Method::GET, "/v2/".to_owned(), "", &self.host)).await?;
        Ok((!identity.is_empty()).then_some(Credentials::IdentityToken(identity)))
    }

    /// Like [`Self::token`], but asks again without the scopes that have a class, such as
    /// `repository(plugin)`, if the service refuses the whole request for them, as Quay does.
    async fn token_with_any_class(
        &self,
        from: &Uri,
        wanted: &Wanted<'_>,
    ) -> Result<Granted, Error> {
        let plain: Vec<&str> = wanted.scope.split(' ').filter(|one| !one.contains('(')).collect();
        let plain = plain.join(" ");
        match self.token(from, wanted).await {
            Err(Error::Status { status: StatusCode::BAD_REQUEST, .. }) if plain != wanted.scope => {
                self.token(from, &Wanted { scope: &plain, ..*wanted }).await
            }
            granted => granted,
        }
    }

    /// Asks the token service that the server of `from` has named. A request without a scope is a
    /// login.
    async fn token(&self, from: &Uri, wanted: &Wanted<'_>) -> Result<Granted, Error> {
        let realm = url::join(from, wanted.realm.as_bytes());
        let realm = realm.ok_or_else(|| Error::protocol(&self.host, "invalid token service"))?;
        if self.is_encrypted() && !is_https(&realm) && wanted.credentials.is_some() {
            let reason = "its token service expects the password without encryption";
            return Err(Error::protocol(&self.host, reason));
        }
        let login = wanted.credentials.and_then(Credentials::header);
        let login = login.map(|login| self.secret_header(&login)).transpose()?;
        let (uri, mut answer) = self.follow_plainly(&wanted.call(&realm), login).await?;
        if !answer.status().is_success() {
            let error = self.status_error(answer, &uri).await;
            let Error::Status { host: service, status, said } = error else { return Err(error) };
            let host = self.host.clone();
            return Err(match (status.as_u16(), wanted.credentials) {
                (401, Some(_)) | (400, Some(Credentials::IdentityToken(_))) => {
                    Error::Login { host, said }
                }
                (403, Some(_)) if wanted.scope.is_empty() => Error::Login { host, said },
                (401 | 403, _) => Error::Denied { what: wanted.what.to_owned(), said },
                _ => Error::Status { host: service, status, said },
            });
        }
        let host = authority(&uri);
        let body = self.transport.read(&host, answer.body_mut(), "token", MAX_ANSWER).await?;
        // The parser's error could quote the token.
        let mut granted: Granted = json::from_slice(&body).unwrap_or_default();
        if granted.access_token.is_empty() {
            granted.access_token = std::mem::take(&mut granted.token);
        }
        if granted.access_token.is_empty() {
            return Err(Error::protocol(&host, "the token service sent no token"));
        }
        Ok(granted)
    }

    /// Returns the value of an `Authorization` header, and keeps its secret out of later errors.
    fn secret_header(&self, text: &str) -> Result<HeaderValue, Error> {
        let mut value = HeaderValue::from_str(text.trim())
            .map_err(|_| Error::protocol(&self.host, "invalid characters in a token"))?;
        value.set_sensitive(true);
        let secret = text.split_once(' ').map_or(text, |(_, secret)| secret).trim().to_owned();
        self.sent.lock().push(secret);
        Ok(value)
    }

    /// Returns all that a server could repeat and no error may show.
    pub(super) fn secrets(&self) -> Vec<String> {
        let mut all = self.sent.lock().clone();
        all.extend(self.credentials.as_ref().map(|credentials| credentials.secret().to_owned()));
        all
    }
}

impl Wanted<'_> {
    fn call(&self, realm: &Uri) -> Call {
        let mut fields = vec![("client_id", CLIENT_ID)];
        fields.extend(self.service.map(|service| ("service", service)));
        if let Some(Credentials::IdentityToken(token)) = self.credentials {
            fields.extend([("scope", self.scope), ("grant_type", "refresh_token")]);
            fields.push(("refresh_token", token));
            let mut call = Call::new(Method::POST, realm.to_string(), self.scope, self.what)
                .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded");
            call.body = url::form(&fields).into();
            return call;
        }
        fields.extend(self.scope.split_whitespace().map(|one| ("scope", one)));
        if let Some(Credentials::Password { user, .. }) = self.credentials {
            fields.push(("account", user));
        }
        if self.scope.is_empty() {
            fields.push(("offline_token", "true"));
        }
        Call::new(Method::GET, url::with_fields(&realm.to_string(), &fields), self.scope, self.what)
    }
}

/// Returns the scopes `own`, and those of `asked` that they do not include.
fn merged(own: &str, asked: &str) -> String {
    let includes = |have: &str, want: &str| match (have.rsplit_once(':'), want.rsplit_once(':')) {
        (Some((resource, actions)), Some((wanted, needs))) => {
            resource == wanted && needs.split(',').all(|need| actions.split(',').any(|a| a == need))
        }
        _ => false,
    };
    let more = asked.split_whitespace().filter(|want| !own.split(' ').any(|h| includes(h, want)));
    own.split(' ').chain(more).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scopes_of_a_challenge_are_added_once() {
        let own = "repository:a:pull,push";
        assert_eq!(merged(own, "repository:a:push,pull repository:a:pull"), own);
        assert_eq!(merged(own, "repository:p/a:pull"), format!("{own} repository:p/a:pull"));
        assert_eq!(merged(own, "repository:a:*"), format!("{own} repository:a:*"));
    }
}
