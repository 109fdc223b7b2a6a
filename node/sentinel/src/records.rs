//! The records returned by SENTINEL MASTER, REPLICAS and SENTINELS. Field order matters, because some clients read by
//! position. All values are bulk strings, including numbers.

use almandine_cluster::failover::SWITCHOVER_TIMEOUT_MS;
use almandine_cluster::view::Verdict;
use almandine_protocol::Reply;

use super::group_view::{GroupView, Instance};

/// Builds records for one client.
#[derive(Debug, Clone, Copy)]
pub(super) struct RecordBuilder<'a> {
    pub(super) group_view: &'a GroupView,
    /// The IP that the client connected to.
    pub(super) local_ip: &'a str,
    /// Unix time in milliseconds.
    pub(super) now_ms: i64,
    /// `cluster-node-timeout`: the longest silence before a node is considered down.
    pub(super) down_after_ms: u64,
}

/// An ordered list of fields.
#[derive(Debug, Default)]
pub(super) struct Record(Vec<(&'static str, String)>);

impl Record {
    fn add(&mut self, name: &'static str, value: impl ToString) {
        self.0.push((name, value.to_string()));
    }

    /// Writes the record as a map, which is a flat array in RESP2.
    pub(super) fn write(&self, reply: &mut Reply<'_>) {
        reply.map(self.0.len());
        for (name, value) in &self.0 {
            reply.bulk(name.as_bytes());
            reply.bulk(value.as_bytes());
        }
    }

    #[cfg(test)]
    pub(super) fn fields(&self) -> &[(&'static str, String)] {
        &self.0
    }
}

/// Builds the `flags` field. Clients match substrings, so a healthy node has only its role. A killed process is
/// `disconnected` long before it is `s_down`; without that flag node-redis waits for the dead primary forever.
fn flags(instance: &Instance, role: &'static str, is_failing_over: bool) -> String {
    let is_odown = role == "master" && instance.verdict == Verdict::Failed;
    let flags = [
        (instance.is_down(), "s_down"),
        (is_odown, "o_down"),
        (true, role),
        (!instance.is_connected, "disconnected"),
        (is_failing_over, "failover_in_progress"),
    ];
    let set = flags.iter().filter(|(is_set, _)| *is_set);
    set.map(|(_, flag)| *flag).collect::<Vec<_>>().join(",")
}

impl RecordBuilder<'_> {
    /// Builds the record for SENTINEL MASTER.
    pub(super) fn primary(self) -> Record {
        let group_view = self.group_view;
        let primary = &group_view.primary;
        let mut record = self.common_fields(primary, "master", group_view.name.clone());
        self.add_role_fields(&mut record, primary, "master");
        record.add("config-epoch", group_view.epoch);
        record.add("num-slaves", group_view.replicas.len());
        record.add("num-other-sentinels", group_view.sentinels.len());
        record.add("quorum", group_view.quorum());
        record.add("failover-timeout", SWITCHOVER_TIMEOUT_MS);
        // All replicas switch to a new primary at once.
        record.add("parallel-syncs", group_view.replicas.len().max(1));
        record
    }

    /// Builds one record for SENTINEL REPLICAS.
    pub(super) fn replica(self, replica: &Instance) -> Record {
        let primary = &self.group_view.primary;
        let name = format!("{}:{}", replica.host(self.local_ip), replica.port);
        let mut record = self.common_fields(replica, "slave", name);
        self.add_role_fields(&mut record, replica, "slave");
        let (status, down_ms) = match replica.is_primary_link_up {
            true => ("ok", 0),
            false => (
                "err",
                self.since(replica.last_pong_ms.min(primary.last_pong_ms)),
            ),
        };
        record.add("master-link-down-time", down_ms);
        record.add("master-link-status", status);
        record.add("master-host", primary.host(self.local_ip));
        record.add("master-port", primary.port);
        record.add("slave-priority", replica.priority);
        record.add("slave-repl-offset", replica.offset);
        record.add("replica-announced", 1);
        record
    }

    /// Builds one record for SENTINEL SENTINELS. The vote fields are placeholders, because elections use Raft.
    pub(super) fn sentinel(self, sentinel: &Instance) -> Record {
        let mut record = self.common_fields(sentinel, "sentinel", sentinel.node.to_string());
        record.add("last-hello-message", self.since(sentinel.last_pong_ms));
        record.add("voted-leader", "?");
        record.add("voted-leader-epoch", 0);
        record
    }

    fn since(self, ms: i64) -> i64 {
        (self.now_ms - ms).max(0)
    }

    /// Builds the leading fields that all records share.
    fn common_fields(self, instance: &Instance, role: &'static str, name: String) -> Record {
        let is_failing_over = role == "master" && self.group_view.is_failing_over();
        let since_pong = self.since(instance.last_pong_ms);
        let mut record = Record::default();
        record.add("name", name);
        record.add("ip", instance.host(self.local_ip));
        record.add("port", instance.port);
        record.add("runid", instance.node);
        record.add("flags", flags(instance, role, is_failing_over));
        record.add("link-pending-commands", 0);
        record.add("link-refcount", 1);
        if is_failing_over {
            record.add("failover-state", "select_slave");
        }
        record.add(
            "last-ping-sent",
            if instance.is_down() { since_pong } else { 0 },
        );
        record.add("last-ok-ping-reply", since_pong);
        record.add("last-ping-reply", since_pong);
        if let Some(down_since_ms) = instance.down_since_ms {
            let down = self.since(down_since_ms);
            record.add("s-down-time", down);
            if role == "master" && instance.verdict == Verdict::Failed {
                record.add("o-down-time", down);
            }
        }
        record.add("down-after-milliseconds", self.down_after_ms);
        record
    }

    fn add_role_fields(self, record: &mut Record, instance: &Instance, role: &'static str) {
        record.add("info-refresh", self.since(instance.last_pong_ms));
        record.add("role-reported", role);
        record.add("role-reported-time", self.since(instance.role_since_ms));
    }
}
