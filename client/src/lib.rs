//! The command line, which is a plain client of the gRPC API.
//!
//! Reading order: [`args`] defines the command line, [`commands`] implements the commands with
//! [`client`], [`docker`] converts objects to Docker's formats, and [`output`] prints them.

#![forbid(unsafe_code)]

pub mod args;
pub mod client;
pub mod commands;
pub mod condition;
pub mod docker;
pub mod error;
pub mod lenient;
pub mod options;
pub mod output;
pub mod overview;
pub mod protobuf;
pub mod run;
pub mod ssh;
pub mod stack_file;
pub mod text_file;
