//! Top-k commands.

use almandine_catalog::{Acl, CommandError};
use almandine_protocol::Reply;
use almandine_storage::types::probabilistic::{DEPTH_MAX, Grid};
use almandine_storage::{TopK, Value};

use super::{
    READER, WRITER, changed, create, double, hashing_steps, integer_in, quota, refused,
    reply_fields,
};
use crate::{Call, Command, CommandResult, Run, work};

const NO_KEY: CommandError = CommandError::new("TopK: key does not exist");
const BAD_DECAY: &str = "TopK: invalid decay value. must be '<= 1' & '> 0'";
/// The run of spaces is in Redis's text too.
const BAD_INCREMENT: &str = concat!(
    "TopK: increment must be an integer greater or equal to 0",
    "                            and smaller or equal to 100,000"
);

const GRID_DEFAULT: Grid = Grid { width: 8, depth: 7 };
const DECAY_DEFAULT: f64 = 0.9;
/// Each unit of an increment may cost a random number per row.
const INCREMENT_MAX: u32 = 100_000;

fn reserve(call: &mut Call<'_>) -> CommandResult {
    let args = call.args;
    if !matches!(args.len(), 3 | 6) {
        return Err(call.command.wrong_arity());
    }
    if call.keys.touch(args.at(1)) {
        return Err(CommandError::new("TopK: key already exists"));
    }
    let k = integer_in(args, 2, 1..=TopK::K_MAX, "TopK: invalid k")?;
    let (mut grid, mut decay) = (GRID_DEFAULT, DECAY_DEFAULT);
    if args.len() == 6 {
        grid.width = integer_in(args, 3, 1..=u32::MAX, "TopK: invalid width")?;
        grid.depth = integer_in(args, 4, 1..=DEPTH_MAX, "TopK: invalid depth")?;
        decay = double(args, 5, BAD_DECAY)?;
    }
    if decay <= 0.0 || decay > 1.0 {
        return Err(CommandError::new(BAD_DECAY));
    }
    let top = TopK::new(k, grid, decay, &quota(call)).map_err(refused)?;
    create(call, Value::TopK(top));
    call.reply.ok();
    Ok(())
}

fn reply_expelled(reply: &mut Reply<'_>, item: Option<Vec<u8>>) {
    match item {
        Some(item) => reply.bulk(&item),
        None => reply.null(),
    }
}

fn add(call: &mut Call<'_>) -> CommandResult {
    let mut work = work::budget(call);
    let top = call.keys.get_mut::<TopK>(call.args.at(1))?.ok_or(NO_KEY)?;
    work.spend(hashing_steps(top.grid(), call.args, 1))?;
    call.reply.array(call.args.len() - 2);
    for item in call.args.from(2) {
        reply_expelled(&mut call.reply, top.add(item, 1));
    }
    changed(call);
    Ok(())
}

/// As in Redis, the items before an invalid increment are counted, and its error ends the array.
fn incrby(call: &mut Call<'_>) -> CommandResult {
    let mut work = work::budget(call);
    let args = call.args;
    if !args.len().is_multiple_of(2) {
        return Err(call.command.wrong_arity());
    }
    let top = call.keys.get_mut::<TopK>(args.at(1))?.ok_or(NO_KEY)?;
    work.spend(hashing_steps(top.grid(), call.args, 2))?;
    let increments = (3..args.len())
        .step_by(2)
        .map_while(|i| integer_in(args, i, 0..=INCREMENT_MAX, BAD_INCREMENT).ok());
    top.charge(args.from(2).step_by(2).zip(increments), &mut work)?;
    let (array, mut count) = (call.reply.reserve(), 0);
    for i in (2..args.len()).step_by(2) {
        count += 1;
        match integer_in(args, i + 1, 0..=INCREMENT_MAX, BAD_INCREMENT) {
            Ok(increment) => reply_expelled(&mut call.reply, top.add(args.at(i), increment)),
            Err(error) => {
                call.reply.error(error.text_bytes());
                break;
            }
        }
    }
    call.reply.fill_array(array, count);
    changed(call);
    Ok(())
}

fn query(call: &mut Call<'_>) -> CommandResult {
    let top = call.keys.get_as::<TopK>(call.args.at(1))?.ok_or(NO_KEY)?;
    call.reply.array(call.args.len() - 2);
    for item in call.args.from(2) {
        call.reply.boolean(top.contains(item));
    }
    Ok(())
}

fn count(call: &mut Call<'_>) -> CommandResult {
    let mut work = work::budget(call);
    let top = call.keys.get_as::<TopK>(call.args.at(1))?.ok_or(NO_KEY)?;
    work.spend(hashing_steps(top.grid(), call.args, 1))?;
    call.reply.array(call.args.len() - 2);
    for item in call.args.from(2) {
        call.reply.integer(top.count(item).into());
    }
    Ok(())
}

fn list(call: &mut Call<'_>) -> CommandResult {
    let with_counts = match call.args.len() {
        2 => false,
        3 if call.args.is(2, "withcount") => true,
        3 => return Err(CommandError::new("WITHCOUNT keyword expected")),
        _ => return Err(call.command.wrong_arity()),
    };
    let top = call.keys.get_as::<TopK>(call.args.at(1))?.ok_or(NO_KEY)?;
    let items = top.list();
    call.reply
        .array(items.len() * (1 + usize::from(with_counts)));
    for (item, count) in items {
        call.reply.bulk(item);
        if with_counts {
            call.reply.integer(count.into());
        }
    }
    Ok(())
}

fn info(call: &mut Call<'_>) -> CommandResult {
    let top = call.keys.get_as::<TopK>(call.args.at(1))?.ok_or(NO_KEY)?;
    let fields = [
        ("k", top.k() as u64),
        ("width", top.grid().width.into()),
        ("depth", top.grid().depth.into()),
    ];
    call.reply.map(fields.len() + 1);
    reply_fields(&mut call.reply, &fields);
    call.reply.simple("decay");
    call.reply.double(top.decay());
    Ok(())
}

const READ: Command = Command {
    acl: Acl::TOPK,
    ..READER
};
const WRITE: Command = Command {
    acl: Acl::TOPK,
    ..WRITER
};

pub static COMMANDS: &[Command] = &[
    Command {
        name: "topk.add",
        arity: -3,
        summary: "Counts items in a top-k list, and returns those that drop out.",
        complexity: "O(N*(K+D)) with N items and depth D",
        args: "key:key item...",
        run: Run::Keyspace(add),
        ..WRITE
    },
    Command {
        name: "topk.count",
        arity: -3,
        summary: "Estimates the counts of items in a top-k list.",
        complexity: "O(N*(K+D)) with N items and depth D",
        args: "key:key item...",
        run: Run::Keyspace(count),
        ..READ
    },
    Command {
        name: "topk.incrby",
        arity: -4,
        summary: "Increases the counts of items in a top-k list.",
        complexity: "O(N*(K+D*I)) with N items, depth D and increment I",
        args: "key:key items=(item increment:integer)...",
        run: Run::Keyspace(incrby),
        ..WRITE
    },
    Command {
        name: "topk.info",
        arity: 2,
        summary: "Returns the parameters of a top-k list.",
        complexity: "O(1)",
        args: "key:key",
        run: Run::Keyspace(info),
        ..READ
    },
    Command {
        name: "topk.list",
        arity: -2,
        summary: "Returns the items of a top-k list, most frequent first.",
        complexity: "O(K*log(K))",
        args: "key:key [WITHCOUNT]",
        run: Run::Keyspace(list),
        ..READ
    },
    Command {
        name: "topk.query",
        arity: -3,
        summary: "Checks which items are in a top-k list.",
        complexity: "O(N*K) with N items",
        args: "key:key item...",
        run: Run::Keyspace(query),
        ..READ
    },
    Command {
        name: "topk.reserve",
        arity: -3,
        summary: "Creates an empty top-k list.",
        complexity: "O(K)",
        args: "key:key topk:integer [params=(width:integer depth:integer decay:double)]",
        run: Run::Keyspace(reserve),
        ..WRITE
    },
];
