//! T-digest commands.

use std::collections::HashSet;

use almandine_catalog::{Acl, Args, CommandError};
use almandine_storage::types::probabilistic::Quantiles;
use almandine_storage::{Db, TDigest, Value};

use super::{
    MERGED_KEYS, READER, WRITER, changed, create, double, integer, integer_in, refused,
    reply_fields,
};
use crate::{Call, Command, CommandResult, Run, work};

const NO_KEY: CommandError = CommandError::new("ERR T-Digest: key does not exist");
const WRONG_KEYWORD: CommandError = CommandError::new("ERR T-Digest: wrong keyword");

const COMPRESSION_DEFAULT: u32 = 100;
/// Steps for sorting and merging one centroid.
const CENTROID_STEPS: usize = 16;

/// The end of the distribution that a command starts from.
#[derive(Clone, Copy)]
enum End {
    Lowest,
    Highest,
}

fn compression(args: Args<'_>, i: usize) -> Result<u32, CommandError> {
    const TOO_LOW: &str = "ERR T-Digest: compression parameter needs to be a positive integer";
    const TOO_HIGH: &str = "ERR T-Digest: compression parameter must not exceed 100000";
    let number = integer(args, i, "ERR T-Digest: error parsing compression parameter")?;
    let error = if number < 1 { TOO_LOW } else { TOO_HIGH };
    integer_in(args, i, 1..=TDigest::COMPRESSION_MAX, error)
}

fn create_empty(call: &mut Call<'_>) -> CommandResult {
    let args = call.args;
    if !matches!(args.len(), 2 | 4) {
        return Err(call.command.wrong_arity());
    }
    if call.keys.get_mut::<TDigest>(args.at(1))?.is_some() {
        return Err(CommandError::new("ERR T-Digest: key already exists"));
    }
    let compression = match args.len() {
        2 => COMPRESSION_DEFAULT,
        _ if args.is(2, "compression") => compression(args, 3)?,
        _ => return Err(WRONG_KEYWORD),
    };
    create(call, Value::TDigest(TDigest::new(compression)));
    call.reply.ok();
    Ok(())
}

fn reset(call: &mut Call<'_>) -> CommandResult {
    let key = call.args.at(1);
    let digest = call.keys.get_mut::<TDigest>(key)?.ok_or(NO_KEY)?;
    *digest = TDigest::new(digest.compression());
    changed(call);
    call.reply.ok();
    Ok(())
}

fn add(call: &mut Call<'_>) -> CommandResult {
    const INFINITE: &str = "ERR T-Digest: val parameter needs to be a finite number";
    let args = call.args;
    let digest = call.keys.get_mut::<TDigest>(args.at(1))?.ok_or(NO_KEY)?;
    let values =
        (2..args.len()).map(|i| double(args, i, "ERR T-Digest: error parsing val parameter"));
    let values: Vec<f64> = values.collect::<Result<_, _>>()?;
    if values.iter().any(|value| value.is_infinite()) {
        return Err(CommandError::new(INFINITE));
    }
    digest.add(&values).map_err(refused)?;
    changed(call);
    call.reply.ok();
    Ok(())
}

fn merge(call: &mut Call<'_>) -> CommandResult {
    const NO_SOURCES: &str = "ERR T-Digest: numkeys needs to be a positive integer";
    let (args, key) = (call.args, call.args.at(1));
    let mut existing = call
        .keys
        .get_mut::<TDigest>(key)?
        .map(|it| it.compression());
    integer(args, 2, "ERR T-Digest: error parsing numkeys")?;
    let count = integer_in(args, 2, 1..=usize::MAX, NO_SOURCES)?;
    if count > args.len() - 3 {
        return Err(call.command.wrong_arity());
    }
    let (mut rest, mut requested) = (3 + count..args.len(), None);
    while let Some(i) = rest.next() {
        if args.is(i, "override") {
            existing = None;
        } else if args.is(i, "compression") {
            let i = rest.next().ok_or_else(|| call.command.wrong_arity())?;
            requested = Some(compression(args, i)?);
        } else {
            return Err(WRONG_KEYWORD);
        }
    }
    let mut largest = 0;
    for source in args.from(3).take(count) {
        largest = largest.max(
            call.keys
                .get_as::<TDigest>(source)?
                .ok_or(NO_KEY)?
                .compression(),
        );
    }
    let mut merged = TDigest::new(requested.or(existing).unwrap_or(largest));
    let (mut work, mut seen) = (work::budget(call), HashSet::new());
    for source in existing
        .map(|_| key)
        .into_iter()
        .chain(args.from(3).take(count))
    {
        let digest = call.keys.get_as::<TDigest>(source)?.ok_or(NO_KEY)?;
        if seen.insert(source) {
            work.earn(CENTROID_STEPS * digest.centroid_count());
        }
        work.spend(CENTROID_STEPS * (merged.centroid_count() + digest.centroid_count()))?;
        merged.merge(digest).map_err(refused)?;
    }
    // As in Redis, the destination loses its TTL.
    create(call, Value::TDigest(merged));
    call.reply.ok();
    Ok(())
}

fn read<'a>(keys: &'a mut Db, args: Args<'_>) -> Result<&'a TDigest, CommandError> {
    keys.get_as::<TDigest>(args.at(1))?.ok_or(NO_KEY)
}

fn extreme(call: &mut Call<'_>, end: End) -> CommandResult {
    let (min, max) = read(call.keys, call.args)?
        .range()
        .unwrap_or((f64::NAN, f64::NAN));
    call.reply.double(match end {
        End::Lowest => min,
        End::Highest => max,
    });
    Ok(())
}

/// Replies with an estimate for each argument after the key, or NaN if the digest is empty.
fn estimates(
    call: &mut Call<'_>,
    parse: fn(Args<'_>, usize) -> Result<f64, CommandError>,
    estimate: impl Fn(&Quantiles, f64) -> f64,
) -> CommandResult {
    let quantiles = read(call.keys, call.args)?.quantiles();
    call.reply.array(call.args.len() - 2);
    for i in 2..call.args.len() {
        let argument = parse(call.args, i)?;
        call.reply.double(
            quantiles
                .as_ref()
                .map_or(f64::NAN, |it| estimate(it, argument)),
        );
    }
    Ok(())
}

fn quantile(call: &mut Call<'_>) -> CommandResult {
    let parse = |args: Args<'_>, i| match double(args, i, "ERR T-Digest: error parsing quantile")? {
        fraction @ 0.0..=1.0 => Ok(fraction),
        _ => Err(CommandError::new(
            "ERR T-Digest: quantile should be in [0,1]",
        )),
    };
    estimates(call, parse, Quantiles::quantile)
}

fn cdf(call: &mut Call<'_>) -> CommandResult {
    let parse = |args: Args<'_>, i| double(args, i, "ERR T-Digest: error parsing cdf");
    estimates(call, parse, Quantiles::cdf)
}

fn by_rank(call: &mut Call<'_>, end: End) -> CommandResult {
    let parse = |args: Args<'_>, i| match integer(args, i, "ERR T-Digest: error parsing rank")? {
        rank @ 0.. => Ok(rank as f64),
        _ => Err(CommandError::new(
            "ERR T-Digest: rank needs to be non negative",
        )),
    };
    estimates(call, parse, |quantiles, rank| {
        let count = quantiles.count();
        match end {
            End::Lowest if rank >= count => f64::INFINITY,
            End::Lowest => quantiles.quantile(rank / count),
            End::Highest if rank >= count => f64::NEG_INFINITY,
            End::Highest if rank == 0.0 => quantiles.quantile(1.0),
            End::Highest => quantiles.quantile((count - rank - 1.0) / count),
        }
    })
}

fn rank(call: &mut Call<'_>, end: End) -> CommandResult {
    const EMPTY: i64 = -2;
    const BEFORE_FIRST: i64 = -1;
    let digest = read(call.keys, call.args)?;
    let distribution = digest.quantiles().zip(digest.range());
    call.reply.array(call.args.len() - 2);
    for i in 2..call.args.len() {
        let value = double(call.args, i, "ERR T-Digest: error parsing value")?;
        let rank = distribution.as_ref().map(|(quantiles, (min, max))| {
            let below = quantiles.cdf(value) * quantiles.count();
            match end {
                End::Lowest if value < *min => BEFORE_FIRST,
                End::Lowest => (below - 0.5).ceil() as i64,
                End::Highest if value > *max => BEFORE_FIRST,
                End::Highest => (quantiles.count() - below.round()) as i64,
            }
        });
        call.reply.integer(rank.unwrap_or(EMPTY));
    }
    Ok(())
}

fn trimmed_mean(call: &mut Call<'_>) -> CommandResult {
    const RANGE: &str =
        "ERR T-Digest: low_cut_percentile and high_cut_percentile should be in [0,1]";
    const ORDER: &str = "ERR T-Digest: low_cut_percentile should be lower than high_cut_percentile";
    let (args, quantiles) = (call.args, read(call.keys, call.args)?.quantiles());
    let low = double(args, 2, "ERR T-Digest: error parsing low_cut_percentile")?;
    let high = double(args, 3, "ERR T-Digest: error parsing high_cut_percentile")?;
    if ![low, high].iter().all(|cut| (0.0..=1.0).contains(cut)) {
        return Err(CommandError::new(RANGE));
    }
    if low >= high {
        return Err(CommandError::new(ORDER));
    }
    call.reply
        .double(quantiles.map_or(f64::NAN, |it| it.trimmed_mean(low, high)));
    Ok(())
}

fn info(call: &mut Call<'_>) -> CommandResult {
    let digest = read(call.keys, call.args)?;
    let (merged, merged_weight) = digest.merged();
    let (unmerged, unmerged_weight) = digest.unmerged();
    let capacity = digest.capacity() as u64;
    let fields = [
        ("Compression", digest.compression().into()),
        ("Capacity", capacity),
        ("Merged nodes", merged as u64),
        ("Unmerged nodes", unmerged as u64),
        ("Merged weight", merged_weight),
        ("Unmerged weight", unmerged_weight),
        ("Observations", merged_weight + unmerged_weight),
        ("Total compressions", digest.compressions()),
        // The size at full capacity, as Redis computes it.
        ("Memory usage", 8 + 16 * capacity),
    ];
    call.reply.map(fields.len());
    reply_fields(&mut call.reply, &fields);
    Ok(())
}

const READ: Command = Command {
    acl: Acl::TDIGEST,
    complexity: "O(C+N*log(C)) with N arguments and compression C",
    ..READER
};
const WRITE: Command = Command {
    acl: Acl::TDIGEST,
    ..WRITER
};

pub static COMMANDS: &[Command] = &[
    Command {
        name: "tdigest.add",
        arity: -3,
        summary: "Adds observations to a t-digest.",
        complexity: "O(C+N*log(C)) with N arguments and compression C",
        args: "key:key value:double...",
        run: Run::Keyspace(add),
        ..WRITE
    },
    Command {
        name: "tdigest.byrank",
        arity: -3,
        summary: "Estimates the values at ranks, counted from the smallest.",
        args: "key:key rank:integer...",
        run: Run::Keyspace(|call| by_rank(call, End::Lowest)),
        ..READ
    },
    Command {
        name: "tdigest.byrevrank",
        arity: -3,
        summary: "Estimates the values at ranks, counted from the largest.",
        args: "key:key reverse_rank:integer...",
        run: Run::Keyspace(|call| by_rank(call, End::Highest)),
        ..READ
    },
    Command {
        name: "tdigest.cdf",
        arity: -3,
        summary: "Estimates the fraction of observations below each value.",
        args: "key:key value:double...",
        run: Run::Keyspace(cdf),
        ..READ
    },
    Command {
        name: "tdigest.create",
        arity: -2,
        summary: "Creates an empty t-digest.",
        complexity: "O(1)",
        args: "key:key [COMPRESSION compression:integer]",
        run: Run::Keyspace(create_empty),
        ..WRITE
    },
    Command {
        name: "tdigest.info",
        arity: 2,
        summary: "Returns the size and parameters of a t-digest.",
        complexity: "O(1)",
        args: "key:key",
        run: Run::Keyspace(info),
        ..READ
    },
    Command {
        name: "tdigest.max",
        arity: 2,
        summary: "Returns the largest observation in a t-digest.",
        complexity: "O(1)",
        args: "key:key",
        run: Run::Keyspace(|call| extreme(call, End::Highest)),
        ..READ
    },
    Command {
        name: "tdigest.merge",
        arity: -4,
        keys: MERGED_KEYS,
        summary: "Combines t-digests into one.",
        complexity: "O(N*C) with N digests and compression C",
        args: "destination:key numkeys:integer source:key... [COMPRESSION compression:integer] [OVERRIDE]",
        run: Run::Keyspace(merge),
        ..WRITE
    },
    Command {
        name: "tdigest.min",
        arity: 2,
        summary: "Returns the smallest observation in a t-digest.",
        complexity: "O(1)",
        args: "key:key",
        run: Run::Keyspace(|call| extreme(call, End::Lowest)),
        ..READ
    },
    Command {
        name: "tdigest.quantile",
        arity: -3,
        summary: "Estimates the values at quantiles of a t-digest.",
        args: "key:key quantile:double...",
        run: Run::Keyspace(quantile),
        ..READ
    },
    Command {
        name: "tdigest.rank",
        arity: -3,
        summary: "Estimates the number of observations below each value.",
        args: "key:key value:double...",
        run: Run::Keyspace(|call| rank(call, End::Lowest)),
        ..READ
    },
    Command {
        name: "tdigest.reset",
        arity: 2,
        summary: "Removes all observations from a t-digest.",
        complexity: "O(1)",
        args: "key:key",
        run: Run::Keyspace(reset),
        ..WRITE
    },
    Command {
        name: "tdigest.revrank",
        arity: -3,
        summary: "Estimates the number of observations above each value.",
        args: "key:key value:double...",
        run: Run::Keyspace(|call| rank(call, End::Highest)),
        ..READ
    },
    Command {
        name: "tdigest.trimmed_mean",
        arity: 4,
        summary: "Estimates the mean of the observations between two quantiles.",
        complexity: "O(C) with compression C",
        args: "key:key low_cut_quantile:double high_cut_quantile:double",
        run: Run::Keyspace(trimmed_mean),
        ..READ
    },
];
