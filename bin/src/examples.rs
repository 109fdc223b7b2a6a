//! The examples at the end of each subcommand's help.

use clap::Command;

/// Each line starts with the name of its subcommand.
const EXAMPLES: &str = "\
status --node db1:6379
status --node db1:6379 --wait 60
probe --node db1:6379 --wait 60
probe --http http://127.0.0.1:8080/readyz
top --node db1:6379 --hot-keys
history --node db1:6379
verify --node db1:6379
import --from old:6379 --node db1:6379 --dry-run
failover --node db1:6379 --to db2:6379
scale --node db1:6379 --shards 4 --dry-run
rebalance --node db1:6379
drain db3:6379 --node db1:6379
drain db3:6379 --node db1:6379 --undo
remove db5:6379 db6:6379 --node db1:6379 --shards 2
recover --node db1:6379 --dry-run
repair --node db1:6379 --dry-run
database list --node db1:6379
database set 2 --maxmemory 2gb --maxmemory-policy allkeys-lru --node db1:6379
database whole 1 2 --node db1:6379
database sharded 1 --node db1:6379
database move 2 --to db3:6379 --node db1:6379
standby follow --node west1:6379 --from east1:6379
standby switch --node west1:6379
standby promote --node west1:6379 --dry-run
standby detach --node west1:6379 --dry-run
quarantine list --node db1:6379
quarantine show --all --node db1:6379
quarantine apply --all --node db1:6379 --dry-run
quarantine export --all --to lost-writes --node db1:6379
quarantine drop --all --node db1:6379
backup /backups/monday --node db1:6379
backup /backups/recording --follow --node db1:6379
restore /backups/monday --node db1:6379
restore /backups/monday --db 3 --flush --node db1:6379
restore a.rdb b.rdb --replace --node db1:6379
cli --node db1:6379 GET visits
check almandine.conf
check /var/lib/almandine
dev
dev --cluster
drill
drill --endpoint
man --dir man1
completions bash";

pub(crate) fn add(command: Command) -> Command {
    add_below(command, "")
}

/// `path` has the names of `command` and its parents, each followed by a space.
fn add_below(command: Command, path: &str) -> Command {
    command.mut_subcommands(|subcommand| {
        let path = format!("{path}{} ", subcommand.get_name());
        let subcommand = add_below(subcommand, &path);
        let is_own = |line: &&str| line.starts_with(&path) || *line == path.trim_end();
        let own = EXAMPLES.lines().filter(is_own);
        let lines = String::from_iter(own.map(|line| format!("\n  almandine {line}")));
        if lines.is_empty() {
            return subcommand;
        }
        let notes = subcommand.get_after_help().map(|it| format!("{it}\n\n"));
        subcommand.after_help(format!("{}Examples:{lines}", notes.unwrap_or_default()))
    })
}

#[cfg(test)]
mod tests {
    #[test]
    fn every_example_is_accepted() {
        for line in super::EXAMPLES.lines() {
            let words = ["almandine"].into_iter().chain(line.split(' '));
            let parsed = crate::cli::command_without_file().try_get_matches_from(words);
            parsed.unwrap_or_else(|error| panic!("{line}: {error}"));
        }
    }
}
