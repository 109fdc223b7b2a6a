//! Propagates consumer group changes to replicas and the AOF as deterministic commands instead of the original
//! requests.

use almandine_storage::types::stream::Id;

use crate::Call;

/// Identifies a consumer by stream key, group name and consumer name.
#[derive(Debug, Clone, Copy)]
pub struct GroupConsumer<'a> {
    pub key: &'a [u8],
    pub group: &'a [u8],
    pub consumer: &'a [u8],
}

/// How a claim changes the delivery count.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Deliveries {
    Increment,
    Keep,
    Set(u64),
}

/// Whether a claim may add entries to the pending list (FORCE).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CreatesPending {
    Yes,
    No,
}

impl GroupConsumer<'_> {
    /// Propagates the delivery of `ids` at `at_ms` as XCLAIM. `last_id` is the group's new last-delivered ID, if it
    /// changed.
    pub fn propagate_claim(
        self,
        call: &mut Call<'_>,
        ids: &[Id],
        at_ms: i64,
        deliveries: Deliveries,
        creates_pending: CreatesPending,
        last_id: Option<Id>,
    ) {
        if ids.is_empty() || !call.changes.is_journalled() {
            return;
        }
        let mut words: Vec<Vec<u8>> = Vec::with_capacity(ids.len() + 13);
        let mut add = |word: &dyn std::fmt::Display| words.push(word.to_string().into_bytes());
        ids.iter().for_each(|id| add(id));
        add(&"TIME");
        add(&at_ms);
        match deliveries {
            Deliveries::Increment => {}
            Deliveries::Keep => add(&"JUSTID"),
            Deliveries::Set(count) => {
                add(&"RETRYCOUNT");
                add(&count);
                add(&"JUSTID");
            }
        }
        if creates_pending == CreatesPending::Yes {
            add(&"FORCE");
        }
        if let Some(last_id) = last_id {
            add(&"LASTID");
            add(&last_id);
        }
        let start = [
            b"XCLAIM".as_slice(),
            self.key,
            self.group,
            self.consumer,
            b"0",
        ];
        let rest = words.iter().map(Vec::as_slice);
        let words: Vec<&[u8]> = start.into_iter().chain(rest).collect();
        call.changes.journal(&words);
    }

    /// Propagates the creation of a consumer that received no entries.
    pub fn propagate_create(self, call: &mut Call<'_>) {
        let GroupConsumer {
            key,
            group,
            consumer,
        } = self;
        call.changes
            .journal(&[b"XGROUP", b"CREATECONSUMER", key, group, consumer]);
    }

    /// Propagates the group's read position.
    pub fn propagate_position(self, call: &mut Call<'_>, last_id: Id, entries_read: Option<u64>) {
        if !call.changes.is_journalled() {
            return;
        }
        let last_id = last_id.to_string();
        let read = entries_read.map_or("-1".to_owned(), |read| read.to_string());
        call.changes.journal(&[
            b"XGROUP",
            b"SETID",
            self.key,
            self.group,
            last_id.as_bytes(),
            b"ENTRIESREAD",
            read.as_bytes(),
        ]);
    }

    /// Propagates the removal of deleted entries from the pending list.
    pub fn propagate_ack(self, call: &mut Call<'_>, ids: &[Id]) {
        if ids.is_empty() {
            return;
        }
        let ids: Vec<String> = ids.iter().map(Id::to_string).collect();
        let start = [b"XACK".as_slice(), self.key, self.group];
        let words: Vec<&[u8]> = start
            .into_iter()
            .chain(ids.iter().map(String::as_bytes))
            .collect();
        call.changes.journal(&words);
    }
}
