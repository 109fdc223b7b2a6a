//! Selects what may be recorded of a request. A command that is not named here has no arguments in the log.

use almandine_catalog::params::Params;
use almandine_catalog::{Args, Command, Handlers, index, keys};

use crate::record::text;

/// The arguments and keys of one record end after this many bytes, so that it fits into a syslog message.
pub(crate) const BYTES_MAX: usize = 2048;
const REDACTED: &[u8] = b"(redacted)";

/// Visits the arguments that follow the command's name, and that are neither secrets nor values.
pub(crate) fn for_each_safe(name: &str, args: Args<'_>, visit: &mut dyn FnMut(&[u8])) {
    let count = match name {
        "acl|setuser" | "acl|setrole" => {
            return args.from(2).enumerate().for_each(|(i, word)| match word {
                [sign @ (b'>' | b'<' | b'#' | b'!'), ..] if i > 0 => {
                    visit(&[&[*sign], REDACTED].concat());
                }
                word => visit(word),
            });
        }
        "config|set" => return parameters(args, visit),
        "cluster|settings" => return settings(args, visit),
        "acl|dryrun" | "acl|log" | "acl|getuser" | "acl|getrole" | "cluster|sitelink" | "debug"
        | "function|delete" | "replconf" | "sentinel|set" => 1,
        "migrate" => 2,
        "acl|deluser" | "acl|delrole" | "client|kill" | "client|pause" | "client|unblock"
        | "config|get" | "failover" | "flushall" | "flushdb" | "ft.dropindex" | "replicaof"
        | "secondaryof" | "sentinel|failover" | "shutdown" | "slaveof" | "swapdb" | "trimslots" => {
            usize::MAX
        }
        _ if name.starts_with("cluster|") => usize::MAX,
        _ => 0,
    };
    let first = 1 + usize::from(name.contains('|'));
    args.from(first).take(count).for_each(visit);
}

fn parameters(args: Args<'_>, visit: &mut dyn FnMut(&[u8])) {
    for at in (3..args.len()).step_by(2) {
        if let Some((param, _)) = Params::find(args.at(at - 1)) {
            visit(param.name.as_bytes());
            visit(if param.is_secret {
                REDACTED
            } else {
                args.at(at)
            });
        }
    }
}

/// Returns the request inside CLUSTER SETTINGS, and the command's name if it has a subcommand.
fn nested(args: Args<'_>) -> (Args<'_>, String) {
    let inner = args.tail(2 + usize::from(args.len() > 3 && args.is(2, "local")));
    let words = Vec::from_iter(inner.from(0).take(2).map(text));
    (inner, words.join("|").to_ascii_lowercase())
}

fn settings(args: Args<'_>, visit: &mut dyn FnMut(&[u8])) {
    let (inner, name) = nested(args);
    let shown = match args.is(2, "unset") {
        true => usize::MAX,
        false => args.len() - inner.len(),
    };
    args.from(2).take(shown).for_each(&mut *visit);
    // The name of a nested CLUSTER SETTINGS must not lead to recursion.
    if ["acl|", "config|", "function|"]
        .iter()
        .any(|it| name.starts_with(it))
    {
        for_each_safe(&name, inner, visit);
    }
}

pub(crate) fn for_each_key(
    command: &Command<impl Handlers>,
    args: Args<'_>,
    mut visit: impl FnMut(&[u8]),
) {
    if index::check_arity(command, args.len()).is_err() {
        return;
    }
    // A request whose keys cannot be found has been rejected.
    let _ = keys::for_each(command, args, |key| {
        args.get(key.at).into_iter().for_each(&mut visit);
    });
}

/// Describes a successful request for the history, with the names of parameters and users but not their settings.
pub fn summary(name: &str, args: Args<'_>) -> String {
    const WORDS_MAX: usize = 8;
    let (args, name) = match name {
        "cluster|settings" if !args.is(2, "unset") && !args.is(2, "propagate") => nested(args),
        name => (args, name.to_owned()),
    };
    let mut words = Vec::new();
    for_each_safe(&name, args, &mut |word| words.push(text(word)));
    let (step, count) = match name.as_str() {
        "config|set" => (2, WORDS_MAX),
        "acl|setuser" | "acl|setrole" => (1, 1),
        _ => (1, WORDS_MAX),
    };
    let mut line = name.replace('|', " ").to_ascii_uppercase();
    for word in words.iter().step_by(step).take(count) {
        line.extend([" ", word]);
    }
    text(line.as_bytes())
}

#[cfg(test)]
mod tests {
    use almandine_catalog::OwnedRequest;

    use super::*;

    #[test]
    fn secrets_and_values_are_left_out() {
        for (name, request, recorded, summarized) in [
            (
                "acl|setuser",
                "acl setuser >a on >s <s #s !s +get",
                ">a on >(redacted) <(redacted) #(redacted) !(redacted) +get",
                "ACL SETUSER >a",
            ),
            (
                "config|set",
                "config set HZ 5 masterauth s",
                "hz 5 masterauth (redacted)",
                "CONFIG SET hz masterauth",
            ),
            (
                "cluster|settings",
                "cluster settings local config set requirepass s",
                "local config set requirepass (redacted)",
                "CONFIG SET requirepass",
            ),
            (
                "cluster|settings",
                "cluster settings acl setuser a >s",
                "acl setuser a >(redacted)",
                "ACL SETUSER a",
            ),
            (
                "cluster|settings",
                "cluster settings function load s",
                "function load",
                "FUNCTION LOAD",
            ),
            (
                "cluster|settings",
                "cluster settings unset user a",
                "unset user a",
                "CLUSTER SETTINGS unset user a",
            ),
            (
                "cluster|standby",
                "cluster standby promote",
                "promote",
                "CLUSTER STANDBY promote",
            ),
            ("migrate", "migrate h 1 k 0 5 auth s", "h 1", "MIGRATE h 1"),
            ("acl|dryrun", "acl dryrun a set k s", "a", "ACL DRYRUN a"),
            ("set", "set k s", "", "SET"),
        ] {
            let words = Vec::from_iter(request.split(' ').map(str::as_bytes));
            let (request, mut words) = (OwnedRequest::new(words.into_iter()), Vec::new());
            for_each_safe(name, request.args(), &mut |word| words.push(text(word)));
            assert_eq!(words.join(" "), recorded);
            assert_eq!(summary(name, request.args()), summarized);
        }
    }
}
