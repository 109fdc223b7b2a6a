//! Connections, and the clients and tools that use them.

mod connections;
mod threads;
mod transports;
mod long_values;
pub(crate) mod open_files;
mod programs;
mod tools;
mod sentinel;
