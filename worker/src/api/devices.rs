//! `DeviceGatewayService`.

use std::sync::Arc;

use tonic::{Request, Response};
use weft_proto::v1::{self, DeviceState, device_gateway_service_server::DeviceGatewayService};

use super::Reply;
use crate::attach::AttachmentManager;

pub struct GatewayApi(pub Arc<AttachmentManager>);

#[tonic::async_trait]
impl DeviceGatewayService for GatewayApi {
    async fn report(
        &self,
        _: Request<v1::ReportDevicesRequest>,
    ) -> Reply<v1::ReportDevicesResponse> {
        let devices = self.0.device_statuses().into_iter().map(|(id, it)| {
            let state = if it.error.is_some() { DeviceState::Failed } else { DeviceState::Ready };
            let status = v1::DeviceStatus {
                state: state.into(),
                error: it.error.unwrap_or_default(),
                last_seen_at: it.seen.map(|(at, _)| at.into()),
                remote_address: it.seen.map(|(_, from)| from.to_string()).unwrap_or_default(),
                received_bytes: it.received_bytes,
                sent_bytes: it.sent_bytes,
                denied_packets: it.denied_packets,
            };
            (id.to_string(), status)
        });
        Ok(Response::new(v1::ReportDevicesResponse { devices: devices.collect() }))
    }
}
