//! Loads the entries that XREAD and XREADGROUP will deliver from a stream that is partly in the tier.

use std::collections::HashMap;

use almandine_datatypes::stream::propagation::GroupConsumer;
use almandine_datatypes::stream::seen_ms;
use almandine_storage::keyspace::tier::{PartError, PartReads};
use almandine_storage::types::list::End;
use almandine_storage::types::stream::Id;
use almandine_storage::{Stream, ValueRef};

use super::ReadPosition;
use super::query::Query;
use crate::commands::{Call, CommandResult};

/// No entry takes fewer bytes of a reply.
const ENTRY_BYTES_MIN: usize = 24;

/// Returns the most entries that `reads` reads of one stream can touch. Each touches one more than it has space for.
fn entries_max(query: Query<'_>, reads: usize) -> usize {
    let fitting = query.max_count.min(query.max_bytes / ENTRY_BYTES_MIN + 1);
    query.count.min(fitting + 1).saturating_mul(reads)
}

pub(super) fn load_new(
    stream: &Stream,
    first: Id,
    query: Query<'_>,
    reads: usize,
    request: &mut PartReads,
) -> Result<(), PartError> {
    stream.load_range(
        first..=Id::MAX,
        End::Right,
        entries_max(query, reads),
        request,
    )
}

pub(super) fn load_for_group(
    call: &mut Call<'_>,
    (group, consumer): (&[u8], &[u8]),
    positions: &[ReadPosition],
    query: Query<'_>,
) -> CommandResult {
    let args = call.args;
    let mut reads: HashMap<&[u8], usize> = HashMap::new();
    for (key, _) in query.keys_and_ids(args) {
        if call.keys.view(key).is_some_and(ValueRef::has_parts) {
            *reads.entry(key).or_default() += 1;
        }
    }
    for ((key, _), position) in query.keys_and_ids(args).zip(positions) {
        if let Some(&reads) = reads.get(key) {
            let reader = GroupConsumer {
                key,
                group,
                consumer,
            };
            load_for_consumer(call, reader, *position, query, reads)?;
        }
    }
    Ok(())
}

/// `reads` is the number of times that the request names the stream.
fn load_for_consumer(
    call: &mut Call<'_>,
    reader: GroupConsumer<'_>,
    position: ReadPosition,
    query: Query<'_>,
    reads: usize,
) -> CommandResult {
    let now_ms = seen_ms(call);
    let count = entries_max(query, reads);
    let Some(stream) = call.keys.get_mut::<Stream>(reader.key)? else {
        return Ok(());
    };
    if query.claim_ms.is_some()
        && let Some(group) = stream.group_mut(reader.group)
    {
        group.index_by_age();
    }
    let Some(group) = stream.group(reader.group) else {
        return Ok(());
    };
    if let ReadPosition::History(after) = position {
        let own = group.find(reader.consumer).zip(after.next()).into_iter();
        let own = own.flat_map(|(owner, first)| group.pending_in(first..=Id::MAX, Some(owner)));
        return Ok(stream.load_ids(own.take(count).map(|(id, _)| id), call.parts)?);
    }
    if let Some(first) = group.last_id.next() {
        load_new(stream, first, query, reads, call.parts)?;
    }
    let mut found = 0;
    for id in query
        .claim_ms
        .into_iter()
        .flat_map(|idle_ms| group.idle(now_ms.saturating_sub(idle_ms)))
    {
        stream.load_ids([id], call.parts)?;
        found += usize::from(stream.get(id).is_some());
        if found > count {
            break;
        }
    }
    Ok(())
}
