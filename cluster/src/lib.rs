//! The cluster's state machine: a Raft log that stores the topology.
//!
//! ```text
//!                       ┌────────────────── machine ──────────────────┐
//!   events ───────────▶ │ raft/   log, votes, members (RawNode)       │ ──▶ effects, in order:
//!   (ticks, frames,     │    │ committed entries                      │     persist, then send,
//!    proposals,         │    ▼                                        │     then notify
//!    "persisted")       │ topology/   membership, roles and           │
//!                       │    │        slot ownership                  │
//!                       │    ▼                                        │
//!                       │ view/   routing; NODES, SLOTS, SHARDS, INFO │
//!                       └─────────────────────────────────────────────┘
//!
//!   failover/       a second, time-driven state machine: failure detection, leases and replica promotion
//!   driver/         connects the state machines, for the node and for the simulator
//!   planner/        the next steps toward the numbers of shards and replicas set with CLUSTER LAYOUT
//!   version.rs      which log entries all members support
//!   bootstrap/      when a new node joins its peers, and when a new group accepts its first write
//!   dataset.rs      which data a node holds, and what it must back up before a resync
//!   history.rs      replication IDs
//!   location.rs     regions and zones
//!   switchover.rs   FAILOVER in a replication group
//!   site/           a standby site: pairing, lag and planned switches
//!   duplicates.rs   two processes with one node ID
//! ```
//!
//! Architecture invariant: `cluster` uses no clock, RNG, file, socket or actor. Events carry time and randomness as
//! numbers, so the same events always produce the same effects.

pub mod adoption;
pub mod bootstrap;
pub mod dataset;
pub mod defect;
pub mod driver;
pub mod duplicates;
pub mod failover;
pub mod frame;
pub mod health;
pub mod history;
pub mod id;
mod id_generator;
pub mod incident;
pub mod location;
pub mod machine;
mod named_fields;
pub mod nodes_conf;
pub mod planner;
pub mod planted;
mod raft;
pub mod record;
pub mod refusal;
pub mod site;
pub mod slot;
pub mod switches;
pub mod switchover_offer;
pub mod topology;
pub mod version;
pub mod view;
