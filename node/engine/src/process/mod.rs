//! File descriptors, and the time slices of background work.

pub mod open_files;
pub mod scheduler;
