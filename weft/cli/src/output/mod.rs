//! Terminal output: lists, lines with a prefix, and progress.

pub mod closed;
pub mod lines;
pub mod list;
pub mod progress;
