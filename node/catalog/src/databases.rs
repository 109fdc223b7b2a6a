//! Determines which databases a request accesses, for ACL checks.
//!
//! Most commands use the selected database. The exceptions declare a [`DatabaseSpec`].

use almandine_protocol::number;

use crate::{Acl, Args, Command, Flags, Handlers, keys};

/// How a command specifies the databases it accesses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DatabaseSpec {
    /// Uses the selected database, if any.
    Selected,
    /// Selects the database given by the first argument.
    Selects,
    /// Uses the databases given by the first two arguments.
    Pair,
    /// Uses all databases.
    All,
    /// The selected database is the source, and the second argument is the target.
    TargetArgument,
    /// The selected database is the source, and a DB option after two keys is the target.
    TargetOption,
}

/// A database that a request accesses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Database {
    /// The client's selected database.
    Selected,
    /// All databases.
    All,
    /// A database given by an argument.
    Named {
        /// Argument index.
        at: usize,
        /// Database number.
        number: u32,
    },
}

/// Calls `visit` for each database accessed. The arity must be valid. Unparsable numbers are skipped, for the handler
/// to reject.
pub fn for_each<H: Handlers>(
    command: &Command<H>,
    args: Args<'_>,
    mut visit: impl FnMut(Database),
) {
    let named = |at: usize| {
        let number = args.get(at).and_then(number::parse_i64);
        let number = number.and_then(|number| u32::try_from(number).ok());
        number.map(|number| Database::Named { at, number })
    };
    match command.databases {
        DatabaseSpec::Selects => named(1).into_iter().for_each(visit),
        DatabaseSpec::Pair => [1, 2].into_iter().filter_map(named).for_each(visit),
        DatabaseSpec::All => visit(Database::All),
        DatabaseSpec::TargetArgument => {
            visit(Database::Selected);
            named(2).into_iter().for_each(visit);
        }
        DatabaseSpec::TargetOption => {
            visit(Database::Selected);
            let options = (3..args.len()).filter(|i| args.is(*i, "db"));
            options.filter_map(|i| named(i + 1)).for_each(visit);
        }
        DatabaseSpec::Selected if accesses_keyspace(command) => visit(Database::Selected),
        DatabaseSpec::Selected => {}
    }
}

/// Returns whether the command accesses the keyspace.
fn accesses_keyspace<H: Handlers>(command: &Command<H>) -> bool {
    const DATA_ACCESS: Flags = Flags::READONLY.union(Flags::WRITE);
    command.flags.intersects(DATA_ACCESS)
        || command.categories().contains(Acl::KEYSPACE)
        || keys::has_keys(command)
}

/// Whether the command reads or deletes all keys of the selected database, as DBSIZE does.
pub fn covers_selected<H: Handlers>(command: &Command<H>) -> bool {
    command.keys.is_empty()
        && command.databases == DatabaseSpec::Selected
        && command.categories().contains(Acl::KEYSPACE)
        && command.flags.intersects(Flags::READONLY | Flags::WRITE)
}

/// Returns the database into which MOVE or `COPY ... DB` writes, and the position of the key there.
pub fn destination(args: Args<'_>) -> Option<(usize, usize)> {
    let (db_at, key_at) = if args.is(0, "move") {
        (2, 1)
    } else if args.is(0, "copy") {
        ((3..args.len()).rfind(|&at| args.is(at, "db"))? + 1, 2)
    } else {
        return None;
    };
    Some((str::from_utf8(args.get(db_at)?).ok()?.parse().ok()?, key_at))
}

#[cfg(test)]
mod tests {
    use almandine_protocol::Span;

    use super::*;
    use crate::Run;

    fn accessed(databases: DatabaseSpec, flags: Flags, line: &str) -> Vec<Database> {
        let command = Command::<()> {
            databases,
            flags,
            run: Run::Keyspace(()),
            ..Command::DEFAULTS
        };
        let (mut buffer, mut spans) = (Vec::new(), Vec::new());
        for word in line.split(' ') {
            let start = buffer.len() as u32;
            buffer.extend_from_slice(word.as_bytes());
            let end = buffer.len() as u32;
            spans.push(Span { start, end });
        }
        let mut found = Vec::new();
        for_each(&command, Args::new(&buffer, &spans), |database| {
            found.push(database);
        });
        found
    }

    #[test]
    fn visits_every_accessed_database() {
        let named = |at, number| Database::Named { at, number };
        let write = Flags::WRITE;
        assert_eq!(
            accessed(DatabaseSpec::Selects, Flags::empty(), "select 3"),
            [named(1, 3)]
        );
        assert_eq!(
            accessed(DatabaseSpec::Selects, Flags::empty(), "select x"),
            []
        );
        assert_eq!(
            accessed(DatabaseSpec::Pair, write, "swapdb 3 4"),
            [named(1, 3), named(2, 4)]
        );
        assert_eq!(
            accessed(
                DatabaseSpec::TargetOption,
                write,
                "copy a b DB 1 REPLACE db 2"
            ),
            [Database::Selected, named(4, 1), named(7, 2)]
        );
        assert_eq!(
            accessed(DatabaseSpec::All, write, "flushall"),
            [Database::All]
        );
        assert_eq!(
            accessed(DatabaseSpec::Selected, Flags::READONLY, "dbsize"),
            [Database::Selected]
        );
        assert_eq!(accessed(DatabaseSpec::Selected, Flags::empty(), "ping"), []);
    }
}
