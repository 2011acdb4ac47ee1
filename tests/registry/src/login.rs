//! Access checks and the token service.

use base64::{Engine, prelude::BASE64_STANDARD};
use http::{Method, StatusCode, header};
use serde_json::json;

use crate::{Answer, IDENTITY, Login, PASSWORD, Quirk, Seen, State, USER, fields, plain, refuse};

const SERVICE: &str = "test, service";
const OWN_SCOPE: &str = "project:all:enter";
const EXAMPLE_SCOPE: &str = "repository:user/image:pull";

/// Returns the refusal of a request for a path below `/v2/`, unless the request is permitted.
pub(crate) fn refusal(state: &mut State, request: &Seen, path: &str) -> Option<Answer> {
    if request.method == Method::PATCH && state.rules.has(Quirk::ExpiringTokens) {
        state.rules.quirks.retain(|quirk| *quirk != Quirk::ExpiringTokens);
        state.expire_tokens();
    }
    let rules = &state.rules;
    let is_mount = request.path.contains("mount=");
    let is_blob_head = request.method == Method::HEAD && path.contains("/blobs/");
    let is_refused = (is_mount && rules.has(Quirk::RefusedMounts))
        || (is_blob_head && rules.has(Quirk::RefusedBlobHeads));
    let is_allowed = is_allowed(state, request, path);
    if is_allowed && !is_refused {
        return None;
    }
    let has_login = request.headers.contains_key(header::AUTHORIZATION);
    if has_login && !is_allowed {
        if rules.has(Quirk::BadRequestAfterToken) {
            return Some(refuse(StatusCode::BAD_REQUEST, "DENIED", &[]));
        }
        if rules.has(Quirk::ForbiddenAfterToken) {
            return Some(refuse(StatusCode::FORBIDDEN, "DENIED", &[]));
        }
    }
    if !path.is_empty() && !has_login {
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
    let scope = if rules.has(Quirk::OwnScope) {
        OWN_SCOPE
    } else if path.is_empty() && rules.has(Quirk::ExampleScope) {
        EXAMPLE_SCOPE
    } else {
        ""
    };
    let challenge =
        if rules.login == Login::Basic || (has_login && rules.has(Quirk::BasicAfterToken)) {
            "Basic realm=\"here\"".to_owned()
        } else {
            format!(r#"Bearer realm="{scheme}://{host}/token",service="{SERVICE}",scope="{scope}""#)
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
    if action == "push" && rules.read_only {
        return false;
    }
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
        if state.rules.has(Quirk::ForbiddenLogins) {
            return refuse(StatusCode::FORBIDDEN, "DENIED", &[]);
        }
        return refuse(StatusCode::UNAUTHORIZED, "UNAUTHORIZED", &[]);
    }
    let scopes = fields.iter().filter(|(key, _)| key == "scope");
    let mut scopes: Vec<_> = scopes.flat_map(|(_, scope)| scope.split(' ')).collect();
    if state.rules.has(Quirk::ExampleScope) && scopes.contains(&EXAMPLE_SCOPE) {
        return refuse(StatusCode::FORBIDDEN, "DENIED", &[]);
    }
    if state.rules.has(Quirk::NoClasses) && scopes.iter().any(|scope| scope.contains('(')) {
        return refuse(StatusCode::BAD_REQUEST, "INVALID_REQUEST", &[]);
    }
    if state.rules.has(Quirk::LastScopeOnly) {
        scopes = scopes.pop().into_iter().collect();
    }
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
