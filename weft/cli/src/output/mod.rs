//! Terminal output: lists, and lines with a prefix.

pub mod closed;
pub mod lines;
pub mod list;
