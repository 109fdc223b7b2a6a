//! The supervision tree. `NodeActor` starts the other actors in order and is notified when one exits.
//!
//! An actor depends only on those below it in the layering of `docs/architecture.md`. To notify a higher layer, it
//! defines the message itself and sends it to a `Recipient`.
//!
//! | actor | thread | owns | if it dies |
//! |---|---|---|---|
//! | `NodeActor` | control | the supervision tree | the process exits |
//! | `ConfigActor` | config | the cluster state machine | the process exits |
//! | `ListenerActor` | control | listening sockets | it is restarted |
//! | `RehearsalActor` | control | the checks of what a failover would need | the process exits |
//! | `IncidentFileActor` | control | the file of incidents | the process exits |
//! | `HttpActor` | http | HTTP connections, and the console's bus connections | it is restarted |
//! | `ConnectionActor` | worker k | a client's socket and session | the client is disconnected |
//! | `EndpointActor` | worker k | the endpoint's connections, and links to the primaries | the process exits |
//! | `OwnerActor` | worker 0 | the sessions of forwarded clients | the process exits |
//! | `ShardActor` | worker 0 | the keyspace | the process exits |
//! | `PersistenceActor`, its `SyncActor` | disk, sync | the AOF | the process exits |
//! | `SnapshotFileActor` | snapshot | the snapshot file being written | the process exits |
//! | `TierActor`, its readers and its writer | tier, dedicated | the tier's disk I/O | the process exits |
//! | `HandshakeActor` | handshakes (only with TLS) | connections during their TLS handshake | the process exits |
//! | `TokenActor` | tokens (only with `token-issuer`) | the verification of tokens, and the issuer's keys | the process exits |
//! | `ReplyGateActor` | worker k | replies held until writes are durable | the process exits |
//! | `ReplicationActor` | worker 0 | the replication links | the process exits |
//! | `PrimaryLinkActor` | worker 0 | the connection to the primary | it is restarted |
//! | `ReplicaLinkActor` | worker 0 | the connection to one replica | the replica reconnects |
//! | `SiteActor` | worker 0 | the polls of the other site | the process exits |
//! | `MetaStoreActor` | dedicated | the cluster metadata on disk | the process exits |
//! | `FailureDetectorActor` | config | heartbeats and leases | the process exits |
//! | `BusActor` | config | the cluster bus links | the process exits |
//! | `BusLinkActor` | config | the connection to one peer | the bus reconnects |
//! | `SentinelActor` | sentinel | the Sentinel port | the process exits |
//! | `SearchActor` | pubsub | the connections of cluster-wide queries | the process exits |
//! | `MigrationActor` | pubsub | the connections of atomic slot migrations | the process exits |
//! | `PubSubActor` | pubsub | queues and connections for pub/sub between cluster nodes | the process exits |

mod backoff;
pub mod bus;
pub mod config;
pub mod connection;
mod dial;
pub mod endpoint;
pub mod exit_guard;
pub mod failure_detector;
pub mod handshake;
pub mod http;
mod incident_file;
pub mod listener;
pub mod meta_store;
pub mod migration;
pub mod node;
pub mod owner;
pub mod persistence;
pub mod pubsub;
mod rehearsal;
pub mod replication;
pub mod reply_gate;
mod resp_client;
pub mod search;
pub mod sentinel;
pub mod shard;
mod site;
mod site_link;
mod state_files;
mod stream;
pub(crate) mod task;
mod tier;
pub mod token;
