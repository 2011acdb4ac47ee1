//! Operations of nftables, sent in transactions.

use crate::kernel::KernelError;
use crate::kernel::codec::Message;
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
    let mut rest = ops;
    while let Some((first, after)) = rest.split_first() {
        rest = match &first.object {
            Object::Element(kind) => {
                let same = |op: &&&Op| match &op.object {
                    Object::Element(other) => other.set == kind.set && op.verb == first.verb,
                    _ => false,
                };
                let count = rest.iter().take_while(same).count();
                messages.extend(elements(first, &rest[..count]));
                &rest[count..]
            }
            _ => {
                let invalid = || KernelError::InvalidOperation { op: first.to_string() };
                let changes = first.object.nft_changes(&first.verb, socket, skeletons)?;
                messages.extend(changes.ok_or_else(invalid)?);
                after
            }
        };
    }
    send(socket, messages)
}

fn elements(first: &Op, run: &[&Op]) -> Vec<Message> {
    let kind = match first.verb {
        Verb::Remove => NFT_MSG_DELSETELEM,
        Verb::Add | Verb::AddPair { .. } | Verb::Change => NFT_MSG_NEWSETELEM,
    };
    let list: Vec<&Element> = run
        .iter()
        .filter_map(|op| match &op.object {
            Object::Element(element) => Some(element),
            _ => None,
        })
        .collect();
    list.first().map_or_else(Vec::new, |element| element::change(kind, element.set, &list))
}
