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
//! ```
//!
//! Each folder uses only those below it:
//!
//! ```text
//!   driver/       connects the state machines, for the node and for the simulator
//!   bootstrap/    when a new node joins its peers, and when a new group accepts its first write
//!   machine/      the state machine that is drawn above
//!   bus/          the messages between nodes; detects two processes with one node ID
//!   site/         a standby site: pairing, lag and planned switches
//!   failover/     a second, time-driven state machine: failure detection, leases and replica promotion
//!   planner/      the next steps toward the numbers of shards and replicas set with CLUSTER LAYOUT
//!   raft/         the Raft log, and its records in the metadata store
//!   provenance/   where a node's data comes from, and its replication IDs
//!   adoption/     rebuilds the topology of a Redis cluster
//!   nodes_conf/   reads and writes the cluster configuration file of Redis
//!   view/         the cluster as a node presents it to clients and operators
//!   topology/     the replicated state, its changes, and the reasons to refuse one
//!   primitives/   IDs, slots, locations, cluster versions, encodings, and the bugs that the simulators plant
//! ```
//!
//! Architecture invariant: `cluster` uses no clock, RNG, file, socket or actor. Events carry time and randomness as
//! numbers, so the same events always produce the same effects.

pub mod adoption;
pub mod bootstrap;
mod bus;
pub mod driver;
pub mod failover;
pub mod machine;
pub mod nodes_conf;
pub mod planner;
mod primitives;
mod provenance;
mod raft;
pub mod site;
pub mod topology;
pub mod view;

pub use self::bus::{duplicates, frame};
pub use self::driver::{dataset, switchover_offer};
use self::primitives::{encoding, id_generator, named_fields};
pub use self::primitives::{id, location, planted, slot, version};
pub use self::provenance::replication_ids;
pub use self::raft::record;
pub use self::topology::refusal;
