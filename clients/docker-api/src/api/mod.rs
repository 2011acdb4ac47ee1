//! Handlers, one file per group of endpoints.

pub mod attach;
pub mod containers;
pub mod events;
pub mod exec;
pub mod files;
pub mod images;
pub mod layers;
pub mod lifecycle;
pub mod logs;
pub mod networks;
pub mod nodes;
pub mod plugins;
pub mod registry;
pub mod runtime;
pub mod secrets;
pub mod services;
mod sizes;
pub mod swarm;
pub mod system;
pub mod tasks;
pub mod volumes;
