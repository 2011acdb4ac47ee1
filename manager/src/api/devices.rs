//! The device API.

mod add;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures::future::join_all;
use tonic::{Request, Response, Status};
use weft_identity::wireguard::{encode, public_key};
use weft_model::object::DeviceAccess;
use weft_model::{Command, NodeId, State, object::ExternalAttachment};
use weft_proto::{
    convert::device::device,
    v1::{
        self, DeviceState, device_gateway_service_client::DeviceGatewayServiceClient,
        device_service_server::DeviceService,
    },
};

use super::{Answer, Api, origin_of, pages::page};
use crate::{manager::Manager, resolve, shared::named};

/// Timeout for the report of a gateway.
const ANSWER: Duration = Duration::from_secs(2);

/// The devices of the gateways that have answered, by ID.
type Reports = BTreeMap<NodeId, BTreeMap<String, v1::DeviceStatus>>;

#[tonic::async_trait]
impl DeviceService for Api {
    async fn add(&self, request: Request<v1::AddDeviceRequest>) -> Answer<v1::AddDeviceResponse> {
        let (manager, asked) = (self.manager()?, origin_of(&request)?.asked);
        let id = add::store(&manager, request.get_ref(), asked).await?;
        let (device, warnings) = stored(&manager, &id)?;
        Ok(Response::new(v1::AddDeviceResponse { device: Some(device), warnings }))
    }

    async fn list(
        &self,
        request: Request<v1::ListDevicesRequest>,
    ) -> Answer<v1::ListDevicesResponse> {
        let (manager, request) = (self.manager()?, request.into_inner());
        let state = manager.current().await?;
        let all = || state.devices().map(|(it, _)| it);
        let reports = reports(&manager, &state, all().map(|it| it.node).collect()).await;
        let (devices, next_page_token) = page(
            all(),
            |it| it.id.to_string(),
            (request.page_size, &request.page_token),
            |it| shown(&manager, &state, it, &reports),
        )?;
        Ok(Response::new(v1::ListDevicesResponse { devices, next_page_token }))
    }

    async fn get(&self, request: Request<v1::GetDeviceRequest>) -> Answer<v1::GetDeviceResponse> {
        let manager = self.manager()?;
        let state = manager.current().await?;
        let found = resolve::device(&state, &request.get_ref().device)?;
        let reports = reports(&manager, &state, [found.node].into()).await;
        let device = Some(shown(&manager, &state, &found, &reports));
        Ok(Response::new(v1::GetDeviceResponse { device }))
    }

    async fn update(
        &self,
        request: Request<v1::UpdateDeviceRequest>,
    ) -> Answer<v1::UpdateDeviceResponse> {
        let (manager, asked) = (self.manager()?, origin_of(&request)?.asked);
        let id = add::update(&manager, request.get_ref(), asked).await?;
        let (device, warnings) = stored(&manager, &id)?;
        Ok(Response::new(v1::UpdateDeviceResponse { device: Some(device), warnings }))
    }

    async fn remove(
        &self,
        request: Request<v1::RemoveDeviceRequest>,
    ) -> Answer<v1::RemoveDeviceResponse> {
        let (manager, request) = (self.manager()?, request.into_inner());
        let key_of =
            |it: &weft_model::object::ExternalAttachment| Some(it.device.as_ref()?.public_key);
        let mut key = None;
        let decided = manager.decide(named(&request)?, |state, _| {
            let device = resolve::device(state, &request.device)?;
            key = key_of(&device);
            Ok(Command::RemoveDevice { id: device.id })
        });
        let (id, state) = decided.await?;
        // A repeated request decides nothing.
        let key = key.or_else(|| key_of(state.external(id.parse().ok()?)?));
        let former = state.externals().filter(|it| key.is_some() && key_of(it) == key);
        let former_ids = former.map(|it| it.id.to_string()).filter(|other| *other != id).collect();
        Ok(Response::new(v1::RemoveDeviceResponse { id, former_ids }))
    }
}

/// Returns a device that has just got its gateway, with warnings about that node.
fn stored(manager: &Manager, id: &str) -> Result<(v1::Device, Vec<String>), Status> {
    let state = manager.view();
    let added = resolve::device(&state, id)?;
    let device = shown(manager, &state, &added, &[(added.node, BTreeMap::new())].into());
    let node = state.node(added.node).map(|it| &it.description);
    let warnings = Vec::from_iter(node.filter(|it| !it.input_firewall.is_empty()).map(|it| {
        let (port, name, firewall) = (device.gateway_port, &it.hostname, &it.input_firewall);
        format!("{firewall} on {name} must let {port}/udp in")
    }));
    Ok((device, warnings))
}

async fn reports(manager: &Manager, state: &State, gateways: BTreeSet<NodeId>) -> Reports {
    let ask = |id| async move {
        let address = state.node(id)?.description.address.to_string();
        let channel = manager.core.channels.node(&address, id).ok()?;
        let mut client = DeviceGatewayServiceClient::new(channel);
        let answer = tokio::time::timeout(ANSWER, client.report(v1::ReportDevicesRequest {}));
        Some((id, answer.await.ok()?.ok()?.into_inner().devices))
    };
    join_all(gateways.into_iter().map(ask)).await.into_iter().flatten().collect()
}

fn shown(
    manager: &Manager,
    state: &State,
    external: &ExternalAttachment,
    reports: &Reports,
) -> v1::Device {
    let Some(access) = &external.device else { return v1::Device::default() };
    let report = reports.get(&external.node);
    let reported = report.and_then(|it| it.get(&external.id.to_string()));
    let mut status = reported.cloned().unwrap_or_default();
    status.set_state(match status.state() {
        _ if access.removed => DeviceState::Removing,
        _ if access.has_expired(manager.core.clock.now()) => DeviceState::Expired,
        DeviceState::Unspecified if report.is_some() => DeviceState::Pending,
        DeviceState::Ready if !external.ready => DeviceState::Pending,
        reported => reported,
    });
    v1::Device { status: Some(status), ..without_status(state, external, access) }
}

pub(super) fn without_status(
    state: &State,
    external: &ExternalAttachment,
    access: &DeviceAccess,
) -> v1::Device {
    let keys = [access.public_key, public_key(&access.gateway.private_key)].map(|it| encode(&it.0));
    device(state, external, access, keys)
}
