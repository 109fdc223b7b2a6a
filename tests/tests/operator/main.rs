//! The operator subcommands, run against real nodes. `manual.rs` runs the operations guide as written.

mod backup;
mod cli;
mod fixture;
mod import;
mod recover;
mod roles;
mod status;
mod terminal;
mod top;
mod verify;
