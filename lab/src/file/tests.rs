//! Lab files, good and bad.
