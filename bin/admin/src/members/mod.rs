//! The tasks that change a deployment's members and their roles.

pub(crate) mod database;
pub(crate) mod failover;
pub(crate) mod layout;
mod operation;
pub(crate) mod recover;
mod recovery;
pub(crate) mod remove;
pub(crate) mod repair;
pub(crate) mod standby;
