//! Access tokens and logins.

use std::sync::PoisonError;

use http::{HeaderValue, Method, StatusCode, Uri, header};
use serde::Deserialize;

use super::{
    Error,
    challenge::{self, Challenge},
    endpoint::{Call, Endpoint},
    url::{self, authority, is_https, origin},
};
use crate::{auth::Credentials, json};

const MAX_ANSWER: usize = 1 << 20;
const CLIENT_ID: &str = "weft";

/// Response of a token service.
#[derive(Deserialize, Default)]
#[serde(default)]
struct Granted {
    token: String,
    /// Takes precedence unless it is empty, as Harbor's is.
    access_token: String,
    refresh_token: String,
}

/// Response to `/v2/` without credentials.
pub(super) struct Root {
    /// URL that gave the response, after redirects.
    uri: Uri,
    challenge: Option<Challenge>,
}

/// Request to a token service.
struct Wanted<'a> {
    realm: &'a str,
    service: Option<&'a str>,
    scope: &'a str,
    credentials: Option<&'a Credentials>,
    /// Name of the object for errors.
    what: &'a str,
}

impl Endpoint {
    /// Returns the `Authorization` header that was got for this server and scope.
    pub(super) async fn token_for(&self, uri: &Uri, scope: &str) -> Option<HeaderValue> {
        self.tokens.lock().await.get(&(origin(uri), scope.to_owned())).cloned()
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
        root.challenge.clone().filter(|_| self.is_home(&root.uri))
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
        if tokens.get(&key) != refused.as_ref() {
            return Ok(true);
        }
        let secret = match (challenge, credentials) {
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
                Some(format!("Bearer {}", self.token(uri, &wanted).await?.access_token))
            }
        };
        let Some(secret) = secret else { return Ok(false) };
        let value = self.secret_header(&secret)?;
        let is_new = refused.as_ref() != Some(&value);
        tokens.insert(key, value);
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
        self.sent.lock().unwrap_or_else(PoisonError::into_inner).push(secret);
        Ok(value)
    }

    /// Returns all that a server could repeat and no error may show.
    pub(super) fn secrets(&self) -> Vec<String> {
        let mut all = self.sent.lock().unwrap_or_else(PoisonError::into_inner).clone();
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
