//! The label queries of time series. In a cluster they reach the shards in the same way as a search.

use std::time::{Duration, Instant};

use almandine_catalog::{Acl, Cause, CommandError, Flags, Group};
use almandine_cluster::slot::SlotSet;
use almandine_datatypes::label_query::{Ceiling, Query};
use almandine_datatypes::work::check_overflow;
use almandine_protocol::Reply;
use almandine_search::{Chunks, Error, Task};

use super::peers::Peers;
use super::{BYTES_MAX, WORDS_MAX, queries};
use crate::clients::reply_limit::ReplyLimit;
use crate::cluster::label_query::{LabelRequest, decode_matches};
use crate::cluster::search::Subject;
use crate::commands::{Command, CommandResult, NodeCall, Run};

const NOT_AT_TOP_LEVEL: CommandError =
    CommandError::new("ERR In a cluster, label queries are not allowed in a transaction or script");

fn run(call: &mut NodeCall<'_>) -> CommandResult {
    if call.args.len() > WORDS_MAX || call.args.from(1).map(<[u8]>::len).sum::<usize>() > BYTES_MAX
    {
        return Err(CommandError::text(format!(
            "ERR A label query is limited to {WORDS_MAX} arguments and {BYTES_MAX} bytes"
        )));
    }
    let words = Vec::from_iter(call.args.from(1));
    let mut query = Query::parse(call.command.name, &words)?;
    // A standalone node cannot be failed over.
    let member = call.cluster.cluster_view();
    let stall_timeout = member.map_or(0, |_| call.params.cluster_stall_timeout);
    let reply_bytes = call.reply.available();
    let sample_bytes = match query.is_grouped() {
        true => {
            reply_bytes.max(ReplyLimit::of(call.params, call.session).sample_bytes(call.params))
        }
        false => reply_bytes,
    };
    let ceiling = Ceiling::new(stall_timeout, sample_bytes);
    let (user, db) = (call.session.login.user().clone(), call.db);
    let may_read = move |key: &[u8]| user.is_unrestricted() || user.may_read_in(db, key);
    if !call.cluster.is_cluster() {
        let matches = query.read(&mut call.dbs[db], &|_| true, ceiling)?;
        return query.write(matches, &may_read, &mut call.reply);
    }
    let peers = peers(call)?;
    let request = LabelRequest::new(db, call.command.name, &words);
    let version = call.reply.version();
    let timeout = Duration::from_millis(call.params.search_timeout);
    let deadline = Instant::now()
        .checked_add(timeout)
        .filter(|_| !timeout.is_zero());
    let task = Task::new(Box::pin(async move {
        let subject = |slots: SlotSet| Subject::Labels {
            slots,
            request: request.clone(),
        };
        let answers = peers.gather(subject, deadline).await?;
        let mut out = Vec::new();
        let reply = &mut Reply::new(&mut out, version).limited_to(reply_bytes);
        combine(&request, answers, &may_read, reply, ceiling)
            .map_err(|error| Error::Cluster(String::from_utf8_lossy(error.text_bytes()).into()))?;
        Ok(vec![out])
    }));
    queries::complete(call, task)
}

fn peers(call: &NodeCall<'_>) -> Result<Peers, CommandError> {
    if call.in_exec {
        return Err(NOT_AT_TOP_LEVEL);
    }
    Peers::new(&call.registries.search, call.services.effects())
        .ok_or(Cause::ClusterDown.error("The cluster is down"))
}

fn combine(
    request: &LabelRequest,
    answers: Vec<Chunks>,
    may_read: &dyn Fn(&[u8]) -> bool,
    reply: &mut Reply<'_>,
    mut ceiling: Ceiling,
) -> CommandResult {
    let mut matches = Vec::new();
    for answer in answers.into_iter().flatten() {
        for series in decode_matches(&answer)? {
            ceiling.admit(&series)?;
            matches.push(series);
        }
    }
    let words = request.words();
    let query = Query::parse(&request.command, &words)?;
    query.write(matches, may_read, reply)?;
    check_overflow(reply)
}

const QUERYINDEX: Command = Command {
    name: "ts.queryindex",
    arity: -2,
    flags: Flags::MODULE.union(Flags::READONLY),
    acl: Acl::TIMESERIES,
    group: Group::Module,
    since: "8.0.0",
    summary: "Lists the keys of the time series whose labels match.",
    complexity: "O(N log N) with N series that match the narrowest filter",
    args: "expression...",
    run: Run::Node(run),
    ..Command::DEFAULTS
};

const MRANGE: Command = Command {
    name: "ts.mrange",
    arity: -4,
    summary: "Returns a range of samples from each time series whose labels match.",
    complexity: "O(N log N) with N matching series and samples",
    args: "from to [option...] FILTER expression... [grouping=(GROUPBY label REDUCE reducer)]",
    ..QUERYINDEX
};

pub(in crate::commands) static COMMANDS: &[Command] = &[
    QUERYINDEX,
    Command {
        name: "ts.querylabels",
        since: "8.10.0",
        summary: "Lists the label names of time series, or the values of one label.",
        args: "subject=<LABELS|VALUES label> [FILTER expression...]",
        ..QUERYINDEX
    },
    Command {
        name: "ts.mget",
        arity: -3,
        summary: "Returns the newest sample of each time series whose labels match.",
        args: "[LATEST] [labels=<WITHLABELS|SELECTED_LABELS label...>] FILTER expression...",
        ..QUERYINDEX
    },
    MRANGE,
    Command {
        name: "ts.mrevrange",
        summary: "Returns a range of samples, newest first, from each time series whose labels match.",
        ..MRANGE
    },
];
