//! Commands for suggestion dictionaries. As in Redis, they raise no keyspace events, and most errors lack the ERR prefix.

use almandine_catalog::{Acl, Args, CommandError, Flags, Group, KeyFlags, KeySpec};
use almandine_datatypes::work;
use almandine_protocol::number;
use almandine_storage::Suggestions;
use almandine_storage::types::suggestions::{Completion, Matching, Suggestion, Update};

use super::{Call, Command, CommandResult, Run};

const ADD_ARGS_MAX: usize = 7;
const GET_ARGS_MAX: usize = 10;
const PREFIX_BYTES_MAX: usize = 199;
const PREFIX_CHARACTERS_MAX: usize = 99;
const COUNT_DEFAULT: usize = 5;
/// TRIM drops the completions that score less than the best one divided by this.
const TRIM_DIVISOR: f64 = 10.0;

fn parse_number(text: &[u8]) -> Option<f64> {
    number::parse_double(text).filter(|number| !number.is_nan())
}

fn changed(call: &mut Call<'_>) {
    call.changes.dirty += 1;
    call.changes.touch(call.db, call.args.at(1));
}

fn add(call: &mut Call<'_>) -> CommandResult {
    let args = call.args;
    if args.len() > ADD_ARGS_MAX {
        return Err(call.command.wrong_arity());
    }
    let mut update = Update::Replace;
    let mut payload: &[u8] = b"";
    let mut options = args.from(4);
    while let Some(option) = options.next() {
        if option.eq_ignore_ascii_case(b"incr") {
            update = Update::Increment;
        } else if option.eq_ignore_ascii_case(b"payload") {
            payload = options.next().ok_or(CommandError::new(
                "Invalid payload: Expected an argument, but none provided",
            ))?;
        } else {
            return Err(CommandError::quoting("Unknown argument `", option, "`"));
        }
    }
    let Some(score) = parse_number(args.at(3)).map(|score| score as f32) else {
        // WRONGTYPE takes precedence.
        call.keys.get_as::<Suggestions>(args.at(1))?;
        return Err(CommandError::new("ERR invalid score"));
    };
    let dictionary = call.keys.get_or_create::<Suggestions>(args.at(1))?;
    // Redis ignores a score of 0 and a text of invalid length, but creates the key and replicates the command.
    if score != 0.0
        && let Some(entry) = Suggestion::new(args.at(2), score, payload)
    {
        dictionary.add(entry, update);
    }
    call.reply.integer(dictionary.len() as i64);
    changed(call);
    Ok(())
}

fn delete(call: &mut Call<'_>) -> CommandResult {
    let dictionary = call.keys.get_mut::<Suggestions>(call.args.at(1))?;
    let is_removed = dictionary.is_some_and(|dictionary| dictionary.remove(call.args.at(2)));
    if is_removed {
        changed(call);
    }
    call.reply.integer(is_removed.into());
    Ok(())
}

fn length(call: &mut Call<'_>) -> CommandResult {
    let dictionary = call.keys.get_as::<Suggestions>(call.args.at(1))?;
    call.reply
        .integer(dictionary.map_or(0, Suggestions::len) as i64);
    Ok(())
}

struct GetOptions {
    matching: Matching,
    count: usize,
    trims: bool,
    with_scores: bool,
    with_payloads: bool,
}

impl GetOptions {
    fn parse(args: Args<'_>) -> Result<GetOptions, CommandError> {
        let mut options = GetOptions {
            matching: Matching::Prefix,
            count: COUNT_DEFAULT,
            trims: false,
            with_scores: false,
            with_payloads: false,
        };
        let mut words = args.from(3);
        while let Some(word) = words.next() {
            match word.to_ascii_lowercase().as_slice() {
                b"fuzzy" => options.matching = Matching::Fuzzy,
                b"max" => options.count = parse_count(words.next())?,
                b"trim" => options.trims = true,
                b"withscores" => options.with_scores = true,
                b"withpayloads" => options.with_payloads = true,
                // A hint that does not change Redis's results either.
                b"optimize" => {}
                _ => return Err(CommandError::quoting("Unrecognized argument: ", word, "")),
            }
        }
        Ok(options)
    }
}

/// As in Redis, a fraction is truncated.
fn parse_count(word: Option<&[u8]>) -> Result<usize, CommandError> {
    let word = word.ok_or(CommandError::new(
        "MAX: Expected an argument, but none provided",
    ))?;
    let count = parse_number(word).ok_or(CommandError::new(
        "MAX: Could not convert argument to expected type",
    ))?;
    if !(1.0..=f64::from(u32::MAX)).contains(&count) {
        return Err(CommandError::new("MAX: Value is outside acceptable bounds"));
    }
    Ok(count as usize)
}

fn trim(completions: &mut Vec<Completion<'_>>) {
    if let Some(best) = completions.first().filter(|best| best.score > 0.0) {
        let threshold = f64::from(best.score) / TRIM_DIVISOR;
        completions.retain(|completion| f64::from(completion.score) >= threshold);
    }
}

fn get(call: &mut Call<'_>) -> CommandResult {
    let args = call.args;
    if args.len() > GET_ARGS_MAX {
        return Err(call.command.wrong_arity());
    }
    let prefix = args.at(2);
    if prefix.len() > PREFIX_BYTES_MAX {
        return Err(CommandError::new("Invalid query length"));
    }
    let options = GetOptions::parse(args)?;
    let mut work = work::budget(call);
    let Some(dictionary) = call.keys.get_as::<Suggestions>(args.at(1))? else {
        call.reply.null();
        return Ok(());
    };
    if String::from_utf8_lossy(prefix).chars().count() > PREFIX_CHARACTERS_MAX {
        return Err(CommandError::new("Invalid query"));
    }
    let mut completions =
        dictionary.complete(prefix, options.matching, options.count, &mut work)?;
    if options.trims {
        trim(&mut completions);
    }
    let width = 1 + usize::from(options.with_scores) + usize::from(options.with_payloads);
    call.reply.array(completions.len() * width);
    for Completion { entry, score } in completions {
        call.reply.bulk(entry.text());
        if options.with_scores {
            call.reply.double(score.into());
        }
        if options.with_payloads {
            match entry.payload() {
                Some(payload) => call.reply.bulk(payload),
                None => call.reply.null(),
            }
        }
    }
    Ok(())
}

const READ: Command = Command {
    flags: Flags::MODULE.union(Flags::READONLY),
    acl: Acl::SEARCH,
    keys: &[KeySpec::key(1, KeyFlags::RO_ACCESS)],
    group: Group::Module,
    since: "8.0.0",
    ..Command::DEFAULTS
};

const WRITE: Command = Command {
    flags: Flags::MODULE.union(Flags::WRITE),
    keys: &[KeySpec::key(1, KeyFlags::RW_ACCESS_UPDATE)],
    complexity: "O(log(N)) with N entries",
    ..READ
};

pub static COMMANDS: &[Command] = &[
    Command {
        name: "ft.sugadd",
        arity: -4,
        flags: WRITE.flags.union(Flags::DENYOOM),
        summary: "Adds a string to a suggestion dictionary, or changes its score.",
        args: "key:key string score:double [INCR] [PAYLOAD payload]",
        run: Run::Node(|call| add(&mut call.keys())),
        ..WRITE
    },
    Command {
        name: "ft.sugdel",
        arity: 3,
        summary: "Removes a string from a suggestion dictionary.",
        args: "key:key string",
        run: Run::Keyspace(delete),
        ..WRITE
    },
    Command {
        name: "ft.sugget",
        arity: -3,
        summary: "Returns the best completions of a prefix from a suggestion dictionary.",
        complexity: "O(log(N)+M*log(M)) with N entries, of which M match",
        args: "key:key prefix [FUZZY] [WITHSCORES] [WITHPAYLOADS] [TRIM] [MAX max:integer]",
        run: Run::Keyspace(get),
        ..READ
    },
    Command {
        name: "ft.suglen",
        arity: 2,
        summary: "Returns the number of strings in a suggestion dictionary.",
        complexity: "O(1)",
        args: "key:key",
        run: Run::Keyspace(length),
        ..READ
    },
];

#[cfg(test)]
mod tests {
    use crate::commands::testing::Fixture;

    /// This is not a transcript, because Redis Stack 7.4 can crash after TRIM.
    #[test]
    fn trim_drops_scores_below_a_tenth_of_the_best() {
        let mut fixture = Fixture::new();
        for entry in ["aa 100", "ab 11", "ac 9"] {
            fixture.run(&format!("FT.SUGADD k {entry}"));
        }
        assert_eq!(
            fixture.run("FT.SUGGET k a TRIM"),
            "*2\r\n$2\r\naa\r\n$2\r\nab\r\n"
        );
    }

    #[test]
    fn a_deleted_entry_leaves_no_score_or_payload() {
        let mut fixture = Fixture::new();
        fixture.run("FT.SUGADD k tea 5 PAYLOAD old");
        fixture.run("FT.SUGDEL k tea");
        fixture.run("FT.SUGADD k tea 2 INCR");
        assert_eq!(
            fixture.run("FT.SUGGET k \"\" WITHSCORES WITHPAYLOADS"),
            "*3\r\n$3\r\ntea\r\n$1\r\n1\r\n$-1\r\n"
        );
    }
}
