//! Two sites: a standby that follows Almandine, Redis or Valkey. The simulator covers the crash points.

mod commands;
mod endpoint;
pub(crate) mod fixture;
mod following;
mod foreign;
mod forwarding;
mod monitoring;
mod quarantine;
mod recordings;
mod roles;
mod sources;
