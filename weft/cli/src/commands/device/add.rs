//! `weft device add`. The private key exists only in this process and in its output.

use std::{
    fs::{self, File},
    io::Write as _,
    os::unix::fs::OpenOptionsExt as _,
    path::Path,
};

use weft_client::{Client, call, request_id};
use weft_docker_types::text::escape::what;
use weft_identity::wireguard::{encode, public_key};
use weft_model::object::SecretKey;
use weft_proto::{
    convert::value::duration,
    v1::{self, DeviceState},
};

use super::{Context, file, remove, show, wait};
use crate::{
    args::device::DeviceAddArgs,
    commands::notices::print_notices,
    error::{CliError, Result},
};

pub(super) async fn run(
    client: &Client,
    args: &DeviceAddArgs,
    context: &mut Context<'_>,
) -> Result {
    let Some(path) = args.output.as_deref().filter(|path| *path != Path::new("-")) else {
        return add(client, args, None, context).await;
    };
    // An existing file may have the only copy of another key.
    let output = File::options().write(true).create_new(true).mode(0o600).open(path);
    let output = output.map_err(|source| CliError::io(path.display(), source))?;
    // If that fails, an empty file is left.
    add(client, args, Some(output), context).await.inspect_err(|_| drop(fs::remove_file(path)))
}

async fn add(
    client: &Client,
    args: &DeviceAddArgs,
    output: Option<File>,
    context: &mut Context<'_>,
) -> Result {
    let (what, key) = (what("device add", &args.name), SecretKey(rand::random()));
    let spec = Some(v1::DeviceSpec {
        name: args.name.clone(),
        network: args.network.clone(),
        public_key: encode(&public_key(&key).0),
        allow: args.allow.iter().flat_map(|it| it.0.clone()).collect(),
        gateway: args.gateway.clone().unwrap_or_default(),
        endpoint: args.endpoint.clone().unwrap_or_default(),
        resolve_all_names: !args.no_dns,
    });
    let request = v1::AddDeviceRequest {
        spec,
        lifetime: args.expires.map(duration),
        request_id: request_id(),
    };
    let answer = call!(client, &what, devices.add(request))?;
    let device = answer.device.unwrap_or_default();
    let text = file::text(&device, &key);
    let ready = wait_until_ready(client, &what, &device).await;
    if let Err(error) = ready.and_then(|()| write(&text, output, args.qr, context)) {
        // Nobody has its key, so a device that is left gives no access.
        let _ = remove(client, &device.id).await;
        return Err(error);
    }
    // The device is complete without these lines.
    let _ = writeln!(context.err, "{}", show::summary(&device));
    let _ = print_notices(&answer.warnings, context);
    Ok(())
}

pub(super) async fn wait_until_ready(client: &Client, what: &str, device: &v1::Device) -> Result {
    let is_final = |state| !matches!(state, DeviceState::Unspecified | DeviceState::Pending);
    let found = wait(client, what, &device.id, is_final).await?;
    let status = found.and_then(|it| it.status).unwrap_or_default();
    let node = device.spec.clone().unwrap_or_default().gateway;
    let why = match status.state() {
        DeviceState::Ready | DeviceState::Expired => return Ok(()),
        DeviceState::Failed => format!("{node}: {}", status.error),
        _ => format!("{node} has not confirmed the device"),
    };
    Err(CliError::refused(what, why).or_hint("check that node, or choose another with --gateway"))
}

fn write(text: &str, output: Option<File>, qr: bool, context: &mut Context<'_>) -> Result {
    match output {
        Some(mut file) => file.write_all(text.as_bytes())?,
        None if qr => {}
        None => context.out.write_all(text.as_bytes())?,
    }
    if qr {
        let code = file::qr_code(text, context.terminal.out);
        context.line(&code.map_err(|error| CliError::refused("--qr", error))?)?;
    }
    Ok(context.out.flush()?)
}
