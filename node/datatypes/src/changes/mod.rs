//! Changes made by a batch of requests: writes for the journal (the stream that feeds the AOF and the replicas),
//! touched keys for WATCH, and keyspace notifications.

mod changed_keys;
mod notification;

use std::collections::{BTreeMap, BTreeSet};
use std::mem;

use almandine_catalog::Args;
use almandine_catalog::events::Class;
use almandine_catalog::stream::{is_removal, spell_removal};
use almandine_protocol::write_request;
use almandine_resources::buffers::{Account, MemoryCharge};
use almandine_storage::formats::rdb::{self, Compression};
use almandine_storage::{Databases, Db, ExpiredFields, Kind, ValueRef};

pub use self::changed_keys::ChangedKeys;
pub use self::notification::Notification;

/// Collects the changes of one command. The dispatcher drains it after each command.
#[derive(Debug, Default)]
pub struct Changes {
    /// `notify-keyspace-events`; empty disables notifications.
    pub classes: Class,
    /// Whether some client watches keys; when not, `touched` stays empty.
    pub watched: bool,
    /// Number of changes of the running command.
    pub dirty: u64,
    /// Changes since startup, counted as for `rdb_changes_since_last_save`.
    pub total: u64,
    /// Keys whose watchers must fail.
    pub touched: Vec<(usize, Vec<u8>)>,
    /// The indexes in `touched` that are due to expiry or eviction, which no client has requested.
    pub unrequested: Vec<usize>,
    /// The keys whose reads must wait for the writes of this batch.
    pub keys: ChangedKeys,
    /// In chronological order.
    pub notifications: Vec<Notification>,
    /// Index of the current command's first notification.
    pub command_start: usize,
    /// Keys expired since this counter was last drained.
    pub expired: u64,
    /// Hash fields and set members expired since this counter was last drained.
    pub expired_fields: u64,
    /// Commands to journal instead of the request itself, in RESP.
    pub rewritten: Vec<u8>,
    /// Number of commands in `rewritten`.
    pub rewritten_count: usize,
    /// The writes of the batch, or `None` while the journal is disabled.
    pub writes: Option<WriteBuffer>,
    /// Collected only during the export of slots.
    pub links: Option<Links>,
    /// Whether removals get the spelling of [`spell_removal`]. A standalone node writes the same stream as Redis.
    pub marks_removals: bool,
}

/// For each time series that a request has named, with its database, the other keys that its rules have led to.
pub type Links = BTreeMap<(usize, Vec<u8>), BTreeSet<Vec<u8>>>;

/// Writes encoded as a Redis replication stream: RESP requests, with a SELECT whenever the database changes.
#[derive(Debug, Default)]
pub struct WriteBuffer {
    bytes: Vec<u8>,
    /// Reports the capacity of `bytes` as replication buffer memory, which is exempt from `maxmemory`. Updated at the
    /// end of each batch.
    charge: Option<MemoryCharge>,
    db: Option<usize>,
    /// The number of open transactions. Nested ones become part of the outermost.
    depth: usize,
    /// The position of its MULTI, once that has been written.
    transaction: Option<usize>,
    has_client_writes: bool,
}

/// Maximum capacity that a [`WriteBuffer`] retains between batches.
const WRITES_RETAINED_CAPACITY: usize = 1 << 20;
/// Maximum capacity that [`Changes::rewritten`] retains between commands.
const REWRITTEN_RETAINED_CAPACITY: usize = 16 << 10;

impl Changes {
    /// Sets the notification classes and the WATCH flag for a new batch.
    pub fn start_batch(&mut self, classes: Class, watched: bool) {
        self.classes = classes;
        self.watched = watched;
    }

    /// Records a change to `key`: counts it, signals watchers and queues `event`. Call it after the change, once per
    /// event that Redis emits. The request is journalled verbatim unless [`Changes::journal`] supplies a replacement.
    #[inline]
    pub fn modified(&mut self, db: usize, key: &[u8], class: Class, event: &'static str) {
        self.dirty += 1;
        self.touch(db, key);
        self.notify(db, key, class, event);
    }

    /// Like [`Changes::modified`], for one event that covers several changes (members added, fields set).
    #[inline]
    pub fn modified_by(
        &mut self,
        changes: usize,
        db: usize,
        key: &[u8],
        class: Class,
        event: &'static str,
    ) {
        self.modified(db, key, class, event);
        self.dirty += (changes as u64).saturating_sub(1);
    }

    /// Signals the watchers of `key` without counting a change or sending a notification.
    #[inline]
    pub fn touch(&mut self, db: usize, key: &[u8]) {
        self.keys.add(key);
        if self.watched {
            self.signal_watchers(db, key);
        }
    }

    #[inline(never)]
    fn signal_watchers(&mut self, db: usize, key: &[u8]) {
        self.touched.push((db, key.to_vec()));
    }

    /// Records that a command for `key` also depends on `other`.
    pub(crate) fn follow_link(&mut self, db: usize, key: &[u8], other: &[u8]) {
        if let Some(links) = &mut self.links {
            links
                .entry((db, key.to_vec()))
                .or_default()
                .insert(other.to_vec());
        }
    }

    fn touch_unrequested(&mut self, db: usize, key: &[u8]) {
        if self.watched {
            self.unrequested.push(self.touched.len());
            self.signal_watchers(db, key);
        }
    }

    /// Notifies without counting a change.
    #[inline]
    pub fn notify(&mut self, db: usize, key: &[u8], class: Class, event: &'static str) {
        if self.classes.intersects(class) {
            self.notifications.push(Notification {
                db,
                event,
                key: key.to_vec(),
                subkeys: Vec::new(),
            });
        }
    }

    /// Returns whether subkey notifications for hashes are enabled.
    #[inline]
    pub fn notifies_subkeys(&self) -> bool {
        self.classes.intersects(Class::SUBKEYS) && self.classes.contains(Class::HASH)
    }

    /// Attaches `fields` to the most recent hash notification.
    #[inline]
    pub fn set_subkeys<'f>(&mut self, fields: impl Iterator<Item = &'f [u8]>) {
        if self.notifies_subkeys()
            && let Some(last) = self.notifications.last_mut()
        {
            last.subkeys = fields.map(<[u8]>::to_vec).collect();
        }
    }

    /// Journal `command` instead of the request (SPOP becomes SREM, EXPIRE becomes PEXPIREAT). May be called several
    /// times; all are journalled, in MULTI/EXEC if more than one.
    pub fn journal(&mut self, command: &[&[u8]]) {
        if self.is_journalled() {
            write_request(command.iter().copied(), &mut self.rewritten);
            self.rewritten_count += 1;
        }
    }

    /// Makes the next commands of [`Changes::journal`] apply to `db`. The last call must select the request's database again.
    pub fn journal_select(&mut self, db: usize) {
        self.journal(&[b"SELECT", db.to_string().as_bytes()]);
    }

    /// Journals a command that gives `key` this value and no TTL, for a result that a replay could not compute.
    pub fn journal_value(&mut self, key: &[u8], value: ValueRef<'_>) {
        if self.is_journalled() {
            let mut payload = Vec::new();
            rdb::dump(value, Compression::None, &mut payload);
            self.journal(&[b"RESTORE", key, b"0", &payload, b"REPLACE"]);
        }
    }

    /// Journals the request itself, whatever its handler has chosen.
    pub fn journal_verbatim(&mut self) {
        self.rewritten.clear();
        self.rewritten_count = 0;
        self.dirty = self.dirty.max(1);
    }

    /// Returns whether the journal is enabled. If not, callers can skip building arguments for [`Changes::journal`].
    #[inline]
    pub fn is_journalled(&self) -> bool {
        self.writes.is_some()
    }

    /// Returns whether the current command changed nothing.
    #[inline]
    pub fn is_unchanged(&self) -> bool {
        self.dirty == 0
            && self.touched.is_empty()
            && self.notifications.is_empty()
            && self.rewritten_count == 0
    }

    /// Finishes the current command and appends its writes for database `db` to the buffer.
    pub fn finish_command(&mut self, db: usize, args: Args<'_>) {
        self.command_start = self.notifications.len();
        let replacements = mem::take(&mut self.rewritten_count);
        let dirty = mem::take(&mut self.dirty);
        self.total += dirty;
        if let Some(writes) = &mut self.writes {
            writes.has_client_writes |= dirty > 0 || replacements > 0;
            if replacements > 0 {
                writes.append_encoded(db, &self.rewritten, replacements);
            } else if dirty > 0 {
                writes.append_request(db, args);
            }
        }
        self.rewritten.clear();
        self.rewritten.shrink_to(REWRITTEN_RETAINED_CAPACITY);
    }

    pub fn take_notifications(&mut self) -> Vec<Notification> {
        self.command_start = 0;
        mem::take(&mut self.notifications)
    }

    /// Journals and notifies the keys that the current command expired lazily. Must precede
    /// [`Changes::finish_command`], so that the DEL comes before a write to the same key.
    #[inline]
    pub fn record_expired(&mut self, dbs: &mut Databases) {
        if dbs.may_have_events() {
            self.record_expired_in_accessed_dbs(dbs);
        }
    }

    #[inline(never)]
    fn record_expired_in_accessed_dbs(&mut self, dbs: &mut Databases) {
        for db in dbs.take_accessed() {
            if dbs[db].events.are_pending() {
                self.record_expired_in_db(db, &mut dbs[db]);
            }
        }
    }

    #[cold]
    fn record_expired_in_db(&mut self, db: usize, keys: &mut Db) {
        let later = self.notifications.split_off(self.command_start);
        for fields in keys.events.drain_expired_fields() {
            self.removed_fields(db, &fields);
        }
        for key in keys.events.drain_expired() {
            self.expired += 1;
            self.removed(db, &key, Class::EXPIRED, "expired");
        }
        self.command_start = self.notifications.len();
        self.notifications.extend(later);
        let created = keys.events.drain_created();
        if !created.is_empty() && self.classes.intersects(Class::NEW) {
            let current = self.notifications.split_off(self.command_start);
            self.notifications
                .extend(notification::with_new_events(current, db, created));
        }
    }

    #[inline]
    fn notifies_overwrites(&self) -> bool {
        let either = Class::OVERWRITTEN.union(Class::TYPE_CHANGED);
        self.classes.intersects(either)
    }

    /// Returns the type of `key` for [`Changes::overwritten`], or `None` if those events are disabled.
    pub fn kind_before_overwrite(&self, keys: &mut Db, key: &[u8]) -> Option<Kind> {
        match self.notifies_overwrites() {
            true => keys.kind(key),
            false => None,
        }
    }

    /// Queues the events for a value of type `new` replacing one of type `old`.
    pub fn overwritten(&mut self, db: usize, key: &[u8], old: Option<Kind>, new: Kind) {
        let Some(old) = old else { return };
        self.notify(db, key, Class::OVERWRITTEN, "overwritten");
        if old != new {
            self.notify(db, key, Class::TYPE_CHANGED, "type_changed");
        }
    }

    /// Queues the overwrite events for `key`. Call it before storing a value of type `new` and before any other
    /// notification.
    #[inline]
    pub fn before_overwrite(&mut self, keys: &mut Db, db: usize, key: &[u8], new: Kind) {
        if self.notifies_overwrites() {
            let old = keys.kind(key);
            self.overwritten(db, key, old, new);
        }
    }

    /// Records that a key was expired or evicted.
    pub fn removed(&mut self, db: usize, key: &[u8], class: Class, event: &'static str) {
        self.total += 1;
        match class == Class::EXPIRED {
            true => self.keys.add_expired(key),
            false => self.keys.add(key),
        }
        self.touch_unrequested(db, key);
        self.notify(db, key, class, event);
        let command = self.removal(b"DEL");
        if let Some(writes) = &mut self.writes {
            writes.append(db, [command, key].into_iter());
        }
    }

    fn removal(&self, command: &'static [u8]) -> &'static [u8] {
        match self.marks_removals {
            true => spell_removal(command),
            false => command,
        }
    }

    /// Records that `keys` were removed from `db` because their entire hash slot was dropped. No keyspace events
    /// are sent.
    pub fn unlinked(&mut self, db: usize, keys: &[Vec<u8>]) {
        self.total += keys.len() as u64;
        keys.iter().for_each(|key| self.touch(db, key));
        let name = self.removal(b"UNLINK");
        if let Some(writes) = self.writes.as_mut().filter(|_| !keys.is_empty()) {
            let command: Vec<&[u8]> = [name]
                .into_iter()
                .chain(keys.iter().map(Vec::as_slice))
                .collect();
            writes.append(db, command.into_iter());
        }
    }

    /// Journals a command that changes no key, and that no reply waits for.
    pub fn journal_unawaited(&mut self, command: &[&[u8]]) {
        self.total += 1;
        if let Some(writes) = &mut self.writes {
            writes.append(writes.db().unwrap_or(0), command.iter().copied());
        }
    }

    fn removed_fields(&mut self, db: usize, expired: &ExpiredFields) {
        let (key, count) = (expired.key.as_slice(), expired.fields.len() as u64);
        self.expired_fields += count;
        self.total += count;
        self.keys.add_expired(key);
        self.touch_unrequested(db, key);
        let (class, event, command) = match expired.kind {
            Kind::Set => (Class::SET, "sexpired", b"SREM"),
            Kind::Zset => (Class::ZSET, "zexpired", b"ZREM"),
            _ => (Class::HASH, "hexpired", b"HDEL"),
        };
        self.notify(db, key, class, event);
        if class == Class::HASH {
            self.set_subkeys(expired.fields.iter().map(Vec::as_slice));
        }
        if expired.key_deleted {
            self.notify(db, key, Class::GENERIC, "del");
        }
        let command = self.removal(command);
        if let Some(writes) = &mut self.writes {
            let fields = expired.fields.iter().map(Vec::as_slice);
            let command: Vec<&[u8]> = [command, key].into_iter().chain(fields).collect();
            writes.append(db, command.into_iter());
        }
    }

    /// Wraps all writes until [`Changes::end_transaction`] in MULTI/EXEC.
    pub fn begin_transaction(&mut self) {
        if let Some(writes) = &mut self.writes {
            writes.open_transaction();
        }
    }

    /// Appends EXEC if the transaction wrote anything.
    pub fn end_transaction(&mut self) {
        if let Some(writes) = &mut self.writes {
            writes.close_transaction();
        }
    }
}

impl WriteBuffer {
    /// Returns the bytes collected since [`WriteBuffer::clear`].
    #[inline]
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// Returns whether the buffer holds client writes, whose replies must wait until they are durable. Expiry and
    /// eviction do not count, because they are simply repeated after a crash.
    #[inline]
    pub fn has_client_writes(&self) -> bool {
        self.has_client_writes
    }

    /// Empties the buffer and releases the excess capacity left by a large batch.
    pub fn clear(&mut self) {
        self.has_client_writes = false;
        self.bytes.clear();
        self.bytes.shrink_to(WRITES_RETAINED_CAPACITY);
        let new = || MemoryCharge::new(Account::Replication, 0);
        let capacity = self.bytes.capacity();
        self.charge.get_or_insert_with(new).set(capacity);
    }

    /// Returns the bytes allocated during the running batch, which the counter of replication buffer memory
    /// ([`Account::Replication`]) does not include yet.
    #[inline]
    pub fn uncharged(&self) -> usize {
        let charged = self.charge.as_ref().map_or(0, MemoryCharge::bytes);
        self.bytes.capacity().saturating_sub(charged)
    }

    /// Removes the first `length` bytes, which the journal has taken.
    pub fn remove_prefix(&mut self, length: usize) {
        self.bytes.drain(..length);
        self.transaction = self.transaction.map(|start| start.saturating_sub(length));
    }

    /// Returns the number of bytes before the open transaction.
    pub fn complete_len(&self) -> usize {
        self.transaction.unwrap_or(self.bytes.len())
    }

    /// Forces a SELECT before the next write, for a replica or AOF file whose stream starts here.
    pub fn reselect(&mut self) {
        self.db = None;
    }

    /// Returns the database selected at the end of the stream.
    #[inline]
    pub fn db(&self) -> Option<usize> {
        self.db
    }

    /// Appends bytes from the primary's stream verbatim.
    #[inline]
    pub fn append_raw(&mut self, bytes: &[u8]) {
        self.has_client_writes = true;
        self.bytes.extend_from_slice(bytes);
    }

    /// Appends one encoded write that another node has made.
    pub fn append_imported(&mut self, db: usize, request: &[u8]) {
        self.write_prelude(db);
        self.append_raw(request);
    }

    /// Empties the buffer and makes it collect writes to database 0 without a SELECT, for [`WriteBuffer::append_part`].
    pub fn into_part(mut self) -> Self {
        self.clear();
        self.db = Some(0);
        self
    }

    /// Moves writes that another thread has collected into this buffer, as writes to `db`.
    pub fn append_part(&mut self, db: usize, part: &mut WriteBuffer, has_client_writes: bool) {
        self.has_client_writes |= has_client_writes;
        self.write_prelude(db);
        self.bytes.extend_from_slice(&part.bytes);
        part.clear();
    }

    fn open_transaction(&mut self) {
        self.depth += 1;
    }

    fn close_transaction(&mut self) {
        // A promotion inside a transaction creates the buffer after that has begun.
        self.depth = self.depth.saturating_sub(1);
        if self.depth == 0 && self.transaction.take().is_some() {
            self.write([b"EXEC".as_slice()].into_iter());
        }
    }

    pub fn append<'a>(&mut self, db: usize, command: impl ExactSizeIterator<Item = &'a [u8]>) {
        self.write_prelude(db);
        self.write(command);
    }

    /// Appends `count` encoded commands, in MULTI/EXEC if there is more than one.
    fn append_encoded(&mut self, db: usize, commands: &[u8], count: usize) {
        let opens = count > 1;
        if opens {
            self.open_transaction();
        }
        self.write_prelude(db);
        self.bytes.extend_from_slice(commands);
        if opens {
            self.close_transaction();
        }
    }

    fn append_request(&mut self, db: usize, args: Args<'_>) {
        self.write_prelude(db);
        match args.as_resp() {
            _ if is_removal(args) => {
                let name = args.at(0).to_ascii_uppercase();
                self.write((0..args.len()).map(|at| if at == 0 { &name } else { args.at(at) }));
            }
            Some(bytes) => self.bytes.extend_from_slice(bytes),
            None => self.write(args.from(0)),
        }
    }

    /// Writes the SELECT and MULTI, if any, that must precede a write to `db`.
    fn write_prelude(&mut self, db: usize) {
        if self.db != Some(db) {
            self.db = Some(db);
            self.write([b"SELECT".as_slice(), db.to_string().as_bytes()].into_iter());
        }
        if self.depth > 0 && self.transaction.is_none() {
            self.transaction = Some(self.bytes.len());
            self.write([b"MULTI".as_slice()].into_iter());
        }
    }

    fn write<'a>(&mut self, command: impl ExactSizeIterator<Item = &'a [u8]>) {
        write_request(command, &mut self.bytes);
    }
}
