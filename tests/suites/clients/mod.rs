//! Connections, and the clients and tools that use them.

mod long_values;
pub(crate) mod open_files;
mod programs;
mod sentinel;
mod threads;
mod tools;
mod transports;
