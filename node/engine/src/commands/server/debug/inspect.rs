//! DEBUG subcommands that show the internal layout of keys and tables, in the formats that the Redis and Valkey test
//! suites expect.

use std::fmt::Write;
use std::mem::size_of;

use almandine_catalog::CommandError;
use almandine_storage::{
    Hash, Intset, List, Listpack, Set, Stream, StringEncoding, Table, TableStats, ValueRef, Zset,
};
use tracing::info;

use crate::commands::generic::encoding;
use crate::commands::{CommandResult, NodeCall};

/// Header of the table statistics. Tables grow in place, so there is never a second table for rehashing.
const MAIN_TABLE: &str = "Hash table 0 stats (main hash table):\n";

pub(super) fn object(call: &mut NodeCall<'_>) -> CommandResult {
    let key = call.args.at(2);
    let db = &mut call.dbs[call.db];
    let idle = db.idle_seconds(key).unwrap_or_default();
    let encoding = encoding(db, key).ok_or(CommandError::NO_SUCH_KEY)?;
    // `details` samples elements to estimate memory usage. That is not reported here, so sample only one.
    let details = db.details(key, 1).ok_or(CommandError::NO_SUCH_KEY)?;
    details.value.load_all(&mut call.session.parts)?;
    let mut text = format!(
        "Value at:{:#x} refcount:1 encoding:{encoding} serializedlength:{} lru:{} lru_seconds_idle:{idle}",
        details.address,
        almandine_storage::serialized_len(details.value),
        details.access,
    );
    if let ValueRef::List(list @ List::Quicklist(_)) = details.value {
        let (mut nodes, mut bytes) = (0, 0);
        for node in list.nodes() {
            nodes += 1;
            bytes += node.size();
        }
        let average = list.len() as f64 / nodes.max(1) as f64;
        let limit = call.thresholds.list_max_listpack_size;
        // Writing to a string cannot fail.
        let _ = write!(
            text,
            " ql_nodes:{nodes} ql_avg_node:{average:.2} ql_listpack_max:{limit} ql_compressed:0 \
             ql_uncompressed_size:{bytes}",
        );
    }
    call.reply.simple(&text);
    Ok(())
}

/// Logs the layout of a listpack. Only sizes are logged, never user data.
pub(super) fn listpack(call: &mut NodeCall<'_>) -> CommandResult {
    const NOT_LISTPACK: CommandError = CommandError::new("ERR Not a listpack encoded object.");
    let key = call.args.at(2);
    let Some(value) = call.dbs[call.db].peek(key) else {
        return Err(CommandError::NO_SUCH_KEY);
    };
    let packed = value.listpack().ok_or(NOT_LISTPACK)?;
    let pack = Listpack::from_bytes(&packed).ok_or(NOT_LISTPACK)?;
    log_listpack(&pack);
    call.reply.simple("Listpack structure printed on stdout");
    Ok(())
}

pub(super) fn quicklist(call: &mut NodeCall<'_>) -> CommandResult {
    let is_full = call.args.len() == 4 && call.args.integer(3)? != 0;
    let key = call.args.at(2);
    let Some(value) = call.dbs[call.db].peek(key) else {
        return Err(CommandError::NO_SUCH_KEY);
    };
    let ValueRef::List(list @ List::Quicklist(_)) = value else {
        return Err(CommandError::new("ERR Not a quicklist encoded object."));
    };
    value.load_all(&mut call.session.parts)?;
    let nodes = list.nodes().count();
    info!(elements = list.len(), nodes, "quicklist");
    for (number, node) in list.nodes().enumerate() {
        info!(number, elements = node.len(), bytes = node.size(), "node");
        if is_full {
            log_listpack(node);
        }
    }
    call.reply.simple("Quicklist structure printed on stdout");
    Ok(())
}

fn log_listpack(pack: &Listpack) {
    info!(elements = pack.len(), bytes = pack.size(), "listpack");
    for (number, element) in pack.iter().enumerate() {
        info!(number, bytes = element.len(), "element");
    }
}

pub(super) fn sdslen(call: &mut NodeCall<'_>) -> CommandResult {
    let key = call.args.at(2);
    let db = &mut call.dbs[call.db];
    let encoding = db.string_encoding(key);
    let details = db.details(key, 1).ok_or(CommandError::NO_SUCH_KEY)?;
    let (ValueRef::String(value), Some(StringEncoding::Embstr | StringEncoding::Raw)) =
        (details.value, encoding)
    else {
        return Err(CommandError::new("ERR Not an sds encoded string."));
    };
    let spare = details.heap_size.saturating_sub(value.len());
    call.reply.simple(&format!(
        "key_sds_len:{}, key_sds_avail:0, key_zmalloc: {}, val_sds_len:{}, val_sds_avail:{spare}, val_zmalloc: {}",
        key.len(),
        details.entry_size,
        value.len(),
        details.heap_size,
    ));
    Ok(())
}

pub(super) fn structsize(call: &mut NodeCall<'_>) -> CommandResult {
    let sizes = [
        ("list", size_of::<List>()),
        ("set", size_of::<Set>()),
        ("hash", size_of::<Hash>()),
        ("zset", size_of::<Zset>()),
        ("stream", size_of::<Stream>()),
        ("listpack", size_of::<Listpack>()),
        ("intset", size_of::<Intset>()),
        ("table", size_of::<Table<almandine_storage::Pair>>()),
    ];
    let mut text = format!("bits:{}", usize::BITS);
    for (name, size) in sizes {
        text.push_str(&format!(" {name}:{size}"));
    }
    call.reply.simple(&text);
    Ok(())
}

pub(super) fn htstats(call: &mut NodeCall<'_>) -> CommandResult {
    let number = call.args.integer(2)?;
    let is_full = call.args.is(3, "full");
    let number = usize::try_from(number).ok();
    let number = number
        .filter(|number| *number < call.dbs.count())
        .ok_or(CommandError::new("ERR Out of range database"))?;
    let db = &call.dbs[number];
    let mut text = String::from("[Dictionary HT]\n");
    if !db.is_empty() {
        describe(&db.tables.stats(is_full), &mut text);
    }
    text.push_str("[Expires HT]\n");
    if db.expires() > 0 {
        // TTLs are stored in the main table, so this table has no buckets.
        let expires = TableStats {
            buckets: 0,
            records: db.expires(),
            histogram: Vec::new(),
        };
        describe(&expires, &mut text);
    }
    call.reply.verbatim(b"txt", text.as_bytes());
    Ok(())
}

pub(super) fn htstats_key(call: &mut NodeCall<'_>) -> CommandResult {
    let is_full = call.args.is(3, "full");
    let Some(value) = call.dbs[call.db].peek(call.args.at(2)) else {
        return Err(CommandError::NO_SUCH_KEY);
    };
    let stats = value.table_stats(is_full).ok_or(CommandError::new(
        "ERR The value stored at the specified key is not represented using an hash table",
    ))?;
    let mut text = String::new();
    describe(&stats, &mut text);
    call.reply.verbatim(b"txt", text.as_bytes());
    Ok(())
}

/// Formats table statistics like Redis, reporting buckets as chains.
fn describe(stats: &TableStats, text: &mut String) {
    text.push_str(MAIN_TABLE);
    let mut line = |name: &str, value: &str| text.push_str(&format!(" {name}: {value}\n"));
    line("table size", &stats.buckets.to_string());
    line("number of elements", &stats.records.to_string());
    let Some(empty) = stats.histogram.first() else {
        return;
    };
    let used = stats.buckets - empty;
    let average = format!("{:.2}", stats.records as f64 / used.max(1) as f64);
    line("different slots", &used.to_string());
    line("max chain length", &(stats.histogram.len() - 1).to_string());
    line("avg chain length (counted)", &average);
    line("avg chain length (computed)", &average);
    text.push_str(" Chain length distribution:\n");
    let counts = stats.histogram.iter().enumerate();
    for (length, count) in counts.filter(|(_, count)| **count > 0) {
        let percent = *count as f64 * 100.0 / stats.buckets as f64;
        text.push_str(&format!("   {length}: {count} ({percent:.2}%)\n"));
    }
}
