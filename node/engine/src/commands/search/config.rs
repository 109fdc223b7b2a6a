//! FT.CONFIG: the `search-*` parameters under their names in Redis Stack.

use almandine_catalog::params::Params;
use almandine_catalog::{CommandError, OwnedRequest};
use almandine_protocol::Version;

use crate::commands::settings::{self, rights};
use crate::commands::{CommandResult, NodeCall, config};

const OPTIONS: [(&str, &str); 8] = [
    ("MINPREFIX", "search-min-prefix"),
    ("MAXSEARCHRESULTS", "search-max-search-results"),
    ("MAXAGGREGATERESULTS", "search-max-aggregate-results"),
    ("MAXEXPANSIONS", "search-max-prefix-expansions"),
    ("MAXPREFIXEXPANSIONS", "search-max-prefix-expansions"),
    ("TIMEOUT", "search-timeout"),
    ("ON_TIMEOUT", "search-on-timeout"),
    ("DEFAULT_DIALECT", "search-default-dialect"),
];

pub(super) fn run(call: &mut NodeCall<'_>) -> CommandResult {
    match call.args.len() {
        3 if call.args.is(1, "get") => get(call),
        4 if call.args.is(1, "set") => set(call),
        _ => Err(CommandError::SYNTAX),
    }
}

fn get(call: &mut NodeCall<'_>) -> CommandResult {
    let wanted = call.args.at(2);
    let params = call.services.latest_params();
    let options = OPTIONS
        .iter()
        .filter(|(option, _)| wanted == b"*" || wanted.eq_ignore_ascii_case(option.as_bytes()));
    let found = Vec::from_iter(
        options.filter_map(|(option, name)| Some((option, Params::find(name.as_bytes())?.0))),
    );
    match call.reply.version() {
        Version::Resp2 => call.reply.array(found.len()),
        Version::Resp3 => call.reply.map(found.len()),
    }
    for (option, param) in found {
        if call.reply.version() == Version::Resp2 {
            call.reply.array(2);
        }
        call.reply.simple(option);
        call.reply.bulk(&param.get(&params));
    }
    Ok(())
}

fn set(call: &mut NodeCall<'_>) -> CommandResult {
    rights::require(call, &["config|set"])?;
    let known = OPTIONS
        .iter()
        .find(|(option, _)| call.args.at(2).eq_ignore_ascii_case(option.as_bytes()));
    let (_, name) = known.ok_or(CommandError::new("Invalid option"))?;
    let request = OwnedRequest::new(
        [
            b"CONFIG".as_slice(),
            b"SET",
            name.as_bytes(),
            call.args.at(3),
        ]
        .into_iter(),
    );
    // An application sets the dialect once, and its queries must keep their meaning on every member.
    if call.cluster.topology().is_some() {
        return settings::change(call, "config|set", request.args());
    }
    let chosen = config::parse_assignments(call, request.args())?;
    config::assign(call, &chosen, config::Occasion::Request)?;
    call.reply.ok();
    Ok(())
}
