//! Tests of the journal's offsets and of its queue for the AOF.

use super::*;

impl Journal {
    pub(crate) fn push(&self, writes: &[u8]) -> u64 {
        self.append(&Permit::grant(), writes)
    }
}

pub(super) fn journal() -> Journal {
    let limits = JournalLimits {
        backlog: 64,
        reader: 300,
    };
    Journal::new(Id::new(1), limits)
}

#[test]
fn watermarks_follow_the_offset() {
    let journal = journal();
    journal.set_aof_enabled(true);
    assert_eq!(journal.push(b"12345"), 5);
    assert!(!journal.is_durable_up_to(AofDurability::Written, 5));
    let mut bytes = b"old".to_vec();
    assert_eq!(journal.take_unwritten(&mut bytes), AofChunk::Bytes(5));
    assert_eq!(bytes, b"12345");
    journal.advance(5, false);
    assert!(journal.is_durable_up_to(AofDurability::Written, 5));
    assert!(!journal.is_durable_up_to(AofDurability::Synced, 5));
    journal.advance(5, true);
    assert!(journal.is_durable_up_to(AofDurability::Synced, 5));
    assert!(!journal.is_durable_up_to(AofDurability::Written, 6));
}

#[test]
fn buffers_nothing_without_aof() {
    let journal = journal();
    journal.push(b"12345");
    let mut bytes = Vec::new();
    assert_eq!(journal.take_unwritten(&mut bytes), AofChunk::Bytes(5));
    assert_eq!(bytes, b"");
    assert!(
        journal.is_durable_up_to(AofDurability::Synced, 99),
        "the AOF is disabled"
    );
    journal.set_aof_enabled(true);
    assert!(
        journal.is_durable_up_to(AofDurability::Synced, 5),
        "writes from before the AOF was enabled are not awaited"
    );
}

#[test]
fn rotation_splits_pending_bytes() {
    let (journal, mut bytes) = (journal(), Vec::new());
    journal.set_aof_enabled(true);
    journal.push(b"12345");
    assert_eq!(journal.rotate_aof(3), 5);
    journal.push(b"678");
    assert_eq!(journal.take_unwritten(&mut bytes), AofChunk::Bytes(5));
    assert_eq!(bytes, b"12345");
    journal.push(b"9");
    let start = StartPosition { offset: 5, db: 3 };
    assert_eq!(journal.take_unwritten(&mut bytes), AofChunk::Rotate(start));
    assert_eq!(bytes, b"");
    assert_eq!(journal.take_unwritten(&mut bytes), AofChunk::Bytes(9));
    assert_eq!(bytes, b"6789");
}

#[test]
fn aof_enabled_mid_stream_starts_at_rotation() {
    let (journal, mut bytes) = (journal(), Vec::new());
    journal.push(b"12345");
    assert!(!journal.has_aof());
    assert_eq!(journal.rotate_aof(0), 5);
    assert!(journal.has_aof() && journal.is_enabled());
    journal.push(b"678");
    assert!(
        journal.is_durable_up_to(AofDurability::Written, 5)
            && !journal.is_durable_up_to(AofDurability::Written, 8)
    );
    let start = StartPosition { offset: 5, db: 0 };
    assert_eq!(journal.take_unwritten(&mut bytes), AofChunk::Rotate(start));
    assert_eq!(journal.take_unwritten(&mut bytes), AofChunk::Bytes(8));
    assert_eq!(bytes, b"678");
}

#[test]
fn disabling_resets_id_and_backlog() {
    let journal = journal();
    journal.enable();
    journal.push(b"abc");
    journal.disable(Id::new(9));
    assert!(!journal.is_enabled());
    assert_eq!(journal.history(), History::new(Id::new(9)));
    assert_eq!(journal.backlog(), (3, 0));
}

#[test]
fn restored_backlog_ends_at_current_offset() {
    let journal = journal();
    journal.restart(History::new(Id::new(1)), 10);
    journal.enable();
    journal.restore_backlog(b"abc");
    let mut bytes = Vec::new();
    assert!(journal.read(7, 10, &mut bytes));
    assert_eq!((bytes.as_slice(), journal.offset()), (&b"abc"[..], 10));
}

#[test]
fn new_id_starts_at_current_offset() {
    let journal = journal();
    journal.push(b"12345");
    journal.switch_id(Id::new(2));
    let history = journal.history();
    assert_eq!(history.id(), Id::new(2));
    assert!(history.has_prefix(Id::new(1), 5));
    assert!(!history.has_prefix(Id::new(1), 6));
}

#[test]
fn forced_fsync_holds_replies_only_until_its_write_is_synced() {
    let journal = journal();
    journal.set_aof_enabled(true);
    journal.force_fsync();
    journal.push(b"12345");
    journal.advance(5, false);
    assert!(journal.awaits_forced_fsync() && !journal.is_durable_up_to(AofDurability::Written, 5));
    journal.advance(5, true);
    journal.push(b"678");
    journal.advance(8, false);
    assert!(!journal.awaits_forced_fsync() && journal.is_durable_up_to(AofDurability::Written, 8));
}

#[test]
#[cfg(debug_assertions)]
#[should_panic(expected = "out of order")]
fn progress_of_the_aof_from_before_a_restart_is_detected() {
    let journal = journal();
    journal.set_aof_enabled(true);
    let end = journal.push(b"12345");
    journal.restart(History::new(Id::new(2)), 2);
    journal.advance(end, false);
}
