//! Commands of Redis, Valkey and their modules that Almandine lacks. A rule may name one, and has no effect.
//!
//! Any other unknown name stays an error, because a misspelled denial would leave its command allowed.

const COMMANDS: &[&str] = &[
    "cluster|syncslots",
    "module|load",
    "module|loadex",
    "module|unload",
    // Redis 6.
    "host:",
    "post",
    "stralgo",
    // Modules.
    "_ft.config",
    "_ft.cursor",
    "_ft.debug",
    "bf.load",
    "ft._debug",
    "ft.add",
    "ft.debug",
    "ft.del",
    "ft.drop",
    "ft.get",
    "ft.mget",
    "ft.safeadd",
    "ft.synadd",
    "tfcall",
    "tfcallasync",
    "tfunction",
];

/// Prefixes that no command of ours has.
const FAMILIES: &[&str] = &["graph.", "rg.", "search.", "timeseries."];

/// Returns whether the lowercase `name` is such a command, or a subcommand of one.
pub(super) fn is_absent(name: &str) -> bool {
    let command = name.split_once('|').map_or(name, |(command, _)| command);
    let is_listed = COMMANDS.contains(&name)
        || COMMANDS.contains(&command)
        || FAMILIES.iter().any(|prefix| name.starts_with(prefix));
    // The name is written to files without quotes.
    is_listed && (name.bytes()).all(|byte| byte.is_ascii_alphanumeric() || b"|._-:".contains(&byte))
}

#[cfg(test)]
mod tests {
    use almandine_engine::commands::table;

    use super::is_absent;

    #[test]
    fn no_supported_command_is_listed() {
        let index = table::index();
        for id in index.ids() {
            assert!(!is_absent(index[id].name), "{}", index[id].name);
        }
    }
}
