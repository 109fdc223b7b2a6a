//! VSIM. A long search runs in slices so that other clients are served in between; the handler is rerun for each slice.

#[cfg(test)]
mod tests;

use almandine_catalog::{Args, CommandError, Flags, Group, KeyFlags, KeySpec};
use almandine_datatypes::vector::filter::{Filter, Verdict};
use almandine_datatypes::vector::{
    count, similarity, vector, wrong_dimensions, wrong_input_dimensions,
};
use almandine_datatypes::work::SAMPLES;
use almandine_protocol::{Reply, Version, number};
use almandine_storage::primitives::work::{BASE, Exhausted, FACTOR};
use almandine_storage::types::vector::Search;
use almandine_storage::{ValueRef, VectorSet};

use crate::commands::{Command, CommandResult, NodeCall, Run};
use crate::registries::wait::Wait;

/// Default number of results.
const DEFAULT_COUNT: usize = 10;
/// Default EF (exploration factor): the minimum number of candidates compared.
const EF_DEFAULT: usize = 100;
const EF_MAX: usize = 1_000_000;
/// Default FILTER-EF per requested result: the number of elements whose neighbours are tested against the filter.
const FILTER_EF_FACTOR: usize = 100;
/// Work budget of the first slice, in bytes examined. It takes a few milliseconds and suffices for typical searches.
const FIRST_SLICE: usize = 32 << 20;
/// Work budget of each later slice.
const NEXT_SLICE: usize = 8 << 20;
/// Bytes examined per step of the work limit.
const BYTES_PER_STEP: usize = 8;

/// The options of VSIM.
struct Options<'a> {
    count: usize,
    /// EPSILON: results must have a similarity of at least `1 - epsilon`. Similarity is `1 - distance / 2`.
    epsilon: f64,
    ef: usize,
    filter: Option<Filter<'a>>,
    filter_ef: Option<usize>,
    with_scores: bool,
    with_attributes: bool,
    /// TRUTH: compare every element instead of using the graph.
    is_exact: bool,
}

impl<'a> Options<'a> {
    fn parse(args: Args<'a>, mut i: usize) -> Result<Self, CommandError> {
        let mut options = Options {
            count: DEFAULT_COUNT,
            epsilon: 2.0,
            ef: EF_DEFAULT,
            filter: None,
            filter_ef: None,
            with_scores: false,
            with_attributes: false,
            is_exact: false,
        };
        while i < args.len() {
            let has_value = i + 1 < args.len();
            if args.is(i, "withscores") {
                options.with_scores = true;
            } else if args.is(i, "withattribs") {
                options.with_attributes = true;
            } else if args.is(i, "truth") {
                options.is_exact = true;
            } else if args.is(i, "nothread") {
                // Ignored: searches never use a separate thread.
            } else if has_value {
                options.parse_value(args, i)?;
                i += 1;
            } else {
                return Err(UNKNOWN);
            }
            i += 1;
        }
        Ok(options)
    }

    /// Parses the option at argument `i` and its value.
    fn parse_value(&mut self, args: Args<'a>, i: usize) -> Result<(), CommandError> {
        let value = i + 1;
        if args.is(i, "count") {
            let count = count(args, value, usize::MAX);
            self.count = count.ok_or(CommandError::new("ERR invalid COUNT"))?;
        } else if args.is(i, "epsilon") {
            let epsilon = number::parse_double(args.at(value));
            let epsilon = epsilon.filter(|epsilon| *epsilon > 0.0);
            self.epsilon = epsilon.ok_or(CommandError::new("ERR invalid EPSILON"))?;
        } else if args.is(i, "ef") {
            let ef = count(args, value, EF_MAX);
            self.ef = ef.ok_or(CommandError::new("ERR invalid EF"))?;
        } else if args.is(i, "filter-ef") {
            let ef = count(args, value, usize::MAX);
            self.filter_ef = Some(ef.ok_or(CommandError::new("ERR invalid FILTER-EF"))?);
        } else if args.is(i, "filter") {
            self.filter = Some(Filter::parse(args.at(value))?);
        } else {
            return Err(UNKNOWN);
        }
        Ok(())
    }

    fn start_search(&self, set: &VectorSet, vector: &[f32]) -> Search {
        let ef = match (&self.filter, self.filter_ef) {
            (None, _) => usize::MAX,
            (Some(_), Some(ef)) => ef,
            (Some(_), None) => self.count.saturating_mul(FILTER_EF_FACTOR),
        };
        let candidates = self.ef.max(self.count);
        match self.is_exact {
            true => set.search(vector, self.count, None),
            // The graph search is approximate. Keeping 25% more candidates improves its recall at little cost.
            false => set.search(vector, candidates.saturating_add(candidates / 4), Some(ef)),
        }
    }
}

const UNKNOWN: CommandError = CommandError::new("ERR syntax error in VSIM command");

fn vsim(call: &mut NodeCall<'_>) -> CommandResult {
    let (args, client) = (call.args, call.session.id());
    let Some(set) = call.dbs[call.db].get_as::<VectorSet>(args.at(1))? else {
        call.registries.vector_searches.cancel(client);
        call.reply.array(0);
        return Ok(());
    };
    let suspended = call.registries.vector_searches.take(client, set.id());
    let (vector, i) = match args.is(2, "ele") {
        true if suspended.is_some() => (Vec::new(), 4),
        true => {
            let vector = set.vector(args.at(3));
            (
                vector.ok_or(CommandError::new("ERR element not found in set"))?,
                4,
            )
        }
        false => query_vector(args, set)?,
    };
    let options = Options::parse(args, i)?;
    let budget = if suspended.is_some() {
        NEXT_SLICE
    } else {
        FIRST_SLICE
    };
    let mut search = suspended.unwrap_or_else(|| options.start_search(set, &vector));
    // A search cannot be suspended inside a transaction, so the work limit applies there.
    let mut work = if call.in_exec {
        BYTES_PER_STEP * (BASE + FACTOR * ValueRef::VectorSet(set).memory(SAMPLES))
    } else {
        budget
    };
    let is_done = set.resume_search(&mut search, &mut work, |attributes| match &options.filter {
        None => (true, 0),
        Some(filter) => {
            let verdict = attributes.map(|attributes| filter.evaluate(attributes));
            let Verdict { accepted, work } = verdict.unwrap_or_default();
            (accepted, work)
        }
    });
    if !is_done && call.in_exec {
        return Err(Exhausted.into());
    }
    if !is_done {
        call.registries
            .vector_searches
            .suspend(client, set.id(), search);
        return call.wait(Wait::Completion);
    }
    write_results(&mut call.reply, set, &options, search);
    Ok(())
}

/// Parses the query vector and projects it to the set's dimensions. Also returns the index of the next argument.
fn query_vector(args: Args<'_>, set: &VectorSet) -> Result<(Vec<f32>, usize), CommandError> {
    let (mut vector, i) = vector(args, 2)?;
    let dimensions = set.shape().dimensions;
    if let Some(input) = set.input_dimensions()
        && vector.len() != dimensions
    {
        if vector.len() != input {
            return Err(wrong_input_dimensions(vector.len(), input));
        }
        vector = set.reduce(vector);
    }
    match vector.len() == dimensions {
        true => Ok((vector, i)),
        false => Err(wrong_dimensions(vector.len(), set)),
    }
}

fn write_results(reply: &mut Reply<'_>, set: &VectorSet, options: &Options<'_>, search: Search) {
    let (has_maps, mut written) = (reply.version() == Version::Resp3, 0);
    let header = reply.reserve();
    let extra_fields = usize::from(options.with_scores) + usize::from(options.with_attributes);
    let found = set.results(search).take(options.count);
    for element in found.take_while(|element| f64::from(element.distance / 2.0) <= options.epsilon)
    {
        reply.bulk(element.name);
        if has_maps && extra_fields == 2 {
            reply.array(2);
        }
        if options.with_scores {
            reply.double(similarity(element.distance));
        }
        if options.with_attributes {
            match element.attributes {
                Some(attributes) => reply.bulk(attributes),
                None => reply.null(),
            }
        }
        written += 1;
    }
    match has_maps && extra_fields > 0 {
        true => reply.fill_map(header, written),
        false => reply.fill_array(header, written * (1 + extra_fields)),
    }
}

pub(super) const VSIM: Command = Command {
    name: "vsim",
    arity: -4,
    flags: Flags::MODULE.union(Flags::READONLY),
    keys: &[KeySpec::key(1, KeyFlags::RW_ACCESS_UPDATE)],
    group: Group::Module,
    since: "8.0.0",
    summary: "Returns the elements most similar to a given vector or element.",
    complexity: "O(log(N)) where N is the number of elements, O(N) with TRUTH",
    args: "key:key format=<ELE|FP32|VALUES> vector_or_element [WITHSCORES] [WITHATTRIBS] [COUNT count:integer] [EPSILON max_distance:double] [EF search-exploration-factor:integer] [FILTER expression] [FILTER-EF max-filtering-effort:integer] [TRUTH] [NOTHREAD]",
    run: Run::Node(vsim),
    ..Command::DEFAULTS
};
