//! Pagination of long lists: clients accept at most 4 MiB in one message.

use std::{collections::BTreeMap, sync::Arc};

use tonic::Status;
use weft_model::spec::{Field, Invalid};
use weft_proto::{Message, convert::status::invalid};

const PAGE_BYTES: usize = 3 * 1024 * 1024;

/// Returns whether an object has all `wanted` labels; an empty value matches any.
pub(super) fn has_labels(
    labels: &BTreeMap<String, String>,
    wanted: &BTreeMap<String, String>,
) -> bool {
    let fits = |(key, value): (&String, &String)| {
        labels.get(key).is_some_and(|found| value.is_empty() || found == value)
    };
    wanted.iter().all(fits)
}

/// Returns the objects after the one with the ID `token`, ordered by ID, and the token of the next
/// page, which is empty on the last one. A `size` of 0 returns all objects.
pub(super) fn page<'a, T: 'a, W: Message>(
    objects: impl Iterator<Item = &'a Arc<T>>,
    id: impl Fn(&T) -> String,
    (size, token): (u32, &str),
    wire: impl Fn(&T) -> W,
) -> Result<(Vec<W>, String), Status> {
    if !token.chars().all(|c| c.is_ascii_hexdigit()) {
        let reason = "must be the next_page_token of the previous page";
        return Err(invalid(&Invalid::new(Field::PageToken, token, reason)));
    }
    let mut objects = objects.skip_while(|object| id(object).as_str() <= token).peekable();
    if size == 0 {
        return Ok((objects.map(|object| wire(object)).collect(), String::new()));
    }
    let (mut page, mut bytes, mut last) = (Vec::new(), 0, String::new());
    while let Some(object) = objects.next_if(|_| page.len() < size as usize && bytes < PAGE_BYTES) {
        let shown = wire(object);
        bytes += shown.encoded_len();
        page.push(shown);
        last = id(object);
    }
    Ok((page, if objects.peek().is_some() { last } else { String::new() }))
}
