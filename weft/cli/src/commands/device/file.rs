//! The file of a device in the format of wg-quick(8), and its QR code.

use qrcode::{EcLevel, QrCode, render::unicode::Dense1x2, types::QrError};
use weft_identity::wireguard::encode;
use weft_model::object::SecretKey;
use weft_proto::v1;

/// The smallest MTU of IPv6, which also fits mobile networks and encrypted overlays.
const MTU: u32 = 1280;
/// Seconds between the packets that keep a mapping of NAT.
const KEEPALIVE: u32 = 25;

pub(super) fn text(device: &v1::Device, key: &SecretKey) -> String {
    let spec = device.spec.clone().unwrap_or_default();
    let alone = |it: &String| format!("{it}/{}", if it.contains(':') { 128 } else { 32 });
    let mut lines = vec![
        "[Interface]".to_owned(),
        format!("PrivateKey = {}", encode(&key.0)),
        format!("Address = {}", Vec::from_iter(device.addresses.iter().map(alone)).join(", ")),
    ];
    if spec.resolve_all_names {
        let search = is_host_name(&spec.network).then(|| format!(", {}", spec.network));
        lines.push(format!("DNS = {}{}", device.dns_server, search.unwrap_or_default()));
    }
    lines.extend([
        format!("MTU = {MTU}\n"),
        "[Peer]".to_owned(),
        format!("PublicKey = {}", device.gateway_public_key),
        format!("Endpoint = {}", spec.endpoint),
        format!("AllowedIPs = {}", device.subnets.join(", ")),
        format!("PersistentKeepalive = {KEEPALIVE}\n"),
    ]);
    lines.join("\n")
}

/// Returns the lines of the file of `new` that the file of `old` lacks.
pub(super) fn changes(old: &v1::Device, new: &v1::Device) -> Vec<String> {
    let [old, new] = [old, new].map(|device| text(device, &SecretKey([0; 32])));
    new.lines().filter(|line| !old.lines().any(|it| it == *line)).map(str::to_owned).collect()
}

/// A client may take any other search domain for a malformed address, and refuse the file.
fn is_host_name(name: &str) -> bool {
    name.split('.').all(|label| {
        label.starts_with(|c: char| c.is_ascii_alphabetic())
            && !label.ends_with('-')
            && label.chars().all(|c| c.is_ascii_alphanumeric() || c == '-')
    })
}

/// Draws the light modules. Cameras expect dark on light, so a terminal's own colors are replaced.
pub(super) fn qr_code(text: &str, colors: bool) -> Result<String, QrError> {
    let code = QrCode::with_error_correction_level(text, EcLevel::L)?;
    let drawn = code.render().dark_color(Dense1x2::Light).light_color(Dense1x2::Dark).build();
    let (on, off) = if colors { ("\x1b[40;97m", "\x1b[0m") } else { ("", "") };
    Ok(Vec::from_iter(drawn.lines().map(|line| format!("{on}{line}{off}"))).join("\n"))
}
