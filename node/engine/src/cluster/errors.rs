//! Error replies for cluster redirections and rejected changes. The text matches Redis wherever Redis has the same
//! error.
//!
//! The *layout* is the number of shards and of replicas set with CLUSTER LAYOUT, and the *plan* is the steps toward it.
//! *Adoption* imports a Redis `nodes.conf`.

use almandine_catalog::{Cause, CommandError};
use almandine_cluster::refusal::Refusal;
use almandine_cluster::topology::SiteRefusal;
use almandine_cluster::view::{Down, Redirection, Target};

use crate::clients::Client;

/// The error for a cluster that spans several hosts without a password or a `cluster-secret`.
pub const BUS_PROTECTED: &str = "Nodes on other hosts are rejected because the cluster bus has no authentication: start all nodes with the same \
 requirepass or cluster-secret, or allow any host that can reach the bus port to join with --cluster-secret ''";

/// Returns the reply to a request that this node does not serve. TLS clients are redirected to the TLS port.
#[cold]
pub(crate) fn redirection_error<'a>(redirection: Redirection<'a>, client: &Client) -> CommandError {
    let endpoint = |to: &'a Target| to.endpoint(client.ip_family(), client.tls.is_some());
    match redirection {
        Redirection::Moved { slot, to } => Cause::Moved(slot.into()).error(endpoint(to)),
        Redirection::Ask { slot, to } => Cause::Ask(slot.into()).error(endpoint(to)),
        Redirection::CrossSlot if client.is_forwarded => Cause::CrossSlot.error(
            "Keys in request don't hash to the same slot. Use hash tags, or a whole database; see `almandine database whole`",
        ),
        Redirection::CrossSlot => {
            Cause::CrossSlot.error("Keys in request don't hash to the same slot")
        }
        Redirection::TryAgain => {
            Cause::TryAgain.error("Multiple keys request during rehashing of slot")
        }
        Redirection::Down(down) => Cause::ClusterDown.error(match down {
            Down::NotServed => "Hash slot not served",
            Down::Cluster => "The cluster is down",
            Down::ReadsOnly => "The cluster is down and only accepts read commands",
        }),
    }
}

/// Returns the reply to a rejected cluster change.
#[cold]
#[rustfmt::skip]
#[expect(clippy::too_many_lines, reason = "a table with one line per reply")]
pub(crate) fn refusal_error(refusal: Refusal) -> CommandError {
    use Refusal::*;
    let text: String = match refusal {
        SlotInMigration(slot) => format!("ERR Slot {slot} is currently in an active atomic slot migration. Wait for it, or cancel it with CLUSTER MIGRATION CANCEL"),
        SlotOpen(_) => "ERR all slot states must be STABLE to start a slot migration task.".into(),
        NoOwner(slot) => format!("ERR slot has no owner: {slot}"),
        SeveralOwners => "ERR slots belong to different source nodes".into(),
        MigrationLimit { migrations, ranges } => format!("ERR At most {migrations} migrations can be active, each with at most {ranges} slot ranges"),
        AttemptEnded => "ERR The migration has already ended".into(),
        NoDatabase => return CommandError::DB_OUT_OF_RANGE,
        DatabaseChanging(db) => return Cause::TryAgain.error(format!("Database {db} is changing its kind")),
        SlotsMoving => return Cause::TryAgain.error("A database cannot change its kind while slots are moving"),
        NoFreeSlot(node) => format!("ERR Node {node} has no slot that a whole database could use"),
        WholeDatabase(slot, db) => format!("ERR Slot {slot} holds the whole database {db}, which cannot move key by key. Use `almandine database move`, or CLUSTER MIGRATESLOTS"),
        NoLayout => "ERR No layout is declared; use CLUSTER LAYOUT SET".into(),
        StalePlan => return Cause::TryAgain.error("The cluster has changed since the plan was made"),
        StaleSettings => return Cause::TryAgain.error("The cluster-wide settings were changed concurrently"),
        SettingsTooLarge(bytes) => format!("ERR The cluster-wide settings would exceed {bytes} bytes; CLUSTER SETTINGS UNSET removes entries, including those of deleted users"),
        NeedsUpgrade(node) => format!("ERR Node {node} is down or runs a release without this feature; start, upgrade or forget it first"),
        Site(refusal @ (SiteRefusal::Switching | SiteRefusal::Stale)) => return Cause::TryAgain.error(refusal),
        Site(refusal) => format!("ERR {refusal}"),
        SlotBusy(slot) => format!("ERR Slot {slot} is already busy"),
        SlotUnassigned(slot) => format!("ERR Slot {slot} is already unassigned"),
        SlotRepeated(slot) => format!("ERR Slot {slot} specified multiple times"),
        NotOwner(slot) => format!("ERR I'm not the owner of hash slot {slot}"),
        AlreadyOwner(slot) => format!("ERR I'm already the owner of hash slot {slot}"),
        TargetIsMyself => "ERR Target node is myself".into(),
        TargetIsReplica => "ERR Target node is not a master".into(),
        UnknownTarget(node) => format!("ERR I don't know about node {node}"),
        UnknownNode(node) => format!("ERR Unknown node {node}"),
        UnknownShard(id) => format!("ERR There is no shard {id}"),
        OnlyPrimaries(command) => format!("ERR Please use {command} only with masters."),
        NotPrimary => "ERR The specified node is not a master".into(),
        ReplicatesItself => "ERR Can't replicate myself".into(),
        ReplicatesReplica => "ERR I can only replicate a master, not a replica.".into(),
        NotEmpty => "ERR To set a master the node must be empty and without assigned slots.".into(),
        Witness => "ERR A witness holds no data".into(),
        ForgetsItself => "ERR I tried hard but I can't forget myself...".into(),
        ForgetsPrimary => "ERR Can't forget my master!".into(),
        LastNode => "ERR The last node can't be forgotten".into(),
        OwnsSlots(node) => format!("ERR Node {node} still owns slots"),
        HostTooLong => "ERR Hostname is too long".into(),
        BadHostname => "ERR Hostnames may only contain alphanumeric characters, hyphens or dots".into(),
        InvalidEpoch(epoch) => format!("ERR Invalid config epoch specified: {epoch}"),
        EpochWithPeers => "ERR The user can assign a config epoch only when the node does not know any other node.".into(),
        EpochIsSet => "ERR Node config epoch is already non-zero".into(),
        EpochsExhausted => "ERR Config epochs are exhausted".into(),
        StaleEpoch { shard, epoch, expected } => format!("ERR Shard {shard} is at epoch {epoch}, not {expected}"),
        StaleRevision { id, known, expected } => format!("ERR Shard {id} is at revision {}.{}, not {}.{}", known.0, known.1, expected.0, expected.1),
        NotInShard(candidate, shard) => format!("ERR Node {candidate} is not in shard {shard}"),
        NotReplicaOf(node, id) => format!("ERR Node {node} is not a replica in shard {id}"),
        ShuttingDown => "ERR This replica is shutting down".into(),
        InSyncWithoutAcks => "ERR An in-sync set requires replica acknowledgements".into(),
        CandidateNotInSync(candidate, shard) => format!("NOGOODREPLICA Node {candidate} may lack writes that shard {shard} has acknowledged"),
        NotReplica => "ERR You should send CLUSTER FAILOVER to a replica".into(),
        UnknownPrimary => "ERR I'm a replica but my master is unknown to me".into(),
        PrimaryDown => "ERR Master is down or failed, please use CLUSTER FAILOVER FORCE".into(),
        NotInSync => "NOGOODREPLICA This replica may lack writes that were acknowledged".into(),
        FailoverInProgress => return Cause::TryAgain.error("A failover is in progress"),
        PrimaryDeclined => return Cause::TryAgain.error("The primary can't start a switchover right now"),
        PrimaryAborted => "ERR The primary aborted the failover".into(),
        Aborted => "ERR Failover manually aborted".into(),
        PrimaryChanged => "ERR Another node has become the primary".into(),
        PauseTimedOut => "TIMEOUT The primary did not pause in time".into(),
        CatchUpTimedOut => "TIMEOUT The replica did not catch up with its primary in time. No role has changed, and writes have resumed; `almandine status` shows the lag".into(),
        PromotionTimedOut => "TIMEOUT The failover was proposed but is not committed yet".into(),
        NothingToAbort => "ERR No failover in progress.".into(),
        AlreadyProposed => "ERR The failover has already been proposed".into(),
        AlreadyPromoted => "ERR Another node has already been promoted".into(),
        AlreadyForcing => return Cause::TryAgain.error("A failover is already in progress"),
        NotMember => "ERR This node is not a member of the cluster".into(),
        Removed => "ERR This node has been removed from the cluster".into(),
        JustJoined => return Cause::TryAgain.error("This node has just joined and has not received the cluster state yet: there is nothing to take over"),
        NoSlotsToTake => "ERR The shard owns no slots and no majority is reachable: there is nothing to take over".into(),
        Superseded => "ERR This node's cluster state is outdated and the cluster is unreachable; `almandine failover` shows what may be lost, and asks before it proceeds".into(),
        NoQuorum(count) => return Cause::ClusterDown.error(format!("No majority of the {count} voters is reachable, and this node may have missed committed changes; `almandine failover` shows what may be lost, and asks before it proceeds")),
        NotVoter => return Cause::ClusterDown.error("No majority is reachable, and this node is not a voter, so it may have missed committed changes; `almandine failover` shows what may be lost, and asks before it proceeds"),
        ForcedNotInSync => "ERR This replica may lack writes that were acknowledged; `almandine failover` shows what may be lost, and asks before it proceeds".into(),
        AdoptionIncomplete => return Cause::ClusterDown.error("Not all nodes listed in nodes.conf have joined; use CLUSTER FAILOVER TAKEOVER to proceed without them"),
        ForceUncommitted => return Cause::ClusterDown.error("No majority has confirmed the failover; it may still be committed"),
        UnknownEntry => "ERR The Raft log has an entry that this version does not support".into(),
        Disabled => "ERR This instance has cluster support disabled".into(),
        BusProtected => format!("ERR {BUS_PROTECTED}"),
        TooManyMeets => return Cause::TryAgain.error("Too many CLUSTER MEET handshakes are in progress"),
        Incompatible(obstacle) => format!("ERR The node is incompatible: {obstacle}"),
        JoinLosesSlots => "ERR The node cannot join: it has keys, and a slot is assigned on both sides. Run CLUSTER FLUSHSLOTS or DELSLOTS on the side whose keys are not wanted".into(),
        MergeConflict => "ERR The two clusters cannot be merged: a slot is assigned in both, or is being migrated".into(),
        MergeLosesSetting(setting) => format!("ERR The two clusters cannot be merged: the cluster-wide {setting} differs; set it in both or unset it"),
        MergeLosesDatabase => "ERR A cluster with whole databases can take only nodes without slots, and cannot join another".into(),
        UnknownHost(address) => format!("ERR Invalid node address specified: {address}"),
        JoinTimedOut => return Cause::ClusterDown.error("The node was not admitted within 20 seconds: joining needs a quorum, and merging two clusters needs all their nodes up and upgraded"),
        BusUnreachable => "ERR The node is unreachable on its cluster bus port, or has another password or cluster-secret".into(),
        AlreadyResetting => "ERR A reset is already in progress".into(),
        TooManyChanges => return Cause::TryAgain.error("Too many cluster changes are pending"),
        DiskBehind => return Cause::TryAgain.error("Too many cluster events are waiting for the disk"),
        NotProposed => return Cause::ClusterDown.error("The change could not be proposed and was not applied"),
        Uncommitted => return Cause::ClusterDown.error("No majority has confirmed the change; it may still be committed"),
        OutcomeUnknown => return Cause::ClusterDown.error("The cluster processed the change, but this node does not know the result"),
        Unconfirmed => return Cause::ClusterDown.error("No majority has confirmed that the change is in effect"),
    };
    CommandError::text(text)
}
