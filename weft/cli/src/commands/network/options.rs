//! Converts the flags of `weft network create` to a spec.

use ipnet::IpNet;
use weft_proto::v1;

use crate::{
    args::network::{NetworkCreateArgs, ScopeArg},
    error::{CliError, Result},
};

/// Returns the parent device of a new network if this host lacks it. A VLAN such as `eth0.10` is
/// created on demand.
pub(super) fn missing_parent(args: &NetworkCreateArgs) -> Option<&str> {
    let (_, parent) = args.opt.iter().rfind(|(name, _)| name == "parent")?;
    let vlan = parent.rsplit_once('.').filter(|(_, tag)| tag.parse::<u16>().is_ok());
    let exists = |name: &str| nix::net::if_::if_nametoindex(name).is_ok();
    (!exists(parent) && !vlan.is_some_and(|(device, _)| exists(device))).then_some(parent.as_str())
}

pub fn spec(args: &NetworkCreateArgs) -> Result<v1::NetworkSpec> {
    let scope = match (args.scope, args.driver.as_str()) {
        (Some(ScopeArg::Local), "overlay") => {
            return Err(CliError::usage("--scope", "overlay networks always have cluster scope"));
        }
        (Some(ScopeArg::Local), _) => "local",
        (Some(ScopeArg::Cluster), _) => "cluster",
        (None, _) => "",
    };
    Ok(v1::NetworkSpec {
        name: args.name.clone(),
        driver: args.driver.clone(),
        labels: args.label.iter().cloned().collect(),
        options: args.opt.iter().cloned().collect(),
        internal: args.internal,
        attachable: args.attachable,
        ipv6: args.ipv6,
        ipam: ipam(args)?,
        scope: scope.to_owned(),
        ingress: args.ingress,
        ipam_driver: args.ipam_driver.clone().unwrap_or_default(),
        ipam_options: args.ipam_opt.iter().cloned().collect(),
    })
}

/// Assigns ranges, gateways and auxiliary addresses to the subnets that contain them.
fn ipam(args: &NetworkCreateArgs) -> Result<Vec<v1::IpamConfig>> {
    let mut configs: Vec<(IpNet, v1::IpamConfig)> = Vec::new();
    for subnet in &args.subnet {
        if let Some((other, _)) =
            configs.iter().find(|(other, _)| other.contains(subnet) || subnet.contains(other))
        {
            return Err(CliError::usage("--subnet", format!("{subnet} overlaps {other}")));
        }
        let config = v1::IpamConfig { subnet: subnet.to_string(), ..Default::default() };
        configs.push((*subnet, config));
    }
    let none = |flag: &str, value: &dyn std::fmt::Display| {
        let why =
            if args.subnet.is_empty() { "no --subnet is given" } else { "not in any --subnet" };
        CliError::usage(flag, format!("{value}: {why}"))
    };
    for range in &args.ip_range {
        let found = configs.iter_mut().find(|(subnet, _)| subnet.contains(range));
        let (subnet, config) = found.ok_or_else(|| none("--ip-range", range))?;
        if !config.ip_range.is_empty() {
            return Err(CliError::usage("--ip-range", format!("more than one for {subnet}")));
        }
        config.ip_range = range.to_string();
    }
    for gateway in &args.gateway {
        let found = configs.iter_mut().find(|(subnet, _)| subnet.contains(gateway));
        let (subnet, config) = found.ok_or_else(|| none("--gateway", gateway))?;
        if !config.gateway.is_empty() {
            return Err(CliError::usage("--gateway", format!("more than one for {subnet}")));
        }
        config.gateway = gateway.to_string();
    }
    for (name, address) in &args.aux_address {
        let found = configs.iter_mut().find(|(subnet, _)| subnet.contains(address));
        let (_, config) = found.ok_or_else(|| none("--aux-address", address))?;
        config.aux_addresses.insert(name.clone(), address.to_string());
    }
    Ok(configs.into_iter().map(|(_, config)| config).collect())
}
