//! Shebang lines, such as `#!lua name=library flags=no-writes,allow-stale`.

use almandine_catalog::Fault;
use almandine_catalog::params::conf;

bitflags::bitflags! {
    /// Flags declared by a script or function.
    #[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
    pub struct ProgramFlags: u8 {
        /// Never writes, so it may run where writes are rejected.
        const NO_WRITES = 1 << 0;
        /// May run when memory is over `maxmemory`.
        const ALLOW_OOM = 1 << 1;
        /// May run on a replica that is disconnected from its primary.
        const ALLOW_STALE = 1 << 2;
        /// Must not run in cluster mode.
        const NO_CLUSTER = 1 << 3;
        /// May access keys in several slots.
        const ALLOW_CROSS_SLOT = 1 << 4;
        /// The script has no shebang, so each command that it calls is checked individually.
        const UNDECLARED = 1 << 5;
    }
}

/// Flag names as written in scripts.
const NAMES: [(&[u8], ProgramFlags); 5] = [
    (b"no-writes", ProgramFlags::NO_WRITES),
    (b"allow-oom", ProgramFlags::ALLOW_OOM),
    (b"allow-stale", ProgramFlags::ALLOW_STALE),
    (b"no-cluster", ProgramFlags::NO_CLUSTER),
    (b"allow-cross-slot-keys", ProgramFlags::ALLOW_CROSS_SLOT),
];

impl ProgramFlags {
    /// Looks up a flag by name.
    pub fn named(name: &[u8]) -> Option<ProgramFlags> {
        let found = NAMES.iter().find(|(known, _)| *known == name);
        found.map(|(_, flag)| *flag)
    }
}

/// Splits `source` into the words of its first line and the rest. The rest keeps the newline, so line numbers are
/// preserved.
pub(super) fn first_line(source: &[u8]) -> Option<(Vec<Vec<u8>>, &[u8])> {
    let end = source.iter().position(|byte| *byte == b'\n')?;
    let words = conf::split(&source[..end]).unwrap_or_default();
    Some((words, &source[end..]))
}

/// Returns the flags and the Lua body of a script.
///
/// # Errors
/// Fails if the shebang is invalid.
pub fn of_script(source: &[u8]) -> Result<(ProgramFlags, &[u8]), Fault> {
    if !source.starts_with(b"#!") {
        return Ok((ProgramFlags::UNDECLARED, source));
    }
    let Some((words, body)) = first_line(source) else {
        return Err(Fault::new("ERR Invalid script shebang"));
    };
    let Some((engine, options)) = words.split_first() else {
        return Err(Fault::new("ERR Invalid engine in script shebang"));
    };
    if engine != b"#!lua" {
        return Err(Fault::quoting(
            "ERR Unexpected engine in script shebang: ",
            engine,
            "",
        ));
    }
    let mut flags = ProgramFlags::empty();
    for option in options {
        let Some(names) = option.strip_prefix(b"flags=") else {
            return Err(Fault::quoting(
                "ERR Unknown lua shebang option: ",
                option,
                "",
            ));
        };
        for name in names
            .split(|byte| *byte == b',')
            .filter(|_| !names.is_empty())
        {
            flags |= ProgramFlags::named(name).ok_or_else(|| {
                Fault::quoting("ERR Unexpected flag in script shebang: ", name, "")
            })?;
        }
    }
    Ok((flags, body))
}
