//! Docker's formats, for the command line, the Engine API and the network plugins. Nothing here
//! calls a daemon.
//!
//! Reading order: [`values`], [`filter`] and [`detach_keys`] parse what users type, [`lenient`]
//! accepts settings that only Swarm acts on, [`json`] converts objects to Docker's JSON and to the
//! [`row`]s of lists, and [`text`] formats single values.
//! [`objects!`] declares the JSON as structs, [`read`] fills them from a request, and a [`report`]
//! collects what is wrong with it.

#![forbid(unsafe_code)]

pub mod detach_keys;
pub mod filter;
pub mod json;
pub mod lenient;
pub mod object;
pub mod protobuf;
pub mod read;
pub mod report;
pub mod row;
pub mod text;
pub mod values;
