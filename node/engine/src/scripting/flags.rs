//! Shebang lines, such as `#!lua name=library flags=no-writes,allow-stale`.

use almandine_catalog::params::conf;
use almandine_catalog::{CommandError, Flags};

bitflags::bitflags! {
    /// Flags declared by a script or function.
    #[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
    pub struct ScriptFlags: u8 {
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
const NAMES: [(&[u8], ScriptFlags); 5] = [
    (b"no-writes", ScriptFlags::NO_WRITES),
    (b"allow-oom", ScriptFlags::ALLOW_OOM),
    (b"allow-stale", ScriptFlags::ALLOW_STALE),
    (b"no-cluster", ScriptFlags::NO_CLUSTER),
    (b"allow-cross-slot-keys", ScriptFlags::ALLOW_CROSS_SLOT),
];

impl ScriptFlags {
    /// Looks up a flag by name.
    pub fn named(name: &[u8]) -> Option<ScriptFlags> {
        let found = NAMES.iter().find(|(known, _)| *known == name);
        found.map(|(_, flag)| *flag)
    }

    /// Adjusts the flags of the command that runs the script.
    pub fn apply_to(self, mut flags: Flags) -> Flags {
        if !self.contains(Self::UNDECLARED) {
            flags.remove(Flags::MAY_REPLICATE);
            flags.set(Flags::WRITE, !self.contains(Self::NO_WRITES));
            flags.set(
                Flags::DENYOOM,
                !self.intersects(Self::NO_WRITES | Self::ALLOW_OOM),
            );
            flags.set(Flags::STALE, self.contains(Self::ALLOW_STALE));
        }
        flags
    }

    /// Whether all keys of the script must be in one slot, in cluster mode.
    pub fn needs_single_slot(self) -> bool {
        !self.intersects(Self::UNDECLARED | Self::ALLOW_CROSS_SLOT)
    }
}

/// Splits `source` into the words of its first line and the rest. The rest keeps the newline, so line numbers are
/// preserved.
pub(super) fn split_shebang(source: &[u8]) -> Option<(Vec<Vec<u8>>, &[u8])> {
    let end = source.iter().position(|byte| *byte == b'\n')?;
    let words = conf::split(&source[..end]).unwrap_or_default();
    Some((words, &source[end..]))
}

/// Returns the flags and the Lua body of a script.
///
/// # Errors
/// Fails if the shebang is invalid.
pub fn parse_script(source: &[u8]) -> Result<(ScriptFlags, &[u8]), CommandError> {
    if !source.starts_with(b"#!") {
        return Ok((ScriptFlags::UNDECLARED, source));
    }
    let Some((words, body)) = split_shebang(source) else {
        return Err(CommandError::new("ERR Invalid script shebang"));
    };
    let Some((engine, options)) = words.split_first() else {
        return Err(CommandError::new("ERR Invalid engine in script shebang"));
    };
    if engine != b"#!lua" {
        return Err(CommandError::quoting(
            "ERR Unexpected engine in script shebang: ",
            engine,
            "",
        ));
    }
    let mut flags = ScriptFlags::empty();
    for option in options {
        let Some(names) = option.strip_prefix(b"flags=") else {
            return Err(CommandError::quoting(
                "ERR Unknown lua shebang option: ",
                option,
                "",
            ));
        };
        for name in names
            .split(|byte| *byte == b',')
            .filter(|_| !names.is_empty())
        {
            flags |= ScriptFlags::named(name).ok_or_else(|| {
                CommandError::quoting("ERR Unexpected flag in script shebang: ", name, "")
            })?;
        }
    }
    Ok((flags, body))
}
