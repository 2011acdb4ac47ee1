//! Networks whose driver is a Docker network plugin. Weft assigns addresses and serves names; the
//! plugin provides the interfaces, which the reconciler leaves alone.

mod endpoints;
mod transport;

use serde_json::{Value, json};
use weft_model::{Network, Rejected, Subnet, spec::NetworkSpec};

use transport::Plugin;

/// Checks that the plugin of a new network runs and is a network driver.
pub(super) async fn check_new(spec: &NetworkSpec) -> Result<(), Rejected> {
    let Some(plugin) = spec.plugin.as_deref().map(Plugin) else { return Ok(()) };
    let manifest = plugin.post("Plugin.Activate", &Value::Null).await?;
    if !manifest["Implements"].as_array().is_some_and(|all| all.contains(&json!("NetworkDriver"))) {
        return Err(plugin.error("it is not a network driver"));
    }
    if plugin.call("GetCapabilities", &Value::Null).await?["Scope"] != "local" {
        return Err(plugin.error("only drivers of scope local are supported"));
    }
    Ok(())
}

pub(super) async fn create_network(network: &Network) -> Result<(), Rejected> {
    let Some(plugin) = network.spec.plugin.as_deref().map(Plugin) else { return Ok(()) };
    let pools = |v6: bool| -> Vec<Value> {
        network.subnets.iter().filter(|subnet| subnet.gateway.is_ipv6() == v6).map(pool).collect()
    };
    let mut options = json!({
        "com.docker.network.generic": network.spec.options,
        "com.docker.network.enable_ipv6": network.spec.wants_ipv6(),
    });
    if network.spec.internal {
        options["com.docker.network.internal"] = json!(true);
    }
    let request = json!({
        "NetworkID": network.id.to_string(),
        "Options": options,
        "IPv4Data": pools(false),
        "IPv6Data": pools(true),
    });
    plugin.call("CreateNetwork", &request).await.map(drop)
}

fn pool(subnet: &Subnet) -> Value {
    let cidr = |address| format!("{address}/{}", subnet.cidr.prefix_len());
    let auxiliary = subnet.auxiliary.iter().map(|(name, address)| (name, cidr(*address)));
    json!({
        "AddressSpace": "LocalDefault",
        "Pool": subnet.cidr,
        "Gateway": cidr(subnet.gateway),
        "AuxAddresses": auxiliary.collect::<Value>(),
    })
}

pub(super) async fn delete_network(network: &Network) {
    if let Some(plugin) = network.spec.plugin.as_deref().map(Plugin) {
        plugin.notify("DeleteNetwork", &json!({ "NetworkID": network.id.to_string() })).await;
    }
}
