//! What becomes of an acknowledged write, in one sentence for the log and `status`.

use std::fmt;

use serde::{Deserialize, Serialize};

/// What a node's settings promise for the writes that it acknowledges as a primary.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Promise {
    Standalone(Files),
    Async(Files),
    Durable(Files),
    Witness,
}

/// Where a node stores its writes, weakest first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Files {
    Nothing,
    Snapshots,
    Aof,
    /// An AOF that is fsynced before each reply.
    SyncedAof,
}

impl Promise {
    /// Returns what holds for two nodes, either of which may be the primary.
    pub(crate) fn weaker(self, other: Promise) -> Promise {
        use Promise::{Async, Durable, Standalone, Witness};

        match (self, other) {
            (Witness, promise) | (promise, Witness) => promise,
            (Durable(one), Durable(other)) => Durable(one.min(other)),
            (Standalone(one), Standalone(other)) => Standalone(one.min(other)),
            (
                Async(one) | Durable(one) | Standalone(one),
                Async(other) | Durable(other) | Standalone(other),
            ) => Async(one.min(other)),
        }
    }
}

impl fmt::Display for Promise {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        use Files::{Aof, Nothing, Snapshots, SyncedAof};
        use Promise::{Async, Durable, Standalone, Witness};

        out.write_str(match self {
            Durable(SyncedAof) => "Acknowledged writes survive a crash, a power cut and a failover",
            Durable(Aof) => {
                "Acknowledged writes survive a crash and a failover, but a power cut can lose the latest ones"
            }
            Durable(Snapshots) => {
                "Acknowledged writes survive a failover, but a crash of all copies loses those since the last snapshot"
            }
            Durable(Nothing) => {
                "Acknowledged writes survive a failover, but not a restart of all copies"
            }
            Async(SyncedAof) => {
                "Acknowledged writes survive a crash and a power cut, but a failover can lose the latest ones"
            }
            Async(Aof) => {
                "Acknowledged writes survive a crash, but a power cut or a failover can lose the latest ones"
            }
            Async(Snapshots) => {
                "A failover can lose the latest writes, and a crash of all copies loses those since the last snapshot"
            }
            Async(Nothing) => {
                "This is a cache: a failover can lose the latest writes, and a restart of all copies loses every key"
            }
            Standalone(SyncedAof) => "Acknowledged writes survive a crash and a power cut",
            Standalone(Aof) => {
                "Acknowledged writes survive a crash, but a power cut can lose the latest ones"
            }
            Standalone(Snapshots) => "A crash loses the writes since the last snapshot",
            Standalone(Nothing) => "This is a cache: a restart loses its writes",
            Witness => "This is a witness, which stores no keys",
        })
    }
}
