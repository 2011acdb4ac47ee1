//! `weft device ...`

mod add;
mod file;
mod show;
mod update;

use std::time::Duration;

use tokio::time::{Instant, sleep};
use weft_client::{Client, call, request_id, retry};
use weft_docker_types::{filter::Filters, text::escape::what};
use weft_proto::v1;

use super::{Context, details, style};
use crate::{
    args::{ListArgs, device::DeviceCommand},
    error::{CliError, Result},
    output::list,
};

/// How long a gateway may take to confirm a change.
const CONFIRM_WITHIN: Duration = Duration::from_secs(20);
const POLL: Duration = Duration::from_millis(100);

pub async fn run(client: &Client, command: DeviceCommand, context: &mut Context<'_>) -> Result {
    match command {
        DeviceCommand::Add(args) => add::run(client, &args, context).await,
        DeviceCommand::Ls(args) => ls(client, &args, context).await,
        DeviceCommand::Inspect { format, devices } => {
            details::print(&devices, format.format.as_deref(), context, async |name| {
                let request = v1::GetDeviceRequest { device: name.to_owned() };
                let answer = call!(client, &what("device inspect", name), devices.get(request))?;
                Ok(show::details(answer.device.unwrap_or_default()))
            })
            .await
        }
        DeviceCommand::Update(args) => update::run(client, &args, context).await,
        DeviceCommand::Rm { devices } => context.all(&devices, |name| remove(client, name)).await,
    }
}

async fn ls(client: &Client, args: &ListArgs, context: &mut Context<'_>) -> Result {
    let filters = Filters::new(&args.filters, &["name", "network", "gateway", "state"])?;
    let request = v1::ListDevicesRequest::default();
    let mut devices = call!(client, "device ls", devices.list(request))?.devices;
    devices.retain(|device| {
        let spec = device.spec.clone().unwrap_or_default();
        filters.prefix_of("name", &spec.name)
            && filters.word("network", &spec.network)
            && filters.word("gateway", &spec.gateway)
            && filters.word("state", show::state(device))
    });
    devices.sort_by_cached_key(|device| device.spec.as_ref().map(|spec| spec.name.clone()));
    let rows = Vec::from_iter(devices.into_iter().map(|it| show::row(it, (context.now)())));
    list::print(show::COLUMNS, &rows, style(args), context.out)
}

async fn remove(client: &Client, name: &str) -> Result<String> {
    let what = what("device rm", name);
    let request = v1::RemoveDeviceRequest { device: name.to_owned(), request_id: request_id() };
    let removed = call!(client, &what, devices.remove(request))?;
    let mut left = None;
    for id in [removed.id].iter().chain(&removed.former_ids) {
        left = left.or(wait(client, &what, id, |_| false).await?);
    }
    let Some(left) = left else { return Ok(name.to_owned()) };
    let node = left.spec.unwrap_or_default().gateway;
    let why = format!("{node} has not confirmed the removal, so the device may still have access");
    let hint = format!("the removal completes when the daemon of {node} reaches the managers");
    Err(CliError::refused(what, why).or_hint(hint))
}

/// Returns a device when its state is final or the time is up, or `None` when it is gone.
async fn wait(
    client: &Client,
    what: &str,
    id: &str,
    is_final: fn(v1::DeviceState) -> bool,
) -> Result<Option<v1::Device>> {
    let until = Instant::now() + CONFIRM_WITHIN;
    loop {
        let request = v1::GetDeviceRequest { device: id.to_owned() };
        let device = match retry!(client, devices.get(request)).await {
            Ok(answer) => answer.device.unwrap_or_default(),
            Err(status) if status.code() == tonic::Code::NotFound => return Ok(None),
            Err(status) => return Err(client.refused(what, &status).into()),
        };
        if device.status.as_ref().is_some_and(|it| is_final(it.state())) || Instant::now() > until {
            return Ok(Some(device));
        }
        sleep(POLL).await;
    }
}
