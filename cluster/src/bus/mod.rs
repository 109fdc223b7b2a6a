//! The cluster bus: its messages, and which process may use a connection in the name of a node.

pub mod duplicates;
pub mod frame;
mod migrations;
