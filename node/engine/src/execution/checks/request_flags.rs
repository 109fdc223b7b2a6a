//! The flags that decide whether a request may run: those of its command, adjusted by the flags that a script
//! declares. EXEC is also checked against each queued request.

use almandine_catalog::{Args, Flags};

use crate::clients::session::Session;
use crate::commands::{Command, table};
use crate::scripting::Scripting;
use crate::scripting::flags::{ScriptFlags, parse_script};
use crate::scripting::scripts::parse_digest;

impl Scripting {
    /// Returns the flags of one request, whose arity has been checked.
    #[inline]
    pub(in crate::execution) fn request_flags(&self, command: &Command, args: Args<'_>) -> Flags {
        match command.flags.contains(Flags::SCRIPT_RUNNER) {
            true => self.script_flags(command, args),
            false => command.flags,
        }
    }

    #[inline(never)]
    fn script_flags(&self, command: &Command, args: Args<'_>) -> Flags {
        let (script, scripting) = (args.at(1), &self);
        let declared = match command.name {
            "eval" | "eval_ro" => parse_script(script).ok().map(|(flags, _)| flags),
            "evalsha" | "evalsha_ro" => {
                parse_digest(script).and_then(|digest| scripting.scripts.flags(&digest))
            }
            _ => scripting
                .functions
                .function(script)
                .map(|function| function.flags),
        };
        // The handler rejects a script that is unknown or invalid.
        declared
            .unwrap_or(ScriptFlags::UNDECLARED)
            .apply_to(command.flags)
    }

    /// Whether the request, or for EXEC any queued request, has one of `flags`.
    #[inline]
    pub(in crate::execution) fn has_any_flag(
        &self,
        command: &Command,
        args: Args<'_>,
        session: &Session,
        flags: Flags,
    ) -> bool {
        self.any_request(command, args, session, |own| own.intersects(flags))
    }

    /// Whether the request, or for EXEC any queued request, lacks `flag`.
    #[cold]
    pub(super) fn lacks_flag(
        &self,
        command: &Command,
        args: Args<'_>,
        session: &Session,
        flag: Flags,
    ) -> bool {
        self.any_request(command, args, session, |own| !own.contains(flag))
    }

    #[inline]
    fn any_request(
        &self,
        command: &Command,
        args: Args<'_>,
        session: &Session,
        is_match: impl Fn(Flags) -> bool,
    ) -> bool {
        is_match(self.request_flags(command, args))
            || (command.runs_transaction()
                && session
                    .transaction
                    .iter()
                    .flat_map(|transaction| &transaction.queued)
                    .any(|queued| {
                        is_match(self.request_flags(table::entry(queued.id), queued.request.args()))
                    }))
    }
}
