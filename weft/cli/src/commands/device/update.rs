//! `weft device update`

use weft_client::{Client, call, request_id};
use weft_docker_types::text::escape::what;
use weft_proto::v1;

use super::{Context, add::wait_until_ready, file, show, wait};
use crate::{args::device::DeviceUpdateArgs, commands::notices::print_notices, error::Result};

pub(super) async fn run(
    client: &Client,
    args: &DeviceUpdateArgs,
    context: &mut Context<'_>,
) -> Result {
    let what = what("device update", &args.device);
    let request = v1::GetDeviceRequest { device: args.device.clone() };
    let old = call!(client, &what, devices.get(request))?.device.unwrap_or_default();
    let request = v1::UpdateDeviceRequest {
        device: old.id.clone(),
        gateway: args.gateway.clone(),
        endpoint: args.endpoint.clone().unwrap_or_default(),
        request_id: request_id(),
    };
    let answer = call!(client, &what, devices.update(request))?;
    let (new, mut warnings) = (answer.device.unwrap_or_default(), answer.warnings);
    // The move is stored, so the lines hold even if the gateway does not confirm it in time.
    let lines = file::changes(&old, &new);
    let advice = match lines.is_empty() {
        true => "Its file stays the same.",
        false => "Replace these lines in its file, and start its tunnel again:",
    };
    let _ = writeln!(context.err, "{}\n{advice}", show::summary(&new));
    lines.iter().try_for_each(|line| context.line(line))?;
    context.out.flush()?;
    wait_until_ready(client, &what, &new).await?;
    if new.id != old.id
        && let Some(left) = wait(client, &what, &old.id, |_| true).await?
    {
        let name = left.spec.unwrap_or_default().name;
        warnings.push(format!(
            "the old gateway may accept the old file as long as weft device ls lists {name}"
        ));
    }
    print_notices(&warnings, context)
}
