//! The command line, which is a plain client of the gRPC API. Only the binary depends on it.
//!
//! Reading order: [`process`] runs one command line. [`args`] and [`options`] define the commands and
//! flags, [`help`] groups them, [`parse`] reads them, [`commands`] implements them, [`stack_file`] converts stack files to
//! specs, and [`output`] prints the results.

#![forbid(unsafe_code)]

pub mod args;
pub mod commands;
pub mod error;
pub mod help;
pub mod options;
pub mod output;
pub mod parse;
pub mod process;
mod redact;

pub use weft_stackfile as stack_file;
