//! The operator subcommands, run against real nodes.

mod access;
mod cli;
mod failover;
mod health;
mod history;
mod messages;
mod mistakes;
mod recover;
mod roles;
mod routing;
mod secrets;
mod status;
mod terminal;
mod top;
mod verdict;
