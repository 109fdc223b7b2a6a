//! Process-level resources: time, memory and file descriptors.

pub mod open_files;
pub mod scheduler;

pub use almandine_resources::{buffers, memory, moment, progress, published};
