//! Two sites: a standby that follows Almandine, Redis or Valkey. The simulator covers the crash points.
//!
//! A standby of Redis or Valkey is also tested in `node/link/tests`, against a scripted cluster that moves slots,
//! undoes moves, fails over and restarts by seed (`TEST_SEED`, `TEST_RUNS`). After every request, each slot that counts
//! as complete must have all keys that it has ever had. The script's streams must equal those in `tests/data/streams`,
//! which `standby::recordings` compares with real servers.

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
