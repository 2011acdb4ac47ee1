//! The steps that all containers share, whoever asked for them: `driver` takes a container from its
//! creation to its removal with the services of [`context`], and [`health`] checks it.

pub mod clients;
pub mod context;
pub(crate) mod driver;
pub mod health;
pub(crate) mod host_paths;
pub mod writers;
