//! Events published when the group changes, with the same names and order as in Redis Sentinel.
//!
//! Every node publishes every event, because clients subscribe to only one node and a primary's Sentinel port dies with
//! it. Some clients react only to `+switch-master`, some to `+slave`, `+sdown` or `+elected-leader`, so none may be
//! omitted.

use almandine_cluster::view::Verdict;

use super::group_view::{GroupView, Instance};

/// The host reported for a node that does not know its address.
const HERE: &str = "127.0.0.1";

/// A pub/sub message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Event {
    pub(super) channel: &'static str,
    pub(super) message: String,
}

/// Returns the events for the transition from `before` to `after`.
pub(super) fn between(before: &GroupView, after: &GroupView) -> Vec<Event> {
    let mut story = EventWriter {
        group_view: after,
        events: Vec::new(),
    };
    let has_moved = before.primary.node != after.primary.node;
    if has_moved {
        story.tell_promotion(before);
    } else {
        story.tell_verdict(before);
    }
    if !has_same_address(&before.primary, &after.primary) {
        story.tell_switch(before);
    }
    for replica in &after.replicas {
        // A demoted primary counts as a new replica.
        let known = before.replicas.iter();
        let known = known.clone().find(|known| known.node == replica.node);
        story.tell_replica(known, replica);
    }
    for gone in &before.replicas {
        if !after.data().any(|instance| instance.node == gone.node) && !gone.is_down() {
            story.tell("+sdown", after.replica(gone));
        }
    }
    for sentinel in &after.sentinels {
        let known = before.sentinels.iter();
        let known = known.clone().find(|known| known.node == sentinel.node);
        story.tell_sentinel(known, sentinel);
    }
    story.events
}

fn has_same_address(one: &Instance, other: &Instance) -> bool {
    (&one.host, one.port) == (&other.host, other.port)
}

/// `ip port`.
fn place(instance: &Instance) -> String {
    format!("{} {}", instance.host(HERE), instance.port)
}

impl GroupView {
    /// `master NAME ip port`
    fn master(&self) -> String {
        format!("master {} {}", self.name, place(&self.primary))
    }

    /// `slave ip:port ip port @ NAME ip port`
    fn replica(&self, replica: &Instance) -> String {
        let (host, port) = (replica.host(HERE), replica.port);
        format!("slave {host}:{port} {host} {port} {}", self.above())
    }

    /// `sentinel RUNID ip port @ NAME ip port`
    fn sentinel(&self, sentinel: &Instance) -> String {
        let (node, place) = (sentinel.node, place(sentinel));
        format!("sentinel {node} {place} {}", self.above())
    }

    fn above(&self) -> String {
        format!("@ {} {}", self.name, place(&self.primary))
    }
}

struct EventWriter<'a> {
    /// The new view.
    group_view: &'a GroupView,
    events: Vec<Event>,
}

impl EventWriter<'_> {
    fn tell(&mut self, channel: &'static str, message: String) {
        self.events.push(Event { channel, message });
    }

    /// Emits the health transitions of an unchanged primary.
    fn tell_verdict(&mut self, before: &GroupView) {
        let (was, is) = (&before.primary, &self.group_view.primary);
        let has_failed = |instance: &Instance| instance.verdict == Verdict::Failed;
        let (had_failed, has_failed) = (has_failed(was), has_failed(is));
        let master = self.group_view.master();
        if !was.is_down() && is.is_down() {
            self.tell("+sdown", master.clone());
        }
        if !had_failed && has_failed {
            let (quorum, heard) = (self.group_view.quorum(), self.group_view.voters_heard);
            let agreed = heard.max(quorum);
            self.tell("+odown", format!("{master} #quorum {agreed}/{quorum}"));
            if self.group_view.is_failing_over() {
                self.tell_election(&master, self.group_view.epoch + 1);
            }
        }
        if had_failed && !has_failed {
            self.tell("-odown", master.clone());
        }
        if was.is_down() && !is.is_down() {
            self.tell("-sdown", master);
        }
    }

    fn tell_election(&mut self, master: &str, epoch: u64) {
        self.tell("+new-epoch", epoch.to_string());
        self.tell("+try-failover", master.to_owned());
        self.tell("+elected-leader", master.to_owned());
    }

    /// Emits the promotion events that precede `+switch-master`.
    fn tell_promotion(&mut self, before: &GroupView) {
        let master = before.master();
        if !before.is_failing_over() {
            self.tell_election(&master, self.group_view.epoch);
        }
        let promoted = before.replica(&self.group_view.primary);
        self.tell("+selected-slave", promoted.clone());
        self.tell("+promoted-slave", promoted);
        self.tell("+failover-end", master);
    }

    /// Emits `+switch-master` and announces each replica under the new primary address.
    fn tell_switch(&mut self, before: &GroupView) {
        let (old, new) = (place(&before.primary), place(&self.group_view.primary));
        self.tell(
            "+switch-master",
            format!("{} {old} {new}", self.group_view.name),
        );
        for replica in &self.group_view.replicas {
            self.tell("+slave", self.group_view.replica(replica));
        }
    }

    fn tell_replica(&mut self, known: Option<&Instance>, replica: &Instance) {
        let message = self.group_view.replica(replica);
        let is_told = |event: &Event| event.channel == "+slave" && event.message == message;
        let is_new = known.is_none_or(|known| !has_same_address(known, replica));
        if is_new && !self.events.iter().any(is_told) {
            self.tell("+slave", message.clone());
        }
        let was_down = known.is_some_and(Instance::is_down);
        match (was_down, replica.is_down()) {
            (false, true) => self.tell("+sdown", message.clone()),
            (true, false) => self.tell("-sdown", message.clone()),
            _ => {}
        }
        if known.is_some_and(|known| !known.is_linked) && replica.is_linked {
            self.tell("+slave-reconf-done", message);
        }
    }

    fn tell_sentinel(&mut self, known: Option<&Instance>, sentinel: &Instance) {
        let message = self.group_view.sentinel(sentinel);
        if known.is_none_or(|known| !has_same_address(known, sentinel)) {
            self.tell("+sentinel", message.clone());
        }
        let was_down = known.is_some_and(Instance::is_down);
        match (was_down, sentinel.is_down()) {
            (false, true) => self.tell("+sdown", message),
            (true, false) => self.tell("-sdown", message),
            _ => {}
        }
    }
}
