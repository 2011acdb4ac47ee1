//! Operations of nftables, sent in transactions.

use crate::kernel::KernelError;
use crate::kernel::nft::{element, ruleset::Skeletons, transaction::send};
use crate::kernel::socket::Socket;
use crate::kernel::state::{Element, Object, Op, Verb};
use crate::kernel::uapi::{NFT_MSG_DELSETELEM, NFT_MSG_NEWSETELEM};

/// Executes the nftables operations of one namespace in one transaction. If that fails, each is
/// executed on its own, so that one bad element does not keep out the others.
pub(super) fn execute(
    socket: &mut Socket,
    skeletons: &Skeletons,
    ops: &[&Op],
) -> Vec<Result<(), KernelError>> {
    let whole = commit(socket, skeletons, ops);
    if whole.is_ok() || ops.len() == 1 {
        return vec![whole; ops.len()];
    }
    ops.iter().map(|op| commit(socket, skeletons, &[op])).collect()
}

fn commit(socket: &mut Socket, skeletons: &Skeletons, ops: &[&Op]) -> Result<(), KernelError> {
    let mut messages = Vec::new();
    // Neighbouring elements of one set share their messages.
    let is_alike = |a: &&Op, b: &&Op| {
        a.verb == b.verb && element_of(a).zip(element_of(b)).is_some_and(|(a, b)| a.set == b.set)
    };
    for run in ops.chunk_by(is_alike) {
        let first = run[0];
        if let Some(Element { set, .. }) = element_of(first) {
            let kind =
                if first.verb == Verb::Remove { NFT_MSG_DELSETELEM } else { NFT_MSG_NEWSETELEM };
            let list: Vec<&Element> = run.iter().copied().filter_map(element_of).collect();
            messages.extend(element::change(kind, *set, &list));
        } else {
            let invalid = || KernelError::InvalidOperation { op: first.to_string() };
            let changes = first.object.nft_changes(&first.verb, socket, skeletons)?;
            messages.extend(changes.ok_or_else(invalid)?);
        }
    }
    send(socket, messages)
}

fn element_of(op: &Op) -> Option<&Element> {
    if let Object::Element(element) = &op.object { Some(element) } else { None }
}
