//! Messages in the canonical JSON form of Protocol Buffers.

use prost::Message as _;
use prost_reflect::DynamicMessage;

use super::mask::POOL;
use crate::v1::DeployStackRequest;

pub fn of_deployment(request: &DeployStackRequest) -> impl serde::Serialize + use<> {
    let descriptor =
        POOL.get_message_by_name("weft.v1.DeployStackRequest").expect("the schema has the message");
    DynamicMessage::decode(descriptor, request.encode_to_vec().as_slice())
        .expect("the type is generated from the schema")
}
