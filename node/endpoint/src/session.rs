//! The entry node's copy of a session.

use std::collections::BTreeSet;

use almandine_catalog::channels::Kind;
use almandine_forwarding::state::{
    Changes, Credentials, INVALIDATIONS, Options, Queue, ReplyMode, Restore, Subscription,
    SubscriptionChange, TrackingMode, TransactionChange,
};
use almandine_protocol::{Reply, Version};

const SUBSCRIPTION_BYTES: usize = 64;

/// Counts the changes of a session, so that only an outdated owner gets a copy.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Revision {
    pub(crate) all: u64,
    /// The changes that affect what owners send without a request.
    pub(crate) feeds: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Session {
    options: Options,
    credentials: Credentials,
    transaction: Option<Queue>,
    /// The subscriptions that the home shard serves.
    at_home: BTreeSet<Subscription>,
    /// Those whose messages stay in the shard where they arise.
    everywhere: BTreeSet<Subscription>,
    /// Patterns that can match both kinds of message.
    broad: BTreeSet<Subscription>,
    subscription_bytes: usize,
    revision: Revision,
    /// The last change of the feeds, if it has changed nothing but subscriptions.
    last_changes: Option<Vec<SubscriptionChange>>,
}

/// Which subscriptions an owner gets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Share {
    /// The home shard has all.
    All,
    Local,
    /// Another server would repeat the home shard's messages for a broad pattern.
    OnlyLocal,
}

impl Share {
    fn has(self, subscription: &Subscription) -> bool {
        self == Share::All
            || is_local(subscription)
            || (self == Share::Local && subscription.may_match_events())
    }
}

fn is_local(subscription: &Subscription) -> bool {
    subscription.parts().0 == Kind::Shard || subscription.is_for_events()
}

impl Session {
    pub(crate) fn options(&self) -> &Options {
        &self.options
    }

    pub(crate) fn credentials(&self) -> &Credentials {
        &self.credentials
    }

    pub(crate) fn revision(&self) -> Revision {
        self.revision
    }

    pub(crate) fn is_in_transaction(&self) -> bool {
        self.transaction.is_some()
    }

    pub(crate) fn is_subscribed(&self) -> bool {
        self.is_subscribed_at_home() || !self.everywhere.is_empty()
    }

    /// Whether it gets what PUBLISH sends.
    pub(crate) fn is_subscribed_at_home(&self) -> bool {
        !self.at_home.is_empty() || !self.broad.is_empty()
    }

    /// Whether each shard sends it messages that cannot be replaced by dropping a cache.
    pub(crate) fn follows_every_shard(&self) -> bool {
        let is_message = |it: &Subscription| it.parts() != (Kind::Channel, INVALIDATIONS);
        self.options.is_monitor || !self.broad.is_empty() || self.everywhere.iter().any(is_message)
    }

    pub(crate) fn has_subscription(&self, subscription: &Subscription) -> bool {
        [&self.at_home, &self.everywhere, &self.broad]
            .iter()
            .any(|set| set.contains(subscription))
    }

    /// Whether only subscriber commands are allowed.
    pub(crate) fn is_subscriber(&self) -> bool {
        self.is_subscribed() && !self.options.is_resp3
    }

    /// Whether the client expects output that it has not requested.
    pub(crate) fn listens(&self) -> bool {
        !self.at_home.is_empty() || self.listens_everywhere()
    }

    pub(crate) fn listens_everywhere(&self) -> bool {
        !self.everywhere.is_empty() || self.follows_every_shard() || self.options.tracker.is_some()
    }

    /// Whether CLIENT REPLY SKIP or CLIENT CACHING applies to the next request.
    pub(crate) fn has_one_shot(&self) -> bool {
        self.options.replies == ReplyMode::SkipThis
            || matches!(
                self.options.tracking,
                TrackingMode::OptIn(true) | TrackingMode::OptOut(true)
            )
    }

    /// Ends those after a request that ran in parts.
    pub(crate) fn end_one_shot(&mut self) {
        if self.has_one_shot() {
            self.options.tracking.reset_caching();
            if self.options.replies == ReplyMode::SkipThis {
                self.options.replies = ReplyMode::On;
            }
            self.revision.all += 1;
        }
    }

    pub(crate) fn apply(&mut self, changes: Changes) {
        let has_listened = self.listens();
        let mut affects_feeds = changes.credentials.is_some();
        if let Some(new) = changes.options {
            let old = &self.options;
            affects_feeds |= (old.is_resp3, old.is_monitor, &old.tracker)
                != (new.is_resp3, new.is_monitor, &new.tracker);
            self.options = new;
        }
        if let Some(credentials) = changes.credentials {
            self.credentials = credentials;
        }
        match changes.transaction {
            None => {}
            Some(TransactionChange::Ended) => self.transaction = None,
            Some(TransactionChange::Started(queue)) => self.transaction = Some(queue),
            Some(TransactionChange::Extended(more)) => {
                let queue = self.transaction.get_or_insert_default();
                queue.requests.extend(more.requests);
                queue.is_aborted = more.is_aborted;
            }
        }
        for change in &changes.subscriptions {
            self.change_subscription(change.clone());
        }
        self.revision.all += 1;
        if (affects_feeds || !changes.subscriptions.is_empty()) && (has_listened || self.listens())
        {
            self.revision.feeds += 1;
            self.last_changes = (!affects_feeds).then_some(changes.subscriptions);
        }
    }

    fn change_subscription(&mut self, change: SubscriptionChange) {
        let (SubscriptionChange::Added(subscription) | SubscriptionChange::Removed(subscription)) =
            &change
        else {
            self.at_home.clear();
            self.everywhere.clear();
            self.broad.clear();
            self.subscription_bytes = 0;
            return;
        };
        let set = if is_local(subscription) {
            &mut self.everywhere
        } else if subscription.may_match_events() {
            &mut self.broad
        } else {
            &mut self.at_home
        };
        let bytes = SUBSCRIPTION_BYTES + subscription.parts().1.len();
        if set.remove(subscription) {
            self.subscription_bytes -= bytes;
        }
        if let SubscriptionChange::Added(subscription) = change {
            set.insert(subscription);
            self.subscription_bytes += bytes;
        }
    }

    pub(crate) fn subscriptions(&self, share: Share) -> Vec<Subscription> {
        let at_home = self.at_home.iter().take_while(|_| share == Share::All);
        let others = self.broad.iter().chain(&self.everywhere);
        Vec::from_iter(at_home.chain(others).filter(|it| share.has(it)).cloned())
    }

    /// Returns how the subscriptions have changed since the feeds had the revision `feeds`, if that is known.
    pub(crate) fn changes_since(
        &self,
        feeds: u64,
        share: Share,
    ) -> Option<Vec<SubscriptionChange>> {
        let changes = (self.last_changes.as_ref()).filter(|_| feeds + 1 == self.revision.feeds)?;
        let is_shared = |change: &&SubscriptionChange| match change {
            SubscriptionChange::Added(it) | SubscriptionChange::Removed(it) => share.has(it),
            SubscriptionChange::Cleared => true,
        };
        Some(changes.iter().filter(is_shared).cloned().collect())
    }

    pub(crate) fn restore(&self, subscriptions: Option<Vec<Subscription>>) -> Restore {
        Restore {
            options: self.options.clone(),
            credentials: self.credentials.clone(),
            transaction: self.transaction.clone(),
            subscriptions,
        }
    }

    /// Makes the client drop its cache, if it receives invalidations.
    pub(crate) fn invalidate_cache(&self, out: &mut Vec<u8>) {
        let tracks = self
            .options
            .tracker
            .as_ref()
            .is_some_and(|tracker| tracker.redirect.is_none());
        let is_target = self
            .everywhere
            .contains(&Subscription::new(Kind::Channel, INVALIDATIONS));
        let (version, words): (Version, &[&[u8]]) = match self.options.is_resp3 {
            true if tracks || is_target => (Version::Resp3, &[b"invalidate"]),
            false if is_target => (Version::Resp2, &[b"message", INVALIDATIONS]),
            _ => return,
        };
        let mut reply = Reply::new(out, version);
        reply.push(words.len() + 1);
        words.iter().for_each(|word| reply.bulk(word));
        reply.null();
    }

    pub(crate) fn queued_bytes(&self) -> usize {
        self.transaction
            .as_ref()
            .map_or(0, |queue| queue.requests.len())
    }

    pub(crate) fn subscription_bytes(&self) -> usize {
        self.subscription_bytes
    }
}
