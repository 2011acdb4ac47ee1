//! The judgement of a cluster: pure functions from its state, its requests and the time to problems.
//!
//! [`service`], [`node`], [`paths`], [`certificate`] and [`expiry`] judge the state. [`site`] judges a
//! route by its requests, and [`trial`] a release. [`recurrence`] finds what keeps coming back, and
//! [`news`] what a receiver of alerts has yet to hear.

#![forbid(unsafe_code)]

pub mod certificate;
pub mod condition;
mod crashes;
pub mod expiry;
pub mod news;
pub mod node;
pub mod paths;
mod problem;
mod reach;
pub mod recurrence;
pub mod request;
pub mod service;
pub mod services;
pub mod site;
pub mod trial;

pub use problem::{Problem, Subject, timestamp};
pub use weft_proto::v1::Severity;
