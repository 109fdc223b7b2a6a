//! VSIM. A long search runs in slices so that other clients are served in between; the handler is rerun for each slice.

use almandine_catalog::{Args, Fault};
use almandine_protocol::{Reply, Version, number};
use almandine_storage::VectorSet;
use almandine_storage::vector::Search;

use super::filter::{Filter, Verdict};
use super::{Call, Outcome, count, likeness, vector, wrong_dimensions, wrong_input};
use crate::others::wait::Wait;

/// Default number of results.
const COUNT: usize = 10;
/// Default EF: the minimum number of candidates compared.
const EFFORT: usize = 100;
const EFFORT_MAX: usize = 1_000_000;
/// Default FILTER-EF per requested result: the number of elements whose neighbours are tested against the filter.
const FILTERED: usize = 100;
/// Work budget of the first slice, in bytes examined. It takes a few milliseconds and suffices for typical searches.
const FIRST_TURN: usize = 32 << 20;
/// Work budget of each later slice.
const TURN: usize = 8 << 20;

/// The options of VSIM.
struct Options<'a> {
    count: usize,
    /// EPSILON: upper bound on half the distance of a result.
    epsilon: f64,
    effort: usize,
    filter: Option<Filter<'a>>,
    filter_effort: Option<usize>,
    with_scores: bool,
    with_attributes: bool,
    /// TRUTH: compare every element instead of using the graph.
    is_exact: bool,
}

impl<'a> Options<'a> {
    fn parse(args: Args<'a>, mut i: usize) -> Result<Self, Fault> {
        let mut options = Options {
            count: COUNT,
            epsilon: 2.0,
            effort: EFFORT,
            filter: None,
            filter_effort: None,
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
    fn parse_value(&mut self, args: Args<'a>, i: usize) -> Result<(), Fault> {
        let value = i + 1;
        if args.is(i, "count") {
            let count = count(args, value, usize::MAX);
            self.count = count.ok_or(Fault::new("ERR invalid COUNT"))?;
        } else if args.is(i, "epsilon") {
            let epsilon = number::parse_double(args.at(value));
            let epsilon = epsilon.filter(|epsilon| *epsilon > 0.0);
            self.epsilon = epsilon.ok_or(Fault::new("ERR invalid EPSILON"))?;
        } else if args.is(i, "ef") {
            let effort = count(args, value, EFFORT_MAX);
            self.effort = effort.ok_or(Fault::new("ERR invalid EF"))?;
        } else if args.is(i, "filter-ef") {
            let effort = count(args, value, usize::MAX);
            self.filter_effort = Some(effort.ok_or(Fault::new("ERR invalid FILTER-EF"))?);
        } else if args.is(i, "filter") {
            self.filter = Some(Filter::parse(args.at(value))?);
        } else {
            return Err(UNKNOWN);
        }
        Ok(())
    }

    fn begin(&self, set: &VectorSet, vector: &[f32]) -> Search {
        let effort = match (&self.filter, self.filter_effort) {
            (None, _) => usize::MAX,
            (Some(_), Some(effort)) => effort,
            (Some(_), None) => self.count.saturating_mul(FILTERED),
        };
        let most = self.effort.max(self.count);
        match self.is_exact {
            true => set.search(vector, self.count, None),
            // A few extra candidates improve recall at little cost.
            false => set.search(vector, most.saturating_add(most / 4), Some(effort)),
        }
    }
}

const UNKNOWN: Fault = Fault::new("ERR syntax error in VSIM command");

pub(super) fn vsim(call: &mut Call<'_>) -> Outcome {
    let (args, client) = (call.args, call.session.id());
    let Some(set) = call.dbs[call.db].vector_set(args.at(1))? else {
        call.others.searches.forget(client);
        call.reply.array(0);
        return Ok(());
    };
    let resting = call.others.searches.take(client, set.id());
    let (vector, i) = match args.is(2, "ele") {
        true if resting.is_some() => (Vec::new(), 4),
        true => {
            let vector = set.vector(args.at(3));
            (vector.ok_or(Fault::new("ERR element not found in set"))?, 4)
        }
        false => wanted(args, set)?,
    };
    let options = Options::parse(args, i)?;
    let turn = if resting.is_some() { TURN } else { FIRST_TURN };
    let mut search = resting.unwrap_or_else(|| options.begin(set, &vector));
    // A search cannot be suspended inside a transaction or on a node with several shard threads.
    let may_rest = !call.in_exec && call.services.spread().shards() == 1;
    let mut work = if may_rest { turn } else { usize::MAX };
    let is_over = set.go_on(&mut search, &mut work, |attributes| match &options.filter {
        None => (true, 0),
        Some(filter) => {
            let verdict = attributes.map(|attributes| filter.judge(attributes));
            let Verdict { accepted, work } = verdict.unwrap_or_default();
            (accepted, work)
        }
    });
    if !is_over {
        call.others.searches.suspend(client, set.id(), search);
        return call.wait(Wait::for_others());
    }
    answer(&mut call.reply, set, &options, search);
    Ok(())
}

/// Parses the query vector and projects it to the set's dimensions. Also returns the index of the next argument.
fn wanted(args: Args<'_>, set: &VectorSet) -> Result<(Vec<f32>, usize), Fault> {
    let (mut vector, i) = vector(args, 2)?;
    let dimensions = set.shape().dimensions;
    if let Some(input) = set.input()
        && vector.len() != dimensions
    {
        if vector.len() != input {
            return Err(wrong_input(vector.len(), input));
        }
        vector = set.reduce(vector);
    }
    match vector.len() == dimensions {
        true => Ok((vector, i)),
        false => Err(wrong_dimensions(vector.len(), set)),
    }
}

fn answer(reply: &mut Reply<'_>, set: &VectorSet, options: &Options<'_>, search: Search) {
    let (has_maps, mut shown) = (reply.version() == Version::Resp3, 0);
    let header = reply.reserve();
    let of_each = usize::from(options.with_scores) + usize::from(options.with_attributes);
    let found = set.found(search).take(options.count);
    for element in found.take_while(|element| f64::from(element.distance / 2.0) <= options.epsilon)
    {
        reply.bulk(element.name);
        if has_maps && of_each == 2 {
            reply.array(2);
        }
        if options.with_scores {
            reply.double(likeness(element.distance));
        }
        if options.with_attributes {
            match element.attributes {
                Some(attributes) => reply.bulk(attributes),
                None => reply.null(),
            }
        }
        shown += 1;
    }
    match has_maps && of_each > 0 {
        true => reply.fill_map(header, shown),
        false => reply.fill_array(header, shown * (1 + of_each)),
    }
}
