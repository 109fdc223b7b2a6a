//! The parameter table, with one file for each topic. An entry is a field of [`Params`], and the parameter has the
//! field's name with dashes:
//!
//! ```text
//!   /// Seconds after which an idle client is disconnected. 0 disables the timeout.
//!   timeout: u64 {
//!       aliases: ["..."],         optional: other names in Redis and Valkey
//!       flags: ["..."],           optional: other names on the command line
//!       default: "0",             as CONFIG REWRITE would write it
//!       kind: Int::new(0, I32),   parses and prints the value; `OneOf::ANY` for an enum
//!       change: Live,             whether CONFIG SET may change it; see `Change`
//!       support: Works,           whether it has an effect; see `Support`
//!       successor: Limit,         what a primary's successor must match; see `Successor`
//!   }
//! ```
//!
//! The doc comment is one paragraph. It appears alone in `--help-all` and the manual, so it must state the unit and
//! the special values.
//!
//! The entries are expanded in this file, so the types and constants that they name are imported here.

mod affinity;
mod cluster;
mod data_types;
mod discovery;
mod events;
mod general;
mod memory;
mod network;
mod persistence;
mod replication;
mod routing;
mod security;
mod tls;

use almandine_storage::formats::rdb::{Family, Versions};
use almandine_storage::keyspace::compression::Compression;
use almandine_storage::types::time_series::DuplicatePolicy;

use crate::events::Class;
use crate::params::Successor::{AtLeast, Enabled, Equal, Free, Includes, Limit, Ranked, Rehearsed};
use crate::params::Support;
use crate::params::Support::{Inert, Refused, Works};
use crate::params::compound::{
    Addresses, ClassLimits, EventClasses, HostNames, HostPort, OomScores, OutputLimits,
    Percentiles, SavePoint, SavePoints, Seeds, ShutdownOptions, ShutdownWords,
};
use crate::params::entry::{join_topics, parameters};
use crate::params::enums::{
    AckMode, CertificateUser, ClientAuth, DefaultChannels, DisklessLoad, Fsync, IoUring, LogFormat,
    LogLevel, Permission, Policy, PreferredEndpoint, Supervised, SyslogFacility, TwoNodePolicy,
};
use crate::params::group_name::GroupName;
use crate::params::kind::{
    AnyBytes, Bytes, Choice, FileName, Int, MemoryOrPercent, MemoryShare, OneOf, Text, YesNo,
};
use crate::params::min_insync::{MinInsync, NodesOrAuto};
use crate::params::node_timeout::{MillisOrAuto, NodeTimeout};
use crate::params::password::Sha256Hex;
use crate::params::per_database::{ByDatabase, PerDatabase};
use crate::params::probability::Probability;
use crate::params::security::Words;
use crate::params::size_limit::BytesOrUnlimited;
use crate::params::switch::YesNoOr;
use crate::params::time_series::{CompactionPolicy, Difference, Rules};
use crate::params::version::{DottedVersion, OptionalVersion, RedisVersion, ValkeyVersion};

const I32: i64 = i32::MAX as i64;
const U32: i64 = u32::MAX as i64;
const I64: i64 = i64::MAX;

const CLUSTER: Support = Inert("Almandine's Raft-based cluster does not implement this setting");
const SEARCH_LIMIT: Support =
    Inert("search has fixed limits, and fails instead of truncating a result");
const ALLOCATOR: Support = Inert("memory compaction paces itself");
const TITLE: Support = Inert("the process list shows the command line, with its secrets masked");
const NO_CPU_LIST: Support = Inert("threads are not pinned to CPUs; use taskset");
const NO_RDMA: Support = Inert("RDMA is not supported");
const NO_PRIORITY: Support = Inert("client priorities are not supported");
const NO_ARRAYS: Support = Inert("the array encoding is not configurable");
const NO_TEMPLATES: Support = Inert("hash templates are not implemented");
const NO_HOTKEYS: Support = Inert("hot key tracking is configured with HOTKEYS START");
const CATCH_UP: Support = Inert("a slot migration pauses writes once the target has caught up");
const NO_FORK: Support = Inert("snapshots never fork");

// This is the order of the manual and of `--help-all`.
join_topics! {[
    network,
    general,
    security,
    memory,
    data_types,
    events,
    persistence,
    replication,
    cluster,
    routing,
    discovery,
    tls,
    affinity,
]}
