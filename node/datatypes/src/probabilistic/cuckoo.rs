//! Cuckoo filter commands.

use std::ops::RangeInclusive;

use almandine_catalog::params::Params;
use almandine_catalog::{Acl, Args, CommandError, Flags};
use almandine_protocol::Version;
use almandine_storage::types::probabilistic::{Chunked, CuckooShape, Refusal};
use almandine_storage::{Cuckoo, Value};

use super::filter::{
    self, CAPACITY_MAX, EXISTS, EXPANSION_MAX, HEADER_CURSOR, NOT_FOUND, Replies, UNKNOWN_ARGUMENT,
};
use super::{Budget, READER, WRITER, changed, create, integer, integer_in, quota, reply_fields};
use crate::{Call, Command, CommandResult, Run, work};

/// The overhead in bytes that Redis includes in the size of a filter and of each layer.
const FILTER_OVERHEAD: usize = 40;
const LAYER_OVERHEAD: usize = 16;

const BAD_CAPACITY: &str = "Capacity must be in the range [2 * BUCKETSIZE, 1073741824]";

/// The parameters of a new filter.
struct Options {
    capacity: u64,
    bucket_size: u16,
    iterations: u16,
    expansion: u16,
}

/// What to do with an item that the filter may contain already.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Duplicates {
    Add,
    Skip,
}

impl Options {
    fn defaults(params: &Params) -> Self {
        Options {
            capacity: params
                .cf_initial_size
                .max(2 * u64::from(params.cf_bucket_size)),
            bucket_size: params.cf_bucket_size,
            iterations: params.cf_max_iterations,
            expansion: params.cf_expansion_factor,
        }
    }

    fn parse_capacity(&mut self, args: Args<'_>, i: usize) -> CommandResult {
        integer(args, i, "Bad capacity")?;
        let range = 2 * u64::from(self.bucket_size)..=CAPACITY_MAX;
        self.capacity = integer_in(args, i, range, BAD_CAPACITY)?;
        Ok(())
    }

    fn create(&self, call: &mut Call<'_>) -> CommandResult {
        let shape = CuckooShape {
            buckets: (self.capacity / u64::from(self.bucket_size)).next_power_of_two(),
            bucket_size: self.bucket_size,
            iterations: self.iterations,
            expansion: match self.expansion {
                0 => 0,
                factor => factor.next_power_of_two(),
            },
        };
        let filter = Cuckoo::new(shape, &quota(call)).map_err(refused)?;
        create(call, Value::Cuckoo(filter));
        let options = format!(
            "{} BUCKETSIZE {} MAXITERATIONS {} EXPANSION {}",
            self.capacity, self.bucket_size, self.iterations, self.expansion
        );
        filter::journal(call, "CF.RESERVE", &options, &[]);
        Ok(())
    }
}

fn refused(refusal: Refusal) -> CommandError {
    match refusal {
        Refusal::Full => CommandError::new("Filter is full"),
        Refusal::Malformed => CommandError::new("Invalid header"),
        _ => super::refused(refusal),
    }
}

/// Parses the value of the option whose name is argument `i`.
fn option(args: Args<'_>, i: usize, range: RangeInclusive<u16>) -> Result<u16, CommandError> {
    let name = String::from_utf8_lossy(args.at(i)).to_uppercase();
    let number = args
        .integer(i + 1)
        .map_err(|_| CommandError::text(format!("Couldn't parse {name}")))?;
    let number = u16::try_from(number).ok().filter(|it| range.contains(it));
    let (min, max) = range.into_inner();
    number.ok_or_else(|| {
        CommandError::text(format!("{name}: value must be in the range [{min}, {max}]"))
    })
}

fn reserve(call: &mut Call<'_>) -> CommandResult {
    let (args, mut options) = (call.args, Options::defaults(call.params));
    if args.len().is_multiple_of(2) {
        return Err(call.command.wrong_arity());
    }
    for i in (3..args.len()).step_by(2) {
        if args.is(i, "bucketsize") {
            options.bucket_size = option(args, i, 1..=255)?;
        } else if args.is(i, "maxiterations") {
            options.iterations = option(args, i, 1..=u16::MAX)?;
        } else if args.is(i, "expansion") {
            options.expansion = option(args, i, 0..=EXPANSION_MAX)?;
        } else if !call.origin.is_replay() {
            // Redis ignores unknown options and replicates them.
            return Err(UNKNOWN_ARGUMENT);
        }
    }
    options.parse_capacity(args, 2)?;
    if call.keys.get_mut::<Cuckoo>(args.at(1))?.is_some() {
        return Err(EXISTS);
    }
    options.create(call)?;
    call.reply.ok();
    Ok(())
}

fn add(call: &mut Call<'_>, duplicates: Duplicates) -> CommandResult {
    let options = Some(Options::defaults(call.params));
    add_items(call, 2, options, duplicates, Replies::One)
}

fn insert(call: &mut Call<'_>, duplicates: Duplicates) -> CommandResult {
    let (args, mut options) = (call.args, Options::defaults(call.params));
    let (mut i, mut creates) = (2, true);
    while i + 1 < args.len() {
        if args.is(i, "items") {
            call.reply.array(args.len() - i - 1);
            let options = creates.then_some(options);
            return add_items(call, i + 1, options, duplicates, Replies::Array);
        } else if args.is(i, "nocreate") {
            creates = false;
        } else if args.is(i, "capacity") {
            i += 1;
            options.parse_capacity(args, i)?;
        } else {
            return Err(UNKNOWN_ARGUMENT);
        }
        i += 1;
    }
    Err(call.command.wrong_arity())
}

/// Adds the arguments from `first` on. Creates a missing filter if there are `options`.
fn add_items(
    call: &mut Call<'_>,
    first: usize,
    options: Option<Options>,
    duplicates: Duplicates,
    replies: Replies,
) -> CommandResult {
    let mut work = work::budget(call);
    let (key, budget, is_replayed) = (call.args.at(1), Budget::of(call), call.origin.is_replay());
    let layers_max = if is_replayed {
        usize::MAX
    } else {
        call.params.cf_max_expansions
    };
    match call.keys.get_mut::<Cuckoo>(key)? {
        None => options.ok_or(NOT_FOUND)?.create(call)?,
        Some(filter) if filter.layers().len() >= layers_max => {
            return Err(CommandError::new("Maximum expansions reached"));
        }
        Some(filter) => work.spend(filter.lookup_steps() * call.args.len())?,
    }
    let filter = call.keys.get_mut::<Cuckoo>(key)?.ok_or(NOT_FOUND)?;
    let quota = budget.quota(filter.bytes());
    // CF.INSERTNX has three results, so it keeps its integers in RESP3.
    let is_boolean = call.reply.version() == Version::Resp3
        && (duplicates, replies) != (Duplicates::Skip, Replies::Array);
    let (mut added, mut allowed) = (Vec::new(), work.check());
    for item in call.args.from(first) {
        if let Err(exhausted) = allowed {
            call.reply.error(CommandError::from(exhausted).text_bytes());
            continue;
        }
        let layers = filter.layers().len();
        let is_skipped = duplicates == Duplicates::Skip && filter.contains(item);
        let result = match (!is_skipped).then(|| filter.add(item, layers_max, &quota)) {
            None => 0,
            Some(Ok(())) => {
                added.push(item);
                1
            }
            Some(Err(refusal)) if filter::fails_command(refusal, is_replayed, replies) => {
                return Err(refused(refusal));
            }
            Some(Err(Refusal::Full)) => -1,
            Some(Err(refusal)) => {
                call.reply.error(refused(refusal).text_bytes());
                continue;
            }
        };
        if result < 0 || filter.layers().len() > layers {
            allowed = work.spend(filter.refusal_steps());
        }
        match is_boolean {
            true => call.reply.boolean(result == 1),
            false => call.reply.integer(result),
        }
    }
    filter::inserted(call, "CF.INSERT", &added);
    Ok(())
}

/// As in Redis, a key of another type counts as an empty filter.
fn exists(call: &mut Call<'_>) -> CommandResult {
    let mut work = work::budget(call);
    let filter = call.keys.get_as::<Cuckoo>(call.args.at(1)).unwrap_or(None);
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

fn count(call: &mut Call<'_>) -> CommandResult {
    let filter = call.keys.get_as::<Cuckoo>(call.args.at(1)).unwrap_or(None);
    call.reply
        .length(filter.map_or(0, |it| it.count(call.args.at(2))));
    Ok(())
}

fn del(call: &mut Call<'_>) -> CommandResult {
    let Ok(Some(filter)) = call.keys.get_mut::<Cuckoo>(call.args.at(1)) else {
        return Err(CommandError::new("Not found"));
    };
    let is_removed = filter.remove(call.args.at(2));
    if is_removed {
        changed(call);
    }
    call.reply.boolean(is_removed);
    Ok(())
}

fn compact(call: &mut Call<'_>) -> CommandResult {
    let Ok(Some(filter)) = call.keys.get_mut::<Cuckoo>(call.args.at(1)) else {
        return Err(CommandError::new("Cuckoo filter was not found"));
    };
    filter.compact();
    changed(call);
    call.reply.ok();
    Ok(())
}

fn info(call: &mut Call<'_>) -> CommandResult {
    let key = call.args.at(1);
    let filter = call.keys.get_as::<Cuckoo>(key)?.ok_or(NOT_FOUND)?;
    let (shape, layers) = (filter.shape(), filter.layers().len());
    let size = FILTER_OVERHEAD + layers * LAYER_OVERHEAD + filter.bytes();
    let fields = [
        ("Size", size as u64),
        ("Number of buckets", shape.buckets),
        ("Number of filters", layers as u64),
        ("Number of items inserted", filter.items()),
        ("Number of items deleted", filter.deletes()),
        ("Bucket size", shape.bucket_size.into()),
        ("Expansion rate", shape.expansion.into()),
        ("Max iterations", shape.iterations.into()),
    ];
    call.reply.map(fields.len());
    reply_fields(&mut call.reply, &fields);
    Ok(())
}

fn debug(call: &mut Call<'_>) -> CommandResult {
    let key = call.args.at(1);
    let filter = call.keys.get_as::<Cuckoo>(key)?.ok_or(NOT_FOUND)?;
    let shape = filter.shape();
    let text = format!(
        "bktsize:{} buckets:{} items:{} deletes:{} filters:{} max_iterations:{} expansion:{}",
        shape.bucket_size,
        shape.buckets,
        filter.items(),
        filter.deletes(),
        filter.layers().len(),
        shape.iterations,
        shape.expansion
    );
    call.reply.bulk(text.as_bytes());
    Ok(())
}

fn scandump(call: &mut Call<'_>) -> CommandResult {
    let cursor = integer_in(call.args, 2, 0..=i64::MAX, "Invalid position")?;
    let key = call.args.at(1);
    let filter = call.keys.get_as::<Cuckoo>(key)?.ok_or(NOT_FOUND)?;
    if filter.items() == 0 || !filter::reply_chunk(&mut call.reply, filter, cursor) {
        call.reply.array(2);
        call.reply.integer(0);
        call.reply.null();
    }
    Ok(())
}

fn loadchunk(call: &mut Call<'_>) -> CommandResult {
    let (key, data) = (call.args.at(1), call.args.at(3));
    let cursor = integer_in(call.args, 2, HEADER_CURSOR..=i64::MAX, "Invalid position")?;
    match (call.keys.get_mut::<Cuckoo>(key)?, cursor) {
        (None, HEADER_CURSOR) => {
            let filter = Cuckoo::from_header(data, &quota(call)).map_err(refused)?;
            create(call, Value::Cuckoo(filter));
        }
        (None, _) => return Err(NOT_FOUND),
        (Some(_), HEADER_CURSOR) => return Err(EXISTS),
        (Some(filter), _) => {
            filter::load_chunk(filter, cursor, data)
                .map_err(|_| CommandError::new("Couldn't load chunk!"))?;
            changed(call);
        }
    }
    call.reply.ok();
    Ok(())
}

const READ: Command = Command {
    acl: Acl::CUCKOO,
    flags: READER.flags.union(Flags::FAST),
    ..READER
};
const WRITE: Command = Command {
    acl: Acl::CUCKOO,
    ..WRITER
};

pub static COMMANDS: &[Command] = &[
    Command {
        name: "cf.add",
        arity: 3,
        summary: "Adds an item to a cuckoo filter, creating the filter if needed.",
        complexity: "O(L+I) with L layers and I iterations",
        args: "key:key item",
        run: Run::Keyspace(|call| add(call, Duplicates::Add)),
        ..WRITE
    },
    Command {
        name: "cf.addnx",
        arity: 3,
        summary: "Adds an item to a cuckoo filter unless the filter may contain it.",
        complexity: "O(L+I) with L layers and I iterations",
        args: "key:key item",
        run: Run::Keyspace(|call| add(call, Duplicates::Skip)),
        ..WRITE
    },
    Command {
        name: "cf.compact",
        arity: 2,
        flags: Flags::MODULE.union(Flags::WRITE),
        summary: "Moves the items of a cuckoo filter into as few layers as possible.",
        complexity: "O(C*L) with capacity C and L layers",
        args: "key:key",
        run: Run::Keyspace(compact),
        ..WRITE
    },
    Command {
        name: "cf.count",
        arity: 3,
        summary: "Estimates how often a cuckoo filter contains an item.",
        complexity: "O(L) with L layers",
        args: "key:key item",
        run: Run::Keyspace(count),
        ..READ
    },
    Command {
        name: "cf.debug",
        arity: 2,
        summary: "Describes a cuckoo filter in one line.",
        complexity: "O(1)",
        args: "key:key",
        run: Run::Keyspace(debug),
        ..READ
    },
    Command {
        name: "cf.del",
        arity: 3,
        flags: Flags::MODULE.union(Flags::WRITE).union(Flags::FAST),
        summary: "Removes one occurrence of an item from a cuckoo filter.",
        complexity: "O(L) with L layers, plus an occasional compaction",
        args: "key:key item",
        run: Run::Keyspace(del),
        ..WRITE
    },
    Command {
        name: "cf.exists",
        arity: 3,
        summary: "Checks whether a cuckoo filter may contain an item.",
        complexity: "O(L) with L layers",
        args: "key:key item",
        run: Run::Keyspace(exists),
        ..READ
    },
    Command {
        name: "cf.info",
        arity: 2,
        summary: "Returns the size and parameters of a cuckoo filter.",
        complexity: "O(L) with L layers",
        args: "key:key",
        run: Run::Keyspace(info),
        ..READ
    },
    Command {
        name: "cf.insert",
        arity: -4,
        summary: "Adds items to a cuckoo filter, with a capacity for a new filter.",
        complexity: "O(N*(L+I)) with N items, L layers and I iterations",
        args: "key:key [CAPACITY capacity:integer] [NOCREATE] ITEMS item...",
        run: Run::Keyspace(|call| insert(call, Duplicates::Add)),
        ..WRITE
    },
    Command {
        name: "cf.insertnx",
        arity: -4,
        summary: "Adds the items that a cuckoo filter does not contain yet.",
        complexity: "O(N*(L+I)) with N items, L layers and I iterations",
        args: "key:key [CAPACITY capacity:integer] [NOCREATE] ITEMS item...",
        run: Run::Keyspace(|call| insert(call, Duplicates::Skip)),
        ..WRITE
    },
    Command {
        name: "cf.loadchunk",
        arity: 4,
        summary: "Restores a part of a cuckoo filter that CF.SCANDUMP returned.",
        complexity: "O(N) with N bytes",
        args: "key:key iterator:integer data",
        run: Run::Keyspace(loadchunk),
        ..WRITE
    },
    Command {
        name: "cf.mexists",
        arity: -3,
        summary: "Checks which items a cuckoo filter may contain.",
        complexity: "O(N*L) with N items and L layers",
        args: "key:key item...",
        run: Run::Keyspace(mexists),
        ..READ
    },
    Command {
        name: "cf.reserve",
        arity: -3,
        summary: "Creates an empty cuckoo filter.",
        complexity: "O(1)",
        args: "key:key capacity:integer [BUCKETSIZE bucketsize:integer] [MAXITERATIONS maxiterations:integer] [EXPANSION expansion:integer]",
        run: Run::Keyspace(reserve),
        ..WRITE
    },
    Command {
        name: "cf.scandump",
        arity: 3,
        summary: "Returns the next part of a cuckoo filter's contents.",
        complexity: "O(N) with N bytes",
        args: "key:key iterator:integer",
        run: Run::Keyspace(scandump),
        ..READ
    },
];
