//! Devices in lists, in `inspect` and after `add`.

use jiff::Timestamp;
use serde_json::{Value, json};
use weft_docker_types::{
    row::{Columns, Row},
    text::time,
};
use weft_proto::v1::{self, DeviceState};

pub(super) const COLUMNS: Columns = Columns {
    shown: &[
        ("Name", "NAME"),
        ("Network", "NETWORK"),
        ("Address", "ADDRESS"),
        ("Gateway", "GATEWAY"),
        ("State", "STATE"),
        ("LastSeen", "LAST SEEN"),
        ("Expires", "EXPIRES"),
        ("Allow", "ALLOW"),
    ],
    more: &[("ID", "ID"), ("Endpoint", "ENDPOINT")],
    id: "Name",
};

pub(super) fn state(device: &v1::Device) -> &'static str {
    match device.status.as_ref().map(v1::DeviceStatus::state).unwrap_or_default() {
        DeviceState::Unspecified => "unknown",
        DeviceState::Pending => "pending",
        DeviceState::Ready => "ready",
        DeviceState::Failed => "failed",
        DeviceState::Expired => "expired",
        DeviceState::Removing => "removing",
    }
}

fn expiry(device: &v1::Device) -> Option<String> {
    Some(time::timestamp(device.expires_at.as_ref()?)?.strftime("%F %R UTC").to_string())
}

pub(super) fn summary(device: &v1::Device) -> String {
    let v1::DeviceSpec { name, network, gateway, endpoint, .. } =
        device.spec.clone().unwrap_or_default();
    let (addresses, end) = (device.addresses.join(" and "), expiry(device));
    let end = end.unwrap_or("it is removed".to_owned());
    format!("{name} is {addresses} on {network}, through {gateway} ({endpoint}/udp), until {end}.")
}

pub(super) fn row(device: v1::Device, now: Timestamp) -> Row {
    let spec = device.spec.clone().unwrap_or_default();
    let seen = device.status.as_ref().and_then(|it| it.last_seen_at.as_ref());
    Row::new([
        ("Name", spec.name),
        ("Network", spec.network),
        ("Address", device.addresses.join(", ")),
        ("Gateway", spec.gateway),
        ("State", state(&device).to_owned()),
        ("LastSeen", seen.map(|at| time::ago(Some(at), now)).unwrap_or_default()),
        ("Expires", expiry(&device).unwrap_or("never".to_owned())),
        ("Allow", spec.allow.join(", ")),
        ("Endpoint", spec.endpoint),
        ("ID", device.id),
    ])
}

pub(super) fn details(device: v1::Device) -> Value {
    let state = state(&device);
    let (spec, status) = (device.spec.unwrap_or_default(), device.status.unwrap_or_default());
    json!({
        "ID": device.id,
        "CreatedAt": time::rfc3339(device.meta.and_then(|meta| meta.created_at).as_ref()),
        "ExpiresAt": device.expires_at.map(|at| time::rfc3339(Some(&at))),
        "Spec": {
            "Name": spec.name,
            "Network": spec.network,
            "PublicKey": spec.public_key,
            "Allow": spec.allow,
            "ResolveAllNames": spec.resolve_all_names,
        },
        "Addresses": device.addresses,
        "Subnets": device.subnets,
        "DNS": device.dns_server,
        "Gateway": {
            "Hostname": spec.gateway,
            "Endpoint": spec.endpoint,
            "Port": device.gateway_port,
            "PublicKey": device.gateway_public_key,
        },
        "Status": {
            "State": state,
            "Error": status.error,
            "LastSeenAt": status.last_seen_at.map(|at| time::rfc3339(Some(&at))),
            "RemoteAddress": status.remote_address,
            "ReceivedBytes": status.received_bytes,
            "SentBytes": status.sent_bytes,
            "DeniedPackets": status.denied_packets,
        },
    })
}
