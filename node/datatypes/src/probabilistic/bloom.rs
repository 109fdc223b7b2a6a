//! Bloom filter commands.

use std::num::NonZeroU32;

use almandine_catalog::params::Params;
use almandine_catalog::{Acl, CommandError, Flags};
use almandine_protocol::Version;
use almandine_storage::types::probabilistic::Chunked;
use almandine_storage::{Bloom, Value};

use super::filter::{
    self, CAPACITY_MAX, EXISTS, EXPANSION_MAX, HEADER_CURSOR, NOT_FOUND, Replies, UNKNOWN_ARGUMENT,
};
use super::{
    Budget, READER, WRITER, changed, create, double, integer, integer_in, probability, quota,
    refused, reply_count,
};
use crate::{Call, Command, CommandResult, Run, work};

/// Higher error rates are lowered to this.
const RATE_MAX: f64 = 0.25;
/// The overhead in bytes that Redis includes in the size of a filter and of each layer.
const FILTER_OVERHEAD: usize = 32;
const LAYER_OVERHEAD: usize = 64;

/// The parameters of a new filter.
struct Options {
    capacity: u64,
    rate: f64,
    expansion: u16,
    is_fixed: bool,
}

impl Options {
    fn defaults(params: &Params) -> Self {
        Options {
            capacity: params.bf_initial_size,
            rate: params.bf_error_rate,
            expansion: params.bf_expansion_factor,
            is_fixed: false,
        }
    }

    fn create(&self, call: &mut Call<'_>) -> CommandResult {
        let (capacity, rate) = (self.capacity, self.rate.min(RATE_MAX));
        let expansion = NonZeroU32::new(self.expansion.into()).filter(|_| !self.is_fixed);
        let filter = Bloom::new(capacity, rate, expansion, &quota(call)).map_err(refused)?;
        create(call, Value::Bloom(filter));
        let options = match expansion {
            Some(expansion) => format!("{rate:?} {capacity} EXPANSION {expansion}"),
            None => format!("{rate:?} {capacity} NONSCALING"),
        };
        filter::journal(call, "BF.RESERVE", &options, &[]);
        Ok(())
    }
}

fn reserve(call: &mut Call<'_>) -> CommandResult {
    const RATE: &str = "ERR error rate must be in the range (0.000000, 1.000000)";
    const CAPACITY: &str = "ERR capacity must be in the range [1, 1073741824]";
    const EXPANSION: &str = "ERR expansion must be in the range [0, 32768]";
    let (args, mut options) = (call.args, Options::defaults(call.params));
    options.rate = double(args, 2, "ERR bad error rate").and(probability(args, 2, RATE))?;
    options.capacity = integer(args, 3, "ERR bad capacity").and(integer_in(
        args,
        3,
        1..=CAPACITY_MAX,
        CAPACITY,
    ))?;
    let (mut rest, mut expands) = (4..args.len(), false);
    while let Some(i) = rest.next() {
        if args.is(i, "nonscaling") {
            options.is_fixed = true;
        } else if args.is(i, "expansion") {
            let i = rest.next().ok_or(CommandError::new("ERR no expansion"))?;
            integer(args, i, "ERR bad expansion")?;
            options.expansion = integer_in(args, i, 0..=EXPANSION_MAX, EXPANSION)?;
            expands = options.expansion > 0;
        } else if !call.origin.is_replay() {
            // Redis ignores unknown options and replicates them.
            return Err(UNKNOWN_ARGUMENT);
        }
    }
    if expands && options.is_fixed {
        return Err(CommandError::new("Nonscaling filters cannot expand"));
    }
    if call.keys.get_mut::<Bloom>(args.at(1))?.is_some() {
        return Err(EXISTS);
    }
    options.create(call)?;
    call.reply.ok();
    Ok(())
}

fn add(call: &mut Call<'_>) -> CommandResult {
    add_items(call, 2, Some(Options::defaults(call.params)), Replies::One)
}

fn madd(call: &mut Call<'_>) -> CommandResult {
    add_items(
        call,
        2,
        Some(Options::defaults(call.params)),
        Replies::Array,
    )
}

fn insert(call: &mut Call<'_>) -> CommandResult {
    let (args, mut options) = (call.args, Options::defaults(call.params));
    let (mut i, mut creates) = (2, true);
    while i + 1 < args.len() {
        if args.is(i, "items") {
            return add_items(call, i + 1, creates.then_some(options), Replies::Array);
        } else if args.is(i, "nocreate") {
            creates = false;
        } else if args.is(i, "nonscaling") {
            options.is_fixed = true;
        } else if args.is(i, "capacity") {
            i += 1;
            options.capacity = integer_in(args, i, 1..=CAPACITY_MAX, "Bad capacity")?;
        } else if args.is(i, "error") {
            i += 1;
            options.rate = probability(args, i, "Bad error rate")?;
        } else if args.is(i, "expansion") {
            i += 1;
            options.expansion = integer_in(args, i, 0..=EXPANSION_MAX, "Bad expansion")?;
        } else if args.is(i, "tightening") || args.is(i, "seed") {
            // A Valkey primary replicates every new filter with these options.
            return Err(CommandError::new(
                "ERR Valkey Bloom filters are not supported",
            ));
        } else {
            return Err(UNKNOWN_ARGUMENT);
        }
        i += 1;
    }
    Err(call.command.wrong_arity())
}

/// Adds the arguments from `first` on, until one is refused. Creates a missing filter if there are `options`.
fn add_items(
    call: &mut Call<'_>,
    first: usize,
    options: Option<Options>,
    replies: Replies,
) -> CommandResult {
    let mut work = work::budget(call);
    let (key, budget, is_replayed) = (call.args.at(1), Budget::of(call), call.origin.is_replay());
    match call.keys.get_mut::<Bloom>(key)? {
        None => options.ok_or(NOT_FOUND)?.create(call)?,
        Some(filter) => work.spend(filter.lookup_steps() * call.args.len())?,
    }
    let filter = call.keys.get_mut::<Bloom>(key)?.ok_or(NOT_FOUND)?;
    let quota = budget.quota(filter.bytes());
    let array = (replies == Replies::Array).then(|| call.reply.reserve());
    let (mut added, mut count) = (Vec::new(), 0);
    for item in call.args.from(first) {
        count += 1;
        match filter.add(item, &quota) {
            Ok(is_new) => {
                added.extend(is_new.then_some(item));
                call.reply.boolean(is_new);
            }
            Err(refusal) if filter::fails_command(refusal, is_replayed, replies) => {
                return Err(refused(refusal));
            }
            Err(refusal) => {
                call.reply.error(refused(refusal).text_bytes());
                break;
            }
        }
    }
    if let Some(array) = array {
        call.reply.fill_array(array, count);
    }
    filter::inserted(call, "BF.INSERT", &added);
    Ok(())
}

/// As in Redis, a key of another type counts as an empty filter.
fn exists(call: &mut Call<'_>) -> CommandResult {
    let mut work = work::budget(call);
    let filter = call.keys.get_as::<Bloom>(call.args.at(1)).unwrap_or(None);
    work.spend(filter.map_or(0, |it| it.lookup_steps()) * call.args.len())?;
    for item in call.args.from(2) {
        call.reply
            .boolean(filter.is_some_and(|it| it.contains(item)));
    }
    Ok(())
}

fn mexists(call: &mut Call<'_>) -> CommandResult {
    call.reply.array(call.args.len() - 2);
    exists(call)
}

fn card(call: &mut Call<'_>) -> CommandResult {
    let filter = call.keys.get_as::<Bloom>(call.args.at(1))?;
    reply_count(&mut call.reply, filter.map_or(0, Bloom::items));
    Ok(())
}

fn info(call: &mut Call<'_>) -> CommandResult {
    let args = call.args;
    if args.len() > 3 {
        return Err(call.command.wrong_arity());
    }
    let filter = call.keys.get_as::<Bloom>(args.at(1))?.ok_or(NOT_FOUND)?;
    let layers = filter.layers().len();
    let size = FILTER_OVERHEAD + layers * LAYER_OVERHEAD + filter.bytes();
    let expansion = filter.expansion().map(|factor| factor.get().into());
    let mut fields = vec![
        ("capacity", "Capacity", Some(filter.capacity())),
        ("size", "Size", Some(size as u64)),
        ("filters", "Number of filters", Some(layers as u64)),
        ("items", "Number of items inserted", Some(filter.items())),
        ("expansion", "Expansion rate", expansion),
    ];
    fields.retain(|(option, ..)| args.len() == 2 || args.is(2, option));
    let has_names = args.len() == 2 || call.reply.version() == Version::Resp3;
    match fields.len() {
        0 => return Err(CommandError::new("Invalid information value")),
        count if has_names => call.reply.map(count),
        count => call.reply.array(count),
    }
    for (_, name, value) in fields {
        if has_names {
            call.reply.simple(name);
        }
        match value {
            Some(count) => reply_count(&mut call.reply, count),
            None => call.reply.null(),
        }
    }
    Ok(())
}

fn debug(call: &mut Call<'_>) -> CommandResult {
    let key = call.args.at(1);
    let filter = call.keys.get_as::<Bloom>(key)?.ok_or(NOT_FOUND)?;
    call.reply.array(1 + filter.layers().len());
    call.reply
        .bulk(format!("size:{}", filter.items()).as_bytes());
    for layer in filter.describe_layers() {
        call.reply.bulk(layer.as_bytes());
    }
    Ok(())
}

fn scandump(call: &mut Call<'_>) -> CommandResult {
    let key = call.args.at(1);
    let filter = call.keys.get_as::<Bloom>(key)?.ok_or(NOT_FOUND)?;
    let cursor = integer(call.args, 2, "Second argument must be numeric")?;
    if !filter::reply_chunk(&mut call.reply, filter, cursor) {
        call.reply.array(2);
        call.reply.integer(0);
        call.reply.bulk(b"");
    }
    Ok(())
}

fn loadchunk(call: &mut Call<'_>) -> CommandResult {
    let (key, data) = (call.args.at(1), call.args.at(3));
    let cursor = integer(call.args, 2, "ERR Second argument must be numeric")?;
    match call.keys.get_mut::<Bloom>(key)? {
        Some(filter) => {
            filter::load_chunk(filter, cursor, data).map_err(refused)?;
            changed(call);
        }
        None if cursor == HEADER_CURSOR => {
            let filter = Bloom::from_header(data, &quota(call)).map_err(refused)?;
            create(call, Value::Bloom(filter));
        }
        None => return Err(NOT_FOUND),
    }
    call.reply.ok();
    Ok(())
}

const READ: Command = Command {
    acl: Acl::BLOOM,
    flags: READER.flags.union(Flags::FAST),
    ..READER
};
const WRITE: Command = Command {
    acl: Acl::BLOOM,
    ..WRITER
};

pub static COMMANDS: &[Command] = &[
    Command {
        name: "bf.add",
        arity: 3,
        summary: "Adds an item to a Bloom filter, creating the filter if needed.",
        complexity: "O(H) with H hash functions in all layers",
        args: "key:key item",
        run: Run::Keyspace(add),
        ..WRITE
    },
    Command {
        name: "bf.card",
        arity: 2,
        summary: "Counts the items that were added to a Bloom filter as new.",
        complexity: "O(1)",
        args: "key:key",
        run: Run::Keyspace(card),
        ..READ
    },
    Command {
        name: "bf.debug",
        arity: 2,
        summary: "Describes the layers of a Bloom filter.",
        complexity: "O(L) with L layers",
        args: "key:key",
        run: Run::Keyspace(debug),
        ..READ
    },
    Command {
        name: "bf.exists",
        arity: 3,
        summary: "Checks whether a Bloom filter may contain an item.",
        complexity: "O(H) with H hash functions in all layers",
        args: "key:key item",
        run: Run::Keyspace(exists),
        ..READ
    },
    Command {
        name: "bf.info",
        arity: -2,
        summary: "Returns the size and parameters of a Bloom filter.",
        complexity: "O(L) with L layers",
        args: "key:key [field=<CAPACITY|SIZE|FILTERS|ITEMS|EXPANSION>]",
        run: Run::Keyspace(info),
        ..READ
    },
    Command {
        name: "bf.insert",
        arity: -4,
        summary: "Adds items to a Bloom filter, with parameters for a new filter.",
        complexity: "O(N*H) with N items and H hash functions in all layers",
        args: "key:key [CAPACITY capacity:integer] [ERROR error:double] [EXPANSION expansion:integer] [NOCREATE] [NONSCALING] ITEMS item...",
        run: Run::Keyspace(insert),
        ..WRITE
    },
    Command {
        name: "bf.loadchunk",
        arity: 4,
        summary: "Restores a part of a Bloom filter that BF.SCANDUMP returned.",
        complexity: "O(N) with N bytes",
        args: "key:key iterator:integer data",
        run: Run::Keyspace(loadchunk),
        ..WRITE
    },
    Command {
        name: "bf.madd",
        arity: -3,
        summary: "Adds items to a Bloom filter, creating the filter if needed.",
        complexity: "O(N*H) with N items and H hash functions in all layers",
        args: "key:key item...",
        run: Run::Keyspace(madd),
        ..WRITE
    },
    Command {
        name: "bf.mexists",
        arity: -3,
        summary: "Checks which items a Bloom filter may contain.",
        complexity: "O(N*H) with N items and H hash functions in all layers",
        args: "key:key item...",
        run: Run::Keyspace(mexists),
        ..READ
    },
    Command {
        name: "bf.reserve",
        arity: -4,
        summary: "Creates an empty Bloom filter.",
        complexity: "O(1)",
        args: "key:key error_rate:double capacity:integer [EXPANSION expansion:integer] [NONSCALING]",
        run: Run::Keyspace(reserve),
        ..WRITE
    },
    Command {
        name: "bf.scandump",
        arity: 3,
        summary: "Returns the next part of a Bloom filter's contents.",
        complexity: "O(N) with N bytes",
        args: "key:key iterator:integer",
        run: Run::Keyspace(scandump),
        ..READ
    },
];
