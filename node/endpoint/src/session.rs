//! The entry node's copy of a session.

use std::collections::BTreeSet;

use almandine_catalog::channels::Kind;
use almandine_forwarding::state::{
    Changes, Credentials, Options, Queue, ReplyMode, Restore, Subscription, SubscriptionChange,
    TrackingMode, TransactionChange,
};
use almandine_protocol::{Reply, Version};

const INVALIDATIONS: &[u8] = b"__redis__:invalidate";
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
    subscription_bytes: usize,
    revision: Revision,
}

impl Session {
    pub(crate) fn options(&self) -> &Options {
        &self.options
    }

    pub(crate) fn revision(&self) -> Revision {
        self.revision
    }

    pub(crate) fn is_in_transaction(&self) -> bool {
        self.transaction.is_some()
    }

    pub(crate) fn is_subscribed(&self) -> bool {
        !self.at_home.is_empty() || !self.everywhere.is_empty()
    }

    pub(crate) fn has_subscription(&self, subscription: &Subscription) -> bool {
        self.at_home.contains(subscription) || self.everywhere.contains(subscription)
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
        !self.everywhere.is_empty() || self.options.is_monitor || self.options.tracker.is_some()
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
        let mut affects_feeds = changes.credentials.is_some() || !changes.subscriptions.is_empty();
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
        changes
            .subscriptions
            .into_iter()
            .for_each(|change| self.change_subscription(change));
        self.revision.all += 1;
        self.revision.feeds += u64::from(affects_feeds && (has_listened || self.listens()));
    }

    fn change_subscription(&mut self, change: SubscriptionChange) {
        let (SubscriptionChange::Added(subscription) | SubscriptionChange::Removed(subscription)) =
            &change
        else {
            self.at_home.clear();
            self.everywhere.clear();
            self.subscription_bytes = 0;
            return;
        };
        let (kind, name) = subscription.parts();
        let is_local = kind == Kind::Shard || subscription.is_for_events();
        let set = if is_local {
            &mut self.everywhere
        } else {
            &mut self.at_home
        };
        let bytes = SUBSCRIPTION_BYTES + name.len();
        if set.remove(subscription) {
            self.subscription_bytes -= bytes;
        }
        if let SubscriptionChange::Added(subscription) = change {
            set.insert(subscription);
            self.subscription_bytes += bytes;
        }
    }

    pub(crate) fn subscriptions(&self, is_home: bool) -> Vec<Subscription> {
        let at_home = self.at_home.iter().take_while(|_| is_home);
        at_home.chain(&self.everywhere).cloned().collect()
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
