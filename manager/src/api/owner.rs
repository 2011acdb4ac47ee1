//! Keeps a deployment from changing the objects of another stack.

use std::collections::BTreeMap;

use tonic::{Code, Status};
use weft_model::stack;
use weft_proto::convert::status::hinted;

pub(super) const EXTERNAL: &str = "choose another name, or use it as it is with `external: true`";

pub(super) fn check_owner(
    present: &BTreeMap<String, String>,
    wanted: &BTreeMap<String, String>,
    hint: &str,
) -> Result<(), Status> {
    let message = match stack::name(present) {
        owner if owner == stack::name(wanted) => return Ok(()),
        Some(owner) => format!("already exists in the stack {owner}"),
        None => "already exists outside of the stack".to_owned(),
    };
    Err(hinted(Code::AlreadyExists, message, Some(hint)))
}
