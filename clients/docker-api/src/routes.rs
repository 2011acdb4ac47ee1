//! Finds the handler of a request. The read-only socket has the routes of [`reading`] and no others.

use std::future::ready;

use futures::{FutureExt as _, future::BoxFuture};
use http::{Method, StatusCode};
use weft_docker_types::json::answer::Pruned;
use weft_docker_types::text::escape::shown;

use crate::{
    api::{
        attach, containers, events, exec, files, images, layers, lifecycle, logs, networks, nodes,
        plugins, registry, runtime, secrets, services, swarm, system, tasks, volumes,
    },
    call::Call,
    error::Error,
    query::check_version,
    reply::{self, Reply},
};

type Handler<'a> = Option<BoxFuture<'a, Reply>>;

pub async fn dispatch(call: &Call) -> Reply {
    check_version(call.version)?;
    let path = segments(&call.method, &call.path);
    match path[..] {
        ["swarm" | "nodes" | "services" | "tasks" | "secrets" | "configs", ..] => {
            handle(call, path).await.map_err(Error::in_swarm)
        }
        _ => handle(call, path).await,
    }
}

async fn handle<'a>(call: &'a Call, path: Vec<&'a str>) -> Reply {
    let is_get = matches!(call.method, Method::GET | Method::HEAD);
    if is_get && let Some(handler) = reading(call, &path) {
        return handler.await;
    }
    let request = format!("{} {}", call.method, shown(&call.path));
    let handler = match call.method {
        Method::GET | Method::HEAD => sensitive(call, &path),
        Method::POST => post_container(call, &path).or_else(|| post(call, &path)),
        Method::PUT => match path[..] {
            ["containers", name, "archive"] => Some(files::upload(call, name).boxed()),
            _ => None,
        },
        Method::DELETE => delete(call, &path),
        _ => None,
    };
    match (handler, &path[..]) {
        (Some(_), _) if call.is_read_only() => {
            Err(Error::new(StatusCode::FORBIDDEN, format!("{request}: this socket is read-only")))
        }
        (Some(handler), _) => handler.await,
        (None, ["build" | "session" | "grpc", ..]) => {
            Err(Error::unsupported("builds; build the image elsewhere, then pull or load it"))
        }
        (None, _) => {
            Err(Error::new(StatusCode::NOT_FOUND, format!("{request}: not supported by Weft")))
        }
    }
}

/// Splits a path. The name of an image or plugin is one segment, although it may contain slashes.
fn segments<'a>(method: &Method, path: &'a str) -> Vec<&'a str> {
    match path.trim_matches('/').split_once('/') {
        Some((kind @ ("images" | "distribution" | "plugins"), rest)) => match rest.rsplit_once('/')
        {
            Some((name, action)) if method != Method::DELETE => vec![kind, name, action],
            _ => vec![kind, rest],
        },
        _ => path.split('/').filter(|segment| !segment.is_empty()).collect(),
    }
}

fn reading<'a>(call: &'a Call, path: &[&'a str]) -> Handler<'a> {
    Some(match *path {
        ["_ping"] => system::ping(call).boxed(),
        ["version"] => system::version(call).boxed(),
        ["info"] => system::info(call).boxed(),
        ["events"] => events::events(call).boxed(),
        ["system", "df"] => layers::disk_usage(call).boxed(),
        ["containers", "json"] => containers::list(call).boxed(),
        ["containers", name, "json"] => containers::inspect(call, name).boxed(),
        ["containers", name, "logs"] => logs::container(call, name).boxed(),
        ["containers", name, "stats"] => runtime::stats(call, name).boxed(),
        ["images", "json"] => images::list(call).boxed(),
        ["images", name, "json"] => images::inspect(call, name).boxed(),
        ["images", name, "history"] => images::history(call, name).boxed(),
        ["volumes"] => volumes::list(call).boxed(),
        ["volumes", name] => volumes::inspect(call, name).boxed(),
        ["networks"] => networks::list(call).boxed(),
        ["networks", name] => networks::inspect(call, name).boxed(),
        ["swarm"] => swarm::inspect(call).boxed(),
        ["nodes"] => nodes::list(call).boxed(),
        ["nodes", name] => nodes::inspect(call, name).boxed(),
        ["services"] => services::list(call).boxed(),
        ["services", name] => services::inspect(call, name).boxed(),
        ["services", name, "logs"] => logs::service(call, name).boxed(),
        ["tasks"] => tasks::list(call).boxed(),
        ["tasks", name] => tasks::inspect(call, name).boxed(),
        ["tasks", name, "logs"] => logs::task(call, name).boxed(),
        ["secrets" | "configs"] => secrets::list(call).boxed(),
        ["secrets" | "configs", name] => secrets::inspect(call, name).boxed(),
        ["plugins"] => plugins::list(call).boxed(),
        ["plugins", name, "json"] => plugins::inspect(call, name).boxed(),
        _ => return None,
    })
}

/// Requests that change nothing, but reveal files or keys, run a program, or contact a registry.
fn sensitive<'a>(call: &'a Call, path: &[&'a str]) -> Handler<'a> {
    Some(match *path {
        ["containers", name, "archive"] => files::download(call, name).boxed(),
        ["containers", name, "top"] => runtime::top(call, name).boxed(),
        ["containers", name, "changes"] => layers::changes(call, name).boxed(),
        ["containers", name, "export"] => layers::export(call, name).boxed(),
        ["exec", id, "json"] => ready(exec::inspect(call, id)).boxed(),
        ["images", "get"] => images::save(call, call.query.all("names")).boxed(),
        ["images", name, "get"] => images::save(call, vec![name.to_owned()]).boxed(),
        ["distribution", name, "json"] => registry::distribution(call, name).boxed(),
        ["plugins", "privileges"] => plugins::privileges(call).boxed(),
        ["swarm", "unlockkey"] => swarm::unlock_key(call).boxed(),
        _ => return None,
    })
}

fn post_container<'a>(call: &'a Call, path: &[&'a str]) -> Handler<'a> {
    Some(match *path.strip_prefix(&["containers"])? {
        ["create"] => lifecycle::create(call).boxed(),
        ["prune"] => lifecycle::prune(call).boxed(),
        [name, "start"] => lifecycle::start(call, name).boxed(),
        [name, "stop"] => lifecycle::stop(call, name).boxed(),
        [name, "restart"] => lifecycle::restart(call, name).boxed(),
        [name, "kill"] => lifecycle::kill(call, name).boxed(),
        [name, "wait"] => events::wait(call, name).boxed(),
        [name, "attach"] => attach::attach(call, name).boxed(),
        [name, "resize"] => attach::resize(call, name).boxed(),
        [name, "exec"] => exec::create(call, name).boxed(),
        [name, "pause"] => runtime::pause(call, name).boxed(),
        [name, "unpause"] => runtime::unpause(call, name).boxed(),
        [name, "rename"] => runtime::rename(call, name).boxed(),
        [name, "update"] => runtime::update(call, name).boxed(),
        _ => return None,
    })
}

fn post<'a>(call: &'a Call, path: &[&'a str]) -> Handler<'a> {
    Some(match *path {
        ["auth"] => registry::auth(call).boxed(),
        ["commit"] => layers::commit(call).boxed(),
        // Part of `docker system prune`. Without builds, there is no cache.
        ["build", "prune"] => {
            ready(reply::json(Pruned { reclaimed: Some(0), ..Pruned::default() })).boxed()
        }
        ["exec", id, "start"] => exec::start(call, id).boxed(),
        ["exec", id, "resize"] => exec::resize(call, id).boxed(),
        ["images", "create"] => registry::pull(call).boxed(),
        ["images", "load"] => images::load(call).boxed(),
        ["images", "prune"] => images::prune(call).boxed(),
        ["images", name, "push"] => registry::push(call, name).boxed(),
        ["images", name, "tag"] => images::tag(call, name).boxed(),
        ["volumes", "create"] => volumes::create(call).boxed(),
        ["volumes", "prune"] => volumes::prune(call).boxed(),
        ["plugins", "pull"] => plugins::pull(call).boxed(),
        ["plugins", name, "upgrade"] => plugins::upgrade(call, name).boxed(),
        ["plugins", name, "set"] => plugins::set(call, name).boxed(),
        ["plugins", name, "enable"] => plugins::enable(call, name).boxed(),
        ["plugins", name, "disable"] => plugins::disable(call, name).boxed(),
        ["networks", "create"] => networks::create(call).boxed(),
        ["networks", "prune"] => networks::prune(call).boxed(),
        ["networks", name, "connect"] => networks::connect(call, name).boxed(),
        ["networks", name, "disconnect"] => networks::disconnect(call, name).boxed(),
        ["swarm", "init"] => swarm::init(call).boxed(),
        ["swarm", "join"] => swarm::join(call).boxed(),
        ["swarm", "leave"] => swarm::leave(call).boxed(),
        ["swarm", "update"] => swarm::update(call).boxed(),
        ["swarm", "unlock"] => swarm::unlock(call).boxed(),
        ["nodes", name, "update"] => nodes::update(call, name).boxed(),
        ["services", "create"] => services::create(call).boxed(),
        ["services", name, "update"] => services::update(call, name).boxed(),
        ["secrets" | "configs", "create"] => secrets::create(call).boxed(),
        ["secrets" | "configs", name, "update"] => secrets::update(call, name).boxed(),
        _ => return None,
    })
}

fn delete<'a>(call: &'a Call, path: &[&'a str]) -> Handler<'a> {
    Some(match *path {
        ["containers", name] => lifecycle::remove(call, name).boxed(),
        ["images", name] => images::remove(call, name).boxed(),
        ["volumes", name] => volumes::remove(call, name).boxed(),
        ["plugins", name] => plugins::remove(call, name).boxed(),
        ["networks", name] => networks::remove(call, name).boxed(),
        ["nodes", name] => nodes::remove(call, name).boxed(),
        ["services", name] => services::remove(call, name).boxed(),
        ["secrets" | "configs", name] => secrets::remove(call, name).boxed(),
        _ => return None,
    })
}
