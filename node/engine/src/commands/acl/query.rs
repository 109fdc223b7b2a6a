//! ACL CAT, DRYRUN, GENPASS and HELP.

use almandine_acl::{Reason, Request};
use almandine_catalog::index::wrong_subcommand_syntax;
use almandine_catalog::{Acl, CommandError, index};

use crate::commands::{CommandResult, NodeCall, table, write_bulks};

/// Default length of a generated password, in bits.
const PASSWORD_BITS: usize = 256;
const PASSWORD_BITS_MAX: i64 = 4096;

pub(super) fn cat(call: &mut NodeCall<'_>) -> CommandResult {
    if call.args.len() > 3 {
        return Err(wrong_subcommand_syntax(call.args));
    }
    let Some(name) = call.args.get(2) else {
        let names = Acl::all().iter_names();
        let names: Vec<String> = names.map(|(name, _)| name.to_ascii_lowercase()).collect();
        write_bulks(&mut call.reply, &names);
        return Ok(());
    };
    let category = Acl::by_name(name);
    let category =
        category.ok_or_else(|| CommandError::quoting("ERR Unknown category '", name, "'"))?;
    let commands = table::index().ids().map(table::entry);
    let names: Vec<&str> = commands
        .filter(|command| command.categories().contains(category))
        .map(|command| command.name)
        .collect();
    write_bulks(&mut call.reply, &names);
    Ok(())
}

/// Checks whether a user may run a command, without running it.
pub(super) fn dryrun(call: &mut NodeCall<'_>) -> CommandResult {
    let (acl, request) = (call.services.accounts().acl(), call.args.tail(3));
    let name = call.args.at(2);
    let user = acl.user(name);
    let user = user.ok_or_else(|| CommandError::quoting("ERR User '", name, "' not found"))?;
    let id = table::index()
        .resolve(request)
        .map_err(|_| CommandError::quoting("ERR Command '", request.at(0), "' not found"))?;
    index::check_arity(table::entry(id), request.len())?;
    let denied = user.check(&Request {
        id,
        args: request,
        db: call.db,
        db_count: call.dbs.count(),
    });
    let Err(denial) = denied else {
        call.reply.ok();
        return Ok(());
    };
    let object = request.get(denial.arg_index).unwrap_or_default();
    let (before, object, after): (&str, &[u8], &str) = match denial.reason {
        Reason::Command => ("run the '", table::entry(id).name.as_bytes(), "' command"),
        Reason::Key => ("access the '", object, "' key"),
        Reason::Channel => ("access the '", object, "' channel"),
        Reason::Database => ("access database ", object, ""),
    };
    let parts: [&[u8]; 6] = [
        b"User ",
        name,
        b" has no permissions to ",
        before.as_bytes(),
        object,
        after.as_bytes(),
    ];
    call.reply.bulk(&parts.concat());
    Ok(())
}

/// Generates a cryptographically random password in hex.
pub(super) fn genpass(call: &mut NodeCall<'_>) -> CommandResult {
    let bits = match call.args.len() {
        2 => PASSWORD_BITS,
        3 => match call.args.integer(2)? {
            bits @ 1..=PASSWORD_BITS_MAX => bits as usize,
            _ => {
                return Err(CommandError::text(format!(
                    "ERR ACL GENPASS argument must be the number of bits for the output password, a positive number up to \
                     {PASSWORD_BITS_MAX}"
                )));
            }
        },
        _ => return Err(wrong_subcommand_syntax(call.args)),
    };
    let digits = bits.div_ceil(4);
    let mut bytes = vec![0; digits.div_ceil(2)];
    getrandom::fill(&mut bytes).map_err(|error| {
        CommandError::text(format!(
            "ERR cannot get random bytes from the operating system: {error}"
        ))
    })?;
    let text: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    call.reply.bulk(&text.as_bytes()[..digits]);
    Ok(())
}
