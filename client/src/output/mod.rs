//! Terminal output: tables, sizes, times and escaping.

pub mod escape;
pub mod lines;
pub mod list;
pub mod secrets;
pub mod size;
pub mod table;
pub mod time;
