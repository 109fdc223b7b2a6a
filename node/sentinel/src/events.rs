//! Events published when the group changes, with the same names and order as in Redis Sentinel.
//!
//! Every node publishes every event, because clients subscribe to only one node and a primary's Sentinel port dies with
//! it. Some clients react only to `+switch-master`, some to `+slave`, `+sdown` or `+elected-leader`, so none may be
//! omitted.

use almandine_cluster::view::Verdict;

use super::group_view::{GroupView, Instance};

/// The host reported for a node that does not know its address.
const FALLBACK_HOST: &str = "127.0.0.1";

/// A pub/sub message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Event {
    pub(super) channel: &'static str,
    pub(super) message: String,
}

/// Returns the events for the transition from `before` to `after`.
pub(super) fn between(before: &GroupView, after: &GroupView) -> Vec<Event> {
    let mut writer = EventWriter {
        group_view: after,
        events: Vec::new(),
    };
    let primary_changed = before.primary.node != after.primary.node;
    if primary_changed {
        writer.emit_promotion(before);
    } else {
        writer.emit_primary_health(before);
    }
    if !has_same_address(&before.primary, &after.primary) {
        writer.emit_switch(before);
    }
    for replica in &after.replicas {
        // A demoted primary counts as a new replica.
        let known = before.replicas.iter();
        let known = known.clone().find(|known| known.node == replica.node);
        writer.emit_replica(known, replica);
    }
    for previous in &before.replicas {
        if !after
            .data_nodes()
            .any(|instance| instance.node == previous.node)
            && !previous.is_down()
        {
            writer.emit("+sdown", after.replica(previous));
        }
    }
    for sentinel in &after.sentinels {
        let known = before.sentinels.iter();
        let known = known.clone().find(|known| known.node == sentinel.node);
        writer.emit_sentinel(known, sentinel);
    }
    writer.events
}

fn has_same_address(one: &Instance, other: &Instance) -> bool {
    (&one.host, one.port) == (&other.host, other.port)
}

/// `ip port`.
fn address(instance: &Instance) -> String {
    format!("{} {}", instance.host(FALLBACK_HOST), instance.port)
}

impl GroupView {
    /// `master NAME ip port`
    fn master(&self) -> String {
        format!("master {} {}", self.name, address(&self.primary))
    }

    /// `slave ip:port ip port @ NAME ip port`
    fn replica(&self, replica: &Instance) -> String {
        let (host, port) = (replica.host(FALLBACK_HOST), replica.port);
        format!(
            "slave {host}:{port} {host} {port} {}",
            self.primary_suffix()
        )
    }

    /// `sentinel RUNID ip port @ NAME ip port`
    fn sentinel(&self, sentinel: &Instance) -> String {
        let (node, address) = (sentinel.node, address(sentinel));
        format!("sentinel {node} {address} {}", self.primary_suffix())
    }

    fn primary_suffix(&self) -> String {
        format!("@ {} {}", self.name, address(&self.primary))
    }
}

struct EventWriter<'a> {
    /// The new view.
    group_view: &'a GroupView,
    events: Vec<Event>,
}

impl EventWriter<'_> {
    fn emit(&mut self, channel: &'static str, message: String) {
        self.events.push(Event { channel, message });
    }

    /// Emits the health transitions of an unchanged primary.
    fn emit_primary_health(&mut self, before: &GroupView) {
        let (old, new) = (&before.primary, &self.group_view.primary);
        let has_failed = |instance: &Instance| instance.verdict == Verdict::Failed;
        let (had_failed, has_failed) = (has_failed(old), has_failed(new));
        let master = self.group_view.master();
        if !old.is_down() && new.is_down() {
            self.emit("+sdown", master.clone());
        }
        if !had_failed && has_failed {
            let (quorum, reachable) = (self.group_view.quorum(), self.group_view.reachable_voters);
            let agreed = reachable.max(quorum);
            self.emit("+odown", format!("{master} #quorum {agreed}/{quorum}"));
            if self.group_view.is_failing_over() {
                self.emit_election(&master, self.group_view.epoch + 1);
            }
        }
        if had_failed && !has_failed {
            self.emit("-odown", master.clone());
        }
        if old.is_down() && !new.is_down() {
            self.emit("-sdown", master);
        }
    }

    fn emit_election(&mut self, master: &str, epoch: u64) {
        self.emit("+new-epoch", epoch.to_string());
        self.emit("+try-failover", master.to_owned());
        self.emit("+elected-leader", master.to_owned());
    }

    /// Emits the promotion events that precede `+switch-master`.
    fn emit_promotion(&mut self, before: &GroupView) {
        let master = before.master();
        if !before.is_failing_over() {
            self.emit_election(&master, self.group_view.epoch);
        }
        let promoted = before.replica(&self.group_view.primary);
        self.emit("+selected-slave", promoted.clone());
        self.emit("+promoted-slave", promoted);
        self.emit("+failover-end", master);
    }

    /// Emits `+switch-master` and announces each replica under the new primary address.
    fn emit_switch(&mut self, before: &GroupView) {
        let (old, new) = (address(&before.primary), address(&self.group_view.primary));
        self.emit(
            "+switch-master",
            format!("{} {old} {new}", self.group_view.name),
        );
        for replica in &self.group_view.replicas {
            self.emit("+slave", self.group_view.replica(replica));
        }
    }

    fn emit_replica(&mut self, known: Option<&Instance>, replica: &Instance) {
        let message = self.group_view.replica(replica);
        let is_duplicate = |event: &Event| event.channel == "+slave" && event.message == message;
        let is_new = known.is_none_or(|known| !has_same_address(known, replica));
        if is_new && !self.events.iter().any(is_duplicate) {
            self.emit("+slave", message.clone());
        }
        let was_down = known.is_some_and(Instance::is_down);
        match (was_down, replica.is_down()) {
            (false, true) => self.emit("+sdown", message.clone()),
            (true, false) => self.emit("-sdown", message.clone()),
            _ => {}
        }
        if known.is_some_and(|known| !known.is_primary_link_up) && replica.is_primary_link_up {
            self.emit("+slave-reconf-done", message);
        }
    }

    fn emit_sentinel(&mut self, known: Option<&Instance>, sentinel: &Instance) {
        let message = self.group_view.sentinel(sentinel);
        if known.is_none_or(|known| !has_same_address(known, sentinel)) {
            self.emit("+sentinel", message.clone());
        }
        let was_down = known.is_some_and(Instance::is_down);
        match (was_down, sentinel.is_down()) {
            (false, true) => self.emit("+sdown", message),
            (true, false) => self.emit("-sdown", message),
            _ => {}
        }
    }
}
