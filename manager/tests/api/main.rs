//! Tests of the managers' services from the client's side: over unix sockets and mutual TLS, with
//! real replicated stores.

#![allow(clippy::unwrap_used)]

mod attach;
mod ca;
mod cluster;
mod dispatcher;
mod gate;
mod join;
mod keys;
mod logs;
mod networks;
mod own;
mod projects;
mod root;
mod services;
mod support;
mod task_containers;
mod tokens;
mod watch;
mod workers;
