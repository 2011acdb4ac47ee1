//! Namespace IDs, by which the kernel refers to other namespaces in its events.

use rtnetlink::packet_route::{
    RouteNetlinkMessage::{GetNsId, NewNsId},
    nsid::{NsIdAttribute, NsIdMessage},
};

use crate::kernel::KernelError;
use crate::kernel::codec::{Message, attribute, get_u32};
use crate::kernel::netns::NetnsHandle;
use crate::kernel::socket::Socket;
use crate::kernel::uapi::*;

/// Length of `struct rtgenmsg`, aligned.
const FIXED: usize = 4;
/// Lets the kernel choose an ID; also its answer if there is none.
const ANY: u32 = u32::MAX;

/// Returns the ID of a namespace as seen from the socket's; one is assigned if there was none.
pub(crate) fn id(socket: &mut Socket, netns: &NetnsHandle) -> Result<Option<i32>, KernelError> {
    let mut message = NsIdMessage::default();
    message.attributes.push(NsIdAttribute::Fd(netns.fd()));
    let ask = Message::request(&GetNsId(message.clone()), 0);
    message.attributes.push(NsIdAttribute::Id(ANY.cast_signed()));
    let give = Message::request(&NewNsId(message), 0);
    // EEXIST: it already has one.
    socket.request(vec![give]).map_err(|error| KernelError::io("namespace id", &error))?;
    let mut found = None;
    socket.ask("namespace id", ask, |message| {
        if message.kind == RTM_NEWNSID {
            found = attribute(message.body, FIXED, NETNSA_NSID).and_then(|value| get_u32(value, 0));
        }
    })?;
    Ok(found.filter(|id| *id != ANY).map(u32::cast_signed))
}
