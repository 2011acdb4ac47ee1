//! Copies and archives of directories that are in use. All calls block.
//!
//! A copy is made in passes. The source keeps an index of what the target has, so a pass is one
//! stream of changes without round trips, and the target reads nothing. Nothing is trusted: a
//! container may change the directory at any moment, and a stream may contain any bytes.
//!
//! | module | |
//! |---|---|
//! | `session` | the two ends of a copy |
//! | [`archive`] | a directory as a tar file |
//! | `source`, `index` | compare a directory with the index, which yields a `change` for each difference |
//! | `writer` | applies changes below one directory |
//! | `walk`, `content`, `attributes`, `links` | read a directory |
//! | `space` | sizes and free space |

pub mod archive;
mod attributes;
mod change;
mod content;
mod error;
mod frame;
mod index;
mod links;
mod names;
mod path;
mod pipe;
mod progress;
mod session;
mod source;
mod space;
mod spool;
mod walk;
mod writer;

pub use error::Error;
pub use pipe::{Pipe, pipe};
pub use progress::{CancelOnDrop, Counts, Progress, is_settled};
pub use session::{Mirror, Target, serve};
pub use source::Pass;
pub use space::{Size, check_space, measure};
