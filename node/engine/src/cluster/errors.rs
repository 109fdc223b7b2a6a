//! Error replies for cluster redirections and rejected changes. The text matches Redis wherever Redis has the same
//! error.

use almandine_catalog::Fault;
use almandine_cluster::refusal::Refusal;
use almandine_cluster::view::{Down, Redirection, Target};

/// The error for a cluster that spans several hosts without a `cluster-secret`.
pub const BUS_PROTECTED: &str = "Nodes on other machines are kept out, as nothing says who may be one: start all nodes with the \
    same cluster-secret, or say that whoever reaches the bus may be a node: --cluster-secret ''";

/// Returns the reply to a request that this node does not serve. TLS clients are redirected to the TLS port.
#[cold]
pub(crate) fn redirected<'a>(redirection: Redirection<'a>, over_tls: bool) -> Fault {
    let endpoint = |to: &'a Target| match over_tls {
        true => &to.tls_endpoint,
        false => &to.endpoint,
    };
    match redirection {
        Redirection::Moved { slot, to } => Fault::text(format!("MOVED {slot} {}", endpoint(to))),
        Redirection::Ask { slot, to } => Fault::text(format!("ASK {slot} {}", endpoint(to))),
        Redirection::CrossSlot => {
            Fault::new("CROSSSLOT Keys in request don't hash to the same slot")
        }
        Redirection::TryAgain => {
            Fault::new("TRYAGAIN Multiple keys request during rehashing of slot")
        }
        Redirection::Down(down) => Fault::new(match down {
            Down::NotServed => "CLUSTERDOWN Hash slot not served",
            Down::Cluster => "CLUSTERDOWN The cluster is down",
            Down::ReadsOnly => "CLUSTERDOWN The cluster is down and only accepts read commands",
        }),
    }
}

/// Returns the reply to a rejected cluster change.
#[cold]
#[rustfmt::skip]
#[expect(clippy::too_many_lines, reason = "a table: one line a reply")]
pub(crate) fn refused(refusal: Refusal) -> Fault {
    use Refusal::*;
    let text: String = match refusal {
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
        HostTooLong => "ERR The name of the host is too long".into(),
        BadHostname => "ERR Hostnames may only contain alphanumeric characters, hyphens or dots".into(),
        InvalidEpoch(epoch) => format!("ERR Invalid config epoch specified: {epoch}"),
        EpochOfMember => "ERR The user can assign a config epoch only when the node does not know any other node.".into(),
        EpochIsSet => "ERR Node config epoch is already non-zero".into(),
        EpochsExhausted => "ERR No epoch is left".into(),
        StaleEpoch { shard, epoch, expected } => format!("ERR Shard {shard} is at epoch {epoch}, not {expected}"),
        StaleRevision { id, known, expected } => format!("ERR Shard {id} is at revision {}.{}, not {}.{}", known.0, known.1, expected.0, expected.1),
        NotInShard(candidate, shard) => format!("ERR Node {candidate} is not in shard {shard}"),
        NotReplicaOf(stranger, id) => format!("ERR Node {stranger} is no replica in shard {id}"),
        InSyncWithoutAcks => "ERR Without acknowledgements of replicas nobody knows who is in sync".into(),
        CandidateNotInSync(candidate, shard) => format!("NOGOODREPLICA Node {candidate} may lack writes that shard {shard} has acknowledged"),
        NotReplica => "ERR You should send CLUSTER FAILOVER to a replica".into(),
        UnknownPrimary => "ERR I'm a replica but my master is unknown to me".into(),
        PrimaryDown => "ERR Master is down or failed, please use CLUSTER FAILOVER FORCE".into(),
        NotInSync => "NOGOODREPLICA This replica may lack writes that were acknowledged".into(),
        FailoverInProgress => "TRYAGAIN A failover is in progress".into(),
        PrimaryDeclined => "TRYAGAIN The primary can't hand over at the moment".into(),
        PrimaryAborted => "ERR The primary has given the failover up".into(),
        Aborted => "ERR Failover manually aborted".into(),
        PrimaryChanged => "ERR Another node has become the primary".into(),
        PauseTimedOut => "TIMEOUT The primary did not pause in time".into(),
        CatchUpTimedOut => "TIMEOUT The replica did not catch up with its primary in time".into(),
        PromotionTimedOut => "TIMEOUT The failover is proposed, but not decided yet".into(),
        NothingToAbort => "ERR No failover in progress.".into(),
        AlreadyProposed => "ERR The failover is being decided already".into(),
        AlreadyPromoted => "ERR Another node leads already".into(),
        AlreadyForcing => "ERR A failover is under way already".into(),
        NotMember => "ERR The cluster does not know this node".into(),
        Removed => "ERR The cluster has let this node go".into(),
        JustJoined => "ERR The node has just been taken in, and knows nothing of its cluster yet: there is nothing to take over".into(),
        NoSlotsToTake => "ERR The shard owns no slots, and no majority answers: there is nothing to take over".into(),
        Superseded => "ERR The cluster has gone on without this node, and does not answer now; CLUSTER FAILOVER TAKEOVER goes on without that".into(),
        NoQuorum(count) => format!("CLUSTERDOWN No majority of the {count} voters answers, and they may have decided what this node does not know; CLUSTER FAILOVER TAKEOVER goes on without that"),
        NotVoter => "CLUSTERDOWN No majority answers, and this node does not vote: it may not know what was decided; CLUSTER FAILOVER TAKEOVER goes on without that".into(),
        ForcedNotInSync => "ERR This replica may lack writes that were acknowledged; CLUSTER FAILOVER TAKEOVER goes on without that".into(),
        AdoptionIncomplete => "CLUSTERDOWN Not all nodes of the cluster that nodes.conf describes are here; CLUSTER FAILOVER TAKEOVER goes on without them".into(),
        ForceUncommitted => "CLUSTERDOWN No majority has confirmed the failover; it may still be made".into(),
        UnknownEntry => "ERR The cluster's log has an entry that this version does not understand".into(),
        Disabled => "ERR This instance has cluster support disabled".into(),
        BusProtected => format!("ERR {BUS_PROTECTED}"),
        TooManyMeets => "TRYAGAIN Too many nodes are being met".into(),
        Incompatible(obstacle) => format!("ERR The node cannot be met: {obstacle}"),
        MergeConflict => "ERR The two clusters cannot be merged: a slot is assigned in both, or is being migrated".into(),
        UnknownHost(address) => format!("ERR Invalid node address specified: {address}"),
        JoinTimedOut => "CLUSTERDOWN The node was not admitted within 20 seconds: joining needs a quorum, and merging two clusters needs all their nodes up and upgraded".into(),
        BusUnreachable => "ERR The node does not answer at its bus port".into(),
        AlreadyResetting => "ERR The node is being reset already".into(),
        TooManyChanges => "TRYAGAIN Too many changes of the cluster wait".into(),
        DiskBehind => "TRYAGAIN The node has too much to write down".into(),
        NotProposed => "CLUSTERDOWN The cluster could not be asked for the change; it was not made".into(),
        Uncommitted => "CLUSTERDOWN No majority has confirmed the change; it may still be made".into(),
        OutcomeUnknown => "CLUSTERDOWN The cluster has dealt with the change, and what became of it is not known here".into(),
        Unconfirmed => "CLUSTERDOWN No majority has confirmed that the change is made".into(),
    };
    Fault::text(text)
}
