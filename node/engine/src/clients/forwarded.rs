//! What an owner keeps in a session whose connection is on an entry node.

use almandine_forwarding::state::{Credentials, Options, SubscriptionChange, Watch};
use almandine_forwarding::wire::{ByteBuf, Resume, SessionKey};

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
    /// Whether the session has received output from a part of the journal that a failover has lost.
    pub(crate) has_heard_lost_writes: bool,
    /// Whether the client's certificate names a user.
    pub(crate) has_certificate: bool,
    /// Set if this owner cannot give the session its state. It ends once the result of its batch is known.
    pub(crate) is_refused: bool,
    /// Scripts to cache as soon as no script is running.
    pub(crate) scripts: Vec<ByteBuf>,
    /// Tells FLUSHALL and FLUSHDB to drop the cluster's indexes instead. The entry node then repeats the request.
    pub(crate) drops_indexes: bool,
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
