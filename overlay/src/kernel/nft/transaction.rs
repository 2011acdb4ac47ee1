//! Atomic changes of tables and elements.

use std::io;

use crate::kernel::KernelError;
use crate::kernel::codec::Message;
use crate::kernel::socket::Socket;
use crate::kernel::uapi::*;

pub(crate) fn send(socket: &mut Socket, changes: Vec<Message>) -> Result<(), KernelError> {
    let mut messages = vec![batch(NFNL_MSG_BATCH_BEGIN)];
    messages.extend(changes);
    messages.push(batch(NFNL_MSG_BATCH_END));
    let fail = |error: io::Error| KernelError::io("nftables transaction", &error);
    let errors = socket.transact(messages).map_err(fail)?;
    let Some((index, errno)) = errors.first() else { return Ok(()) };
    Err(KernelError::errno(format!("nftables transaction, message {index}"), *errno))
}

/// Returns the begin or end message of a transaction; both name the subsystem in network order
/// (nfnetlink.h, `res_id`).
fn batch(kind: u16) -> Message {
    let [high, low] = NFNL_SUBSYS_NFTABLES.to_be_bytes();
    Message::new(kind, NLM_F_REQUEST, &[0, 0, high, low])
}
