//! Process-level resources: time, memory and file descriptors.

pub mod buffers;
pub mod memory;
pub mod moment;
pub mod open_files;
pub mod progress;
pub mod scheduler;
