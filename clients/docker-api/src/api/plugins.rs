//! `/plugins`

use futures::TryStreamExt as _;
use http::HeaderValue;
use serde_json::Value;
use tonic::Streaming;
use weft_docker_types::{
    filter::lists,
    json::{
        plugin::{Plugin, Privilege},
        registry::Progress,
    },
    read,
};
use weft_image::name::ImageName;
use weft_proto::v1::{self, install_plugin_response::Event};

use super::registry::{credentials, progress};
use crate::{Call, Error, Reply, Result, reply};

pub async fn list(call: &Call) -> Reply {
    let plugins = call.visible(rpc!(call, plugins.list(ListPluginsRequest {})).await?.plugins);
    let matches = lists::plugins(&call.query.filters()?)?;
    reply::json(Vec::from_iter(plugins.into_iter().filter(matches).map(Plugin::new)))
}

pub async fn inspect(call: &Call, name: &str) -> Reply {
    let plugin = rpc!(call, plugins.get(GetPluginRequest { plugin: name.into() })).await?.plugin;
    reply::json(Plugin::new(call.visible(plugin).unwrap_or_default()))
}

pub async fn privileges(call: &Call) -> Reply {
    let (remote, credentials) = (call.query.text("remote").into(), credentials(call)?);
    let answer =
        rpc!(call, plugins.privileges(PluginPrivilegesRequest { remote, credentials })).await?;
    let shown =
        |v1::PluginPrivilege { name, description, values }| Privilege { name, description, values };
    reply::json(Vec::from_iter(answer.privileges.into_iter().map(shown)))
}

/// Reads the privileges that the user has granted.
async fn granted(call: &Call) -> Result<Vec<v1::PluginPrivilege>> {
    let invalid = |error| Error::invalid(format!("expected a list of privileges: {error}"));
    let list: Option<Vec<Value>> = serde_json::from_value(call.json().await?).map_err(invalid)?;
    let convert = |Privilege { name, description, values }, _: &mut _| v1::PluginPrivilege {
        name,
        description,
        values,
    };
    let read = |one| Ok(read::request(one, convert).map_err(Error::invalid)?.0);
    list.into_iter().flatten().map(read).collect()
}

async fn download(events: Streaming<v1::InstallPluginResponse>) -> Reply {
    progress(reply::started(events).await?.map_ok(|answer| match answer.event {
        Some(Event::Layer(progress)) => vec![Progress::layer(progress)],
        Some(Event::Installed(installed)) => {
            vec![Progress::status(format!("Digest: {}", installed.digest))]
        }
        None => Vec::new(),
    }))
}

pub async fn pull(call: &Call) -> Reply {
    let (remote, alias) =
        (call.query.text("remote").to_owned(), call.query.text("name").to_owned());
    let name = ImageName::parse(if alias.is_empty() { &remote } else { &alias });
    let name = name.map_err(|error| Error::invalid(error.to_string()))?.familiar();
    let (privileges, credentials) = (granted(call).await?, credentials(call)?);
    let events = rpc!(
        call,
        plugins.install(InstallPluginRequest { remote, credentials, privileges, alias })
    )
    .await?;
    let mut response = download(events).await?;
    // Clients use this name to configure and enable the plugin.
    if let Ok(name) = HeaderValue::try_from(name) {
        response.headers_mut().insert("docker-plugin-name", name);
    }
    Ok(response)
}

pub async fn upgrade(call: &Call, name: &str) -> Reply {
    let (remote, plugin) = (call.query.text("remote").into(), name.into());
    let (privileges, credentials) = (granted(call).await?, credentials(call)?);
    let events = rpc!(
        call,
        plugins.upgrade(UpgradePluginRequest { remote, credentials, privileges, plugin })
    )
    .await?;
    download(events).await
}

pub async fn set(call: &Call, name: &str) -> Reply {
    // The error of the parser would show a value.
    let settings = serde_json::from_value(call.json().await?)
        .map_err(|_| Error::invalid("expected a list of KEY=VALUE"))?;
    let plugin = name.into();
    change!(call, plugins.set(SetPluginRequest { plugin, settings })).await?;
    reply::no_content()
}

pub async fn enable(call: &Call, name: &str) -> Reply {
    let timeout_seconds = call.query.number("timeout")?.unwrap_or(0);
    let plugin = name.into();
    change!(call, plugins.enable(EnablePluginRequest { plugin, timeout_seconds })).await?;
    reply::ok()
}

pub async fn disable(call: &Call, name: &str) -> Reply {
    let (plugin, force) = (name.into(), call.query.consent("force")?);
    change!(call, plugins.disable(DisablePluginRequest { plugin, force })).await?;
    reply::ok()
}

pub async fn remove(call: &Call, name: &str) -> Reply {
    let (plugin, force) = (name.into(), call.query.consent("force")?);
    let answer = change!(call, plugins.remove(RemovePluginRequest { plugin, force })).await?;
    reply::json(Plugin::new(answer.plugin.unwrap_or_default()))
}
