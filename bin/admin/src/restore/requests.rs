//! Turns a key from an RDB file into requests, with the encoders that `storage` has for every type.

use almandine_storage::formats::aof::{RequestEncoder, RequestReader};
use almandine_storage::formats::rdb::{self, Compression, Entry};
use almandine_storage::{EncodeCursor, KeyEncoder, StoredKey, Usage};
use anyhow::Result;

use crate::loader::{Job, Limits};

/// A larger value is sent in parts if possible, because one RESTORE would block the node for too long.
const PAYLOAD_MAX: usize = 16 << 20;

/// Returns the requests that replace the key. Fails if the target cannot accept them.
pub(super) fn job_for(entry: &Entry<'_>, limits: Limits) -> Result<Job> {
    let dump = |compression| {
        let mut payload = Vec::new();
        rdb::dump(entry.value.as_value_ref(), compression, &mut payload);
        payload
    };
    let small = Some(dump(Compression::None))
        .filter(|payload| payload.len() <= PAYLOAD_MAX.min(limits.argument_max));
    let job = match small {
        Some(payload) => as_restore(entry, &payload),
        None => Some(in_parts(entry)?)
            .filter(|job| limits.check(job).is_ok())
            .unwrap_or_else(|| as_restore(entry, &dump(Compression::Lzf))),
    };
    limits.check(&job)?;
    Ok(job)
}

fn new_job(entry: &Entry<'_>) -> Job {
    Job::new(entry.db.try_into().unwrap_or(u32::MAX), entry.key)
}

fn as_restore(entry: &Entry<'_>, payload: &[u8]) -> Job {
    // To RESTORE, 0 means no TTL.
    let expire_at = entry
        .expire_at
        .filter(|_| !entry.is_no_evict)
        .map_or(0, |at| at.max(1))
        .to_string();
    let mut args = vec![
        b"RESTORE",
        entry.key,
        expire_at.as_bytes(),
        payload,
        b"REPLACE",
        b"ABSTTL",
    ];
    let usage = match entry.usage {
        Usage::Idle(seconds) => Some(("IDLETIME", seconds.min(u32::MAX.into()).to_string())),
        Usage::Frequency(counter) => Some(("FREQ", counter.to_string())),
        _ => None,
    };
    args.extend(
        usage
            .iter()
            .flat_map(|(option, value)| [option.as_bytes(), value.as_bytes()]),
    );
    let mut job = new_job(entry);
    job.push(&args);
    if entry.is_no_evict {
        push_attributes(entry, &mut job);
    }
    job
}

/// Returns requests that build the value piece by piece.
fn in_parts(entry: &Entry<'_>) -> Result<Job> {
    let (key, value) = (entry.key, entry.value.as_value_ref());
    let stored = StoredKey {
        key,
        value,
        expire_at: None,
        usage: Usage::default(),
        is_no_evict: false,
    };
    let (mut encoded, mut unlimited) = (Vec::new(), usize::MAX);
    RequestEncoder::default().write(
        stored,
        &mut EncodeCursor::default(),
        &mut unlimited,
        &mut encoded,
    );
    let mut job = new_job(entry);
    match value.as_string() {
        // SET replaces any type too, and does not lower the key's ETag.
        Some(_) => job.push(&[b"SET", key, b""]),
        None => job.push(&[b"UNLINK", key]),
    }
    let mut reader = RequestReader::new(encoded.as_slice(), 0);
    while let Ok(command) = reader.next_command_or_transaction()? {
        for args in command.requests() {
            job.push(&Vec::from_iter(
                args.iter().map(|arg| &command.bytes()[arg.clone()]),
            ));
        }
    }
    push_attributes(entry, &mut job);
    Ok(job)
}

/// The TTL comes last, because BLESS fails once the key has expired.
fn push_attributes(entry: &Entry<'_>, job: &mut Job) {
    if entry.is_no_evict {
        job.push(&[b"BLESS", b"SET", entry.key, b"NO-EVICT"]);
    }
    if let Some(at) = entry.expire_at {
        job.push(&[b"PEXPIREAT", entry.key, at.to_string().as_bytes()]);
    }
}
