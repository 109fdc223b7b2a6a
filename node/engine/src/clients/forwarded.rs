//! What an owner keeps in a session whose connection is on an entry node.

use almandine_forwarding::state::{Credentials, Options, SubscriptionChange, Watch};
use almandine_forwarding::wire::{Resume, SessionKey};

#[derive(Debug, Clone)]
pub struct Forwarded {
    pub(crate) key: SessionKey,
    /// The state as the entry node knows it. Answers carry only the differences.
    pub(crate) reported: Reported,
    pub(crate) watch: Option<Watch>,
    pub(crate) subscription_changes: Vec<SubscriptionChange>,
    /// Set while the first request of a batch continues a wait that began on another owner.
    pub(crate) resume: Option<Resume>,
    /// The journal offset from which messages are sent again, once the subscriptions are restored.
    pub(crate) heard: Option<u64>,
    /// Whether it is a subscriber from a Redis or Valkey source, which needs all messages since the switch.
    pub(crate) is_from_source: bool,
    /// A failover has lost a write of this session, and no WAIT has reported that yet.
    pub(crate) has_lost_write: bool,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Reported {
    pub(crate) options: Options,
    pub(crate) credentials: Credentials,
    pub(crate) is_in_transaction: bool,
    /// How many requests of the current transaction it has, if it knows that transaction.
    pub(crate) queued: Option<usize>,
}
