//! Text for people, as Docker writes it: sizes, times and tables.

pub mod escape;
pub mod log;
pub mod size;
pub mod table;
pub mod time;
