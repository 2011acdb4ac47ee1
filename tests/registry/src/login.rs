//! Access checks and the token service.

use base64::{Engine, prelude::BASE64_STANDARD};
use http::{Method, StatusCode, header};
use serde_json::json;

use crate::{Answer, IDENTITY, Login, PASSWORD, Quirk, Seen, State, USER, fields, plain, refuse};

const SERVICE: &str = "test, service";
const OWN_SCOPE: &str = "project:all:enter";

/// Returns the refusal of a request for a path below `/v2/`, unless the request is permitted.
pub(crate) fn refusal(state: &mut State, request: &Seen, path: &str) -> Option<Answer> {
    if request.method == Method::PATCH && state.rules.has(Quirk::ExpiringTokens) {
        state.rules.quirks.retain(|quirk| *quirk != Quirk::ExpiringTokens);
        state.tokens.values_mut().for_each(String::clear);
    }
    let rules = &state.rules;
    let is_mount = request.path.contains("mount=");
    if is_allowed(state, request, path) && !(is_mount && rules.has(Quirk::RefusedMounts)) {
        return None;
    }
    if !path.is_empty() && !request.headers.contains_key(header::AUTHORIZATION) {
        if rules.has(Quirk::HiddenRepositories) {
            return Some(refuse(StatusCode::NOT_FOUND, "NAME_UNKNOWN", &[]));
        }
        if rules.has(Quirk::ForbiddenRepositories) {
            return Some(refuse(StatusCode::FORBIDDEN, "DENIED", &[]));
        }
    }
    let has_tls = rules.tls.is_some() && !rules.has(Quirk::PlainTokenService);
    let scheme = if has_tls { "https" } else { "http" };
    let host = request.header(header::HOST).unwrap();
    let scope = if rules.has(Quirk::OwnScope) { OWN_SCOPE } else { "" };
    let challenge = match rules.login {
        Login::Basic => "Basic realm=\"here\"".to_owned(),
        _ => {
            format!(r#"Bearer realm="{scheme}://{host}/token",service="{SERVICE}",scope="{scope}""#)
        }
    };
    Some(refuse(StatusCode::UNAUTHORIZED, "UNAUTHORIZED", &[("WWW-Authenticate", &challenge)]))
}

fn is_allowed(state: &State, request: &Seen, path: &str) -> bool {
    let (rules, given) = (&state.rules, request.header(header::AUTHORIZATION));
    match rules.login {
        Login::Open => return true,
        Login::Basic => return given == Some(basic().as_str()),
        Login::Token | Login::PrivateToken => {}
    }
    let Some(scope) = given.and_then(|given| state.tokens.get(given.strip_prefix("Bearer ")?))
    else {
        return false;
    };
    let action =
        if [Method::GET, Method::HEAD].contains(&request.method) { "pull" } else { "push" };
    let end = ["/blobs/", "/manifests/"].iter().find_map(|part| path.find(part));
    let class = rules.class.map(|class| format!("({class})")).unwrap_or_default();
    let repository = format!("repository{class}:{}:", &path[..end.unwrap_or(0)]);
    let is_granted = scope.split(' ').any(|s| s.starts_with(&repository) && s.contains(action));
    path.is_empty() || (is_granted && (scope.contains(OWN_SCOPE) || !rules.has(Quirk::OwnScope)))
}

fn basic() -> String {
    format!("Basic {}", BASE64_STANDARD.encode(format!("{USER}:{PASSWORD}")))
}

pub(crate) fn token(state: &mut State, request: &Seen, body: &[u8]) -> Answer {
    if state.rules.has(Quirk::MovedTokenService) && !request.path.starts_with("/token/new") {
        let to = request.path.replacen("/token", "/token/new", 1);
        return plain(StatusCode::TEMPORARY_REDIRECT, &[("Location", &to)], "");
    }
    let form = request.path.split_once('?').map(|(_, query)| query);
    let fields = fields(form.unwrap_or_else(|| std::str::from_utf8(body).unwrap()));
    let find = |name: &str| fields.iter().find(|(key, _)| key == name).map(|(_, value)| &**value);
    assert_eq!(find("service"), Some(SERVICE));
    let login = request.header(header::AUTHORIZATION);
    let is_user = match login {
        Some(login) => login == basic(),
        None => find("refresh_token") == Some(IDENTITY),
    };
    if (login.is_some() || find("refresh_token").is_some()) && !is_user {
        return refuse(StatusCode::UNAUTHORIZED, "UNAUTHORIZED", &[]);
    }
    let scopes: Vec<_> =
        fields.iter().filter(|(key, _)| key == "scope").map(|(_, s)| &**s).collect();
    let is_granted = is_user || state.rules.login == Login::Token;
    let token = format!("bearer-secret-{}", state.tokens.len());
    state.tokens.insert(token.clone(), if is_granted { scopes.join(" ") } else { String::new() });
    let mut answer = if state.rules.has(Quirk::EmptyAccessToken) {
        json!({ "token": token, "access_token": "", "expires_in": 1800 })
    } else if state.rules.has(Quirk::OnlyAccessToken) {
        json!({ "access_token": token })
    } else if state.rules.has(Quirk::CapitalToken) {
        json!({ "Token": token, "access_token": null, "expires_in": null })
    } else {
        json!({ "token": token, "expires_in": 60 })
    };
    answer["refresh_token"] = json!(find("offline_token").map(|_| IDENTITY));
    plain(StatusCode::OK, &[], answer.to_string())
}
