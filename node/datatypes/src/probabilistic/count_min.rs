//! Count-min sketch commands.

use almandine_catalog::{Acl, Args, CommandError};
use almandine_storage::types::probabilistic::{DEPTH_MAX, Grid};
use almandine_storage::{CountMin, Value};

use super::{
    MERGED_KEYS, READER, WRITER, changed, create, hashing_steps, integer, integer_in, probability,
    quota, refused, reply_fields,
};
use crate::{Call, Command, CommandResult, Run, work};

const NO_KEY: CommandError = CommandError::new("CMS: key does not exist");
const OVERFLOW: CommandError = CommandError::new("CMS: MERGE overflow");

fn init(call: &mut Call<'_>, parse: fn(Args<'_>) -> Result<Grid, CommandError>) -> CommandResult {
    if call.keys.touch(call.args.at(1)) {
        return Err(CommandError::new("CMS: key already exists"));
    }
    let sketch = CountMin::new(parse(call.args)?, &quota(call)).map_err(refused)?;
    create(call, Value::CountMin(sketch));
    call.reply.ok();
    Ok(())
}

fn by_dimensions(args: Args<'_>) -> Result<Grid, CommandError> {
    Ok(Grid {
        width: integer_in(args, 2, 1..=u32::MAX, "CMS: invalid width")?,
        depth: integer_in(args, 3, 1..=DEPTH_MAX, "CMS: invalid depth")?,
    })
}

fn by_probability(args: Args<'_>) -> Result<Grid, CommandError> {
    let error = probability(args, 2, "CMS: invalid overestimation value")?;
    let chance = probability(args, 3, "CMS: invalid prob value")?;
    Ok(Grid {
        width: (2.0 / error).ceil() as u32,
        depth: (-chance.log2()).ceil() as u32,
    })
}

fn incrby(call: &mut Call<'_>) -> CommandResult {
    let mut work = work::budget(call);
    let args = call.args;
    if !args.len().is_multiple_of(2) {
        return Err(call.command.wrong_arity());
    }
    let sketch = call.keys.get_mut::<CountMin>(args.at(1))?.ok_or(NO_KEY)?;
    work.spend(hashing_steps(sketch.grid(), call.args, 2))?;
    let increments = (3..args.len()).step_by(2).map(|i| {
        let increment = integer(args, i, "CMS: Cannot parse number")?;
        u64::try_from(increment).map_err(|_| CommandError::new("CMS: Number cannot be negative"))
    });
    let increments: Vec<u64> = increments.collect::<Result<_, _>>()?;
    call.reply.array(increments.len());
    for (item, increment) in args.from(2).step_by(2).zip(increments) {
        match sketch.add(item, increment) {
            u32::MAX => call.reply.error(b"CMS: INCRBY overflow"),
            count => call.reply.integer(count.into()),
        }
    }
    changed(call);
    Ok(())
}

fn query(call: &mut Call<'_>) -> CommandResult {
    let mut work = work::budget(call);
    let key = call.args.at(1);
    let sketch = call.keys.get_as::<CountMin>(key)?.ok_or(NO_KEY)?;
    work.spend(hashing_steps(sketch.grid(), call.args, 1))?;
    call.reply.array(call.args.len() - 2);
    for item in call.args.from(2) {
        call.reply.integer(sketch.count(item).into());
    }
    Ok(())
}

/// Returns the weight of each source of CMS.MERGE.
fn weights(args: Args<'_>) -> Result<Vec<i64>, CommandError> {
    integer(args, 2, "CMS: invalid numkeys")?;
    let count = integer_in(
        args,
        2,
        1..=usize::MAX,
        "CMS: Number of keys must be positive",
    )?;
    let end = 3 + count;
    if end == args.len() {
        return Ok(vec![1; count]);
    }
    match (3..args.len()).rfind(|i| args.is(*i, "weights")) {
        None => Err(CommandError::new("CMS: wrong number of keys")),
        Some(at) if at == end && args.len() - at - 1 == count => (at + 1..args.len())
            .map(|i| integer(args, i, "CMS: invalid weight value"))
            .collect(),
        Some(_) => Err(CommandError::new("CMS: wrong number of keys/weights")),
    }
}

fn merge(call: &mut Call<'_>) -> CommandResult {
    let sources = call.args.integer(2).map_or(0, |count| count as usize);
    work::check_sources(call, call.args.from(3).take(sources), work::traversal_steps)?;
    let (args, quota) = (call.args, quota(call));
    let target = call.keys.get_mut::<CountMin>(args.at(1))?.ok_or(NO_KEY)?;
    let (grid, weights) = (target.grid(), weights(args)?);
    let mut sum = target.empty_sum(&quota).map_err(refused)?;
    for (key, weight) in args.from(3).zip(weights) {
        let source = call.keys.get_as::<CountMin>(key)?.ok_or(NO_KEY)?;
        if source.grid() != grid {
            return Err(CommandError::new("CMS: width/depth is not equal"));
        }
        sum = sum.plus(source, weight).ok_or(OVERFLOW)?;
    }
    let target = call.keys.get_mut::<CountMin>(args.at(1))?.ok_or(NO_KEY)?;
    target.assign(&sum).ok_or(OVERFLOW)?;
    changed(call);
    call.reply.ok();
    Ok(())
}

fn info(call: &mut Call<'_>) -> CommandResult {
    let key = call.args.at(1);
    let sketch = call.keys.get_as::<CountMin>(key)?.ok_or(NO_KEY)?;
    let fields = [
        ("width", sketch.grid().width.into()),
        ("depth", sketch.grid().depth.into()),
        ("count", sketch.total()),
    ];
    call.reply.map(fields.len());
    reply_fields(&mut call.reply, &fields);
    Ok(())
}

const READ: Command = Command {
    acl: Acl::CMS,
    ..READER
};
const WRITE: Command = Command {
    acl: Acl::CMS,
    ..WRITER
};

pub static COMMANDS: &[Command] = &[
    Command {
        name: "cms.incrby",
        arity: -4,
        summary: "Increases the counts of items in a count-min sketch.",
        complexity: "O(N*D) with N items and depth D",
        args: "key:key items=(item increment:integer)...",
        run: Run::Keyspace(incrby),
        ..WRITE
    },
    Command {
        name: "cms.info",
        arity: 2,
        summary: "Returns the dimensions and the total count of a count-min sketch.",
        complexity: "O(1)",
        args: "key:key",
        run: Run::Keyspace(info),
        ..READ
    },
    Command {
        name: "cms.initbydim",
        arity: 4,
        summary: "Creates a count-min sketch with the given dimensions.",
        complexity: "O(1)",
        args: "key:key width:integer depth:integer",
        run: Run::Keyspace(|call| init(call, by_dimensions)),
        ..WRITE
    },
    Command {
        name: "cms.initbyprob",
        arity: 4,
        summary: "Creates a count-min sketch with the given accuracy.",
        complexity: "O(1)",
        args: "key:key error:double probability:double",
        run: Run::Keyspace(|call| init(call, by_probability)),
        ..WRITE
    },
    Command {
        name: "cms.merge",
        arity: -4,
        keys: MERGED_KEYS,
        summary: "Overwrites a count-min sketch with a weighted sum of sketches.",
        complexity: "O(N*W*D) with N sketches of width W and depth D",
        args: "destination:key numkeys:integer source:key... [WEIGHTS weight:integer...]",
        run: Run::Keyspace(merge),
        ..WRITE
    },
    Command {
        name: "cms.query",
        arity: -3,
        summary: "Estimates the counts of items in a count-min sketch.",
        complexity: "O(N*D) with N items and depth D",
        args: "key:key item...",
        run: Run::Keyspace(query),
        ..READ
    },
];
