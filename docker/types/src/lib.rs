//! Docker's formats, for the command line, the Engine API and the network plugins. Nothing here
//! calls a daemon.
//!
//! Reading order: [`values`], [`filter`] and [`detach_keys`] parse what users type, [`lenient`]
//! accepts settings that only Swarm acts on, [`json`] converts objects to Docker's JSON and to the
//! [`row`]s of lists, and [`text`] formats single values.

#![forbid(unsafe_code)]

pub mod detach_keys;
pub mod filter;
pub mod json;
pub mod lenient;
pub mod protobuf;
pub mod row;
pub mod text;
pub mod values;
