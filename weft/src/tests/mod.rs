//! Tests of the whole command line, with the flags of the daemon.

mod help;
mod hints;
mod usage;
