//! Reads stack files: the Compose v3 format of `docker stack` and the Compose Specification.
//!
//! A file passes through `yaml` (a tree that knows its lines), `variables`, `schema` (checks the
//! keys against the table in `keys`, and expands short forms) and `merge`. The result of [`load`]
//! has one form for everything. Values stay text; the caller parses them with [`Node::parse`].
//! [`load_compose`] reads the same files as `docker compose` means them.
//! [`load_as`] reads a file with other keys in the same way.

#![forbid(unsafe_code)]

mod budget;
mod dotenv;
mod json_schema;
mod keys;
mod load;
mod meaning;
mod merge;
mod node;
mod print;
mod references;
mod schema;
mod short;
pub mod swarm;
#[cfg(test)]
mod tests;
mod variables;
mod yaml;

pub use budget::Budget;
pub use json_schema::json_schema;
pub use keys::{FILE as STACK_FILE, PAIRS};
pub use load::{Options, Project, load, load_as, load_compose, variables};
pub use node::{Diagnostic, Node, Result};
pub use schema::Shape;
pub use short::wrap;

/// Top-level key of a file whose objects belong to no stack, and keep their names.
pub const STANDALONE: &str = "x-weft-standalone";
/// Key for the content of a config that is not text.
pub const BASE64: &str = "x-weft-base64";
/// Start of the keys that only Weft reads. After it comes the name of the flag or option.
pub const OWN: &str = "x-weft-";
/// Key of a bind mount whose source is in the project: `files`, `data` or `auto`.
pub const CONTENT: &str = "x-weft-content";
