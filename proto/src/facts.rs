//! What the API's messages say, and the words for it. The manager's verdicts and the clients' output
//! must agree on these. Pure functions.

pub mod node;
pub mod service;
pub mod task;
pub mod time;
pub mod volumes;
